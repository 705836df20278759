/** Released clients, nodes and consoles recognize some failures by their text, so rewording one breaks them. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ORPHANS_MESSAGE } from '../../src/client/migrations/records.ts';
import {
  foreignKeyActionError,
  nestedBegin,
  noDatabaseError,
  noStatementError,
  statementTailError,
} from '../../src/core/engine/failure.ts';
import { accessDenied } from '../../src/core/engine/index.ts';
import { certificateErrorText } from '../../src/base/host/tls/handshake-errors.ts';
import { rowTooLargeError } from '../../src/core/engine/rows/row-size.ts';
import { errorOf } from '../../src/core/engine/runners/read-messages.ts';
import { failureOf } from '../../src/core/engine/runners/runner-clock.ts';
import { SqlError, stepTimeoutError } from '../../src/core/sqlite/index.ts';
import { failureOf as httpFailureOf } from '../../src/node/http/failure.ts';
import { FAILURES, hasReason, type FailureReason } from '../../src/protocol/wire/failure-messages.ts';
import { decodeRequest } from '../../src/protocol/wire/requests.ts';
import { membershipFailure } from '../../src/core/server/node-requests.ts';

const CERTIFICATE_ERRORS = ['CERT_HAS_EXPIRED', 'CERT_NOT_YET_VALID', 'INVALID_PURPOSE', 'UNABLE_TO_GET_ISSUER_CERT'];
const UNKNOWN_REQUEST_TYPE = 255;

test('error messages keep the phrases that released versions match on', () => {
  assert.match(accessDenied('', 'admin').message, /administer the cluster/);
  assert.match(accessDenied('app', 'read').message, /right to read/);
  assert.match(foreignKeyActionError().message, /foreign_keys=OFF/);
  assert.match(noDatabaseError().message, /^no database opened/);
  assert.match(noStatementError().message, /^no statement with/);
  assert.equal(statementTailError().message, 'nonempty statement tail');
  assert.equal(nestedBegin().message, 'cannot start a transaction within a transaction');
  assert.equal(stepTimeoutError().message, 'the statement ran longer than one step may take (maxStepMs)');
  assert.match(membershipFailure('cannotChange').message, /^a configuration change/);
  assert.match(membershipFailure('noConnection').message, /^no connection to remote server/);
  for (const code of CERTIFICATE_ERRORS) assert.match(certificateErrorText(code)!, /its certificate/);
  assert.throws(() => decodeRequest(UNKNOWN_REQUEST_TYPE, 0, new Uint8Array(8)), { message: /^unrecognized request/ });
  // This is the name of a constraint, which databases store in their schema.
  assert.equal(ORPHANS_MESSAGE, 'rows have lost the rows that they refer to');
});

const REASONS = Object.keys(FAILURES) as FailureReason[];
const reasonsOf = (message: string) => REASONS.filter(reason => hasReason({ message }, reason));

test('every wire message keeps its text and is recognized', () => {
  const cases: [sent: string, text: string, ...reasons: FailureReason[]][] = [
    [FAILURES.noDatabase.text, 'no database opened', 'noDatabase'],
    [FAILURES.noStatement.text, 'no statement with the given id', 'noStatement'],
    [FAILURES.unknownRequest.text, 'unrecognized request type', 'unknownRequest'],
    [FAILURES.nothingToDump.text, 'database does not exists', 'nothingToDump'],
    [FAILURES.invalidRole.text, 'server role is not valid', 'invalidRole'],
    [FAILURES.shuttingDown.text, 'this node is shutting down', 'shuttingDown'],
    [FAILURES.handover.text, 'leadership is being transferred to another node', 'handover'],
    [
      FAILURES.transactionAborted.text('idle'),
      'the transaction was rolled back: idle; send ROLLBACK to continue',
      'transactionAborted',
    ],
    [FAILURES.missingDatabase.text('app'), 'the database "app" does not exist', 'missingDatabase'],
    [FAILURES.changeInProgress.text, 'a configuration change is already in progress', 'changeInProgress'],
    [FAILURES.memberUnreachable.text, 'no connection to remote server available', 'memberUnreachable'],
    [FAILURES.invalidPermissionChange.text('no kind'), 'invalid permission change: no kind', 'invalidPermissionChange'],
    [FAILURES.needsAdmin.text, 'this client has no right to administer the cluster', 'needsAdmin'],
    [
      FAILURES.needsAdmin.lockoutText,
      'you would no longer be able to administer the cluster: use the cluster secret, or grant yourself the "admin" permission first',
      'needsAdmin',
    ],
    [
      FAILURES.noMemberCa.text,
      'permissions are on, but this node cannot tell clients from members: set its --tls-member-ca (tls.memberCa), if necessary to the same file as --tls-ca',
      'noMemberCa',
    ],
    [
      FAILURES.writeQueue.text('5 s', 3, 2),
      'this write waited 5 s in a queue, while 3 writers ahead of it held the lock in turn (2 more waiting)',
      'writeQueue',
    ],
    [
      FAILURES.stepTimeout.text,
      'the statement ran longer than one step may take (maxStepMs)',
      'stepTimeout',
      'causedByStepTimeout',
    ],
    [
      FAILURES.conflict.text,
      'this transaction was rolled back because a concurrent transaction changed data that it had read. Retry it',
      'conflict',
    ],
    [
      FAILURES.lockConflict.text,
      'this transaction was rolled back because a concurrent transaction changed data that it had read. Retry it with the write lock, because it has a search or a long read',
      'conflict',
      'lockConflict',
    ],
    [
      FAILURES.rowidConflict.text,
      'this transaction was rolled back because a concurrent transaction took the id of a row that it had inserted. Retry it',
      'rowidConflict',
    ],
    [
      FAILURES.foreignKeysStayOn.text,
      'this statement would change rows in other tables through foreign key actions, because PRAGMA foreign_keys=OFF has no effect inside a transaction. Run the pragma before BEGIN on the same connection (reserve() in the client), and turn foreign keys back on after COMMIT',
      'foreignKeysStayOn',
    ],
    [
      FAILURES.cannotShrink.text,
      'a member of the cluster runs a dqlite version that cannot shrink databases (VACUUM, auto_vacuum, delete_database), or a member has not responded since this node became leader',
      'cannotShrink',
    ],
    [FAILURES.cannotBuildOnline.text('busy'), 'the index cannot be built online: busy', 'cannotBuildOnline'],
    [FAILURES.unknownTimeZone.text, 'unknown time zone', 'unknownTimeZone'],
    [FAILURES.runnerExited.text('code 1'), 'the worker thread running the statement exited: code 1', 'runnerExited'],
    [certificateErrorText('CERT_HAS_EXPIRED')!, 'its certificate has expired', 'certificateRejected'],
  ];
  for (const [sent, text, ...reasons] of cases) assert.deepEqual([sent, reasonsOf(text)], [text, reasons]);
  assert.deepEqual(new Set(cases.flatMap(row => row.slice(2))), new Set(REASONS));
});

test('recognizes variants of a message, and quoted messages only where the reason still applies', () => {
  const quoted = (text: string) => reasonsOf(`the transaction was rolled back: ${text}; send ROLLBACK to continue`);
  assert.deepEqual(reasonsOf('no statement with id 7'), ['noStatement']);
  assert.deepEqual(reasonsOf('unrecognized request'), ['unknownRequest']);
  assert.deepEqual(quoted(FAILURES.rowidConflict.text), ['transactionAborted', 'rowidConflict']);
  assert.deepEqual(quoted(FAILURES.stepTimeout.text), ['transactionAborted', 'causedByStepTimeout']);
  assert.deepEqual(quoted(FAILURES.noDatabase.text), ['transactionAborted']);
});

test("an error's reason survives the return from a runner, and selects the HTTP error", () => {
  const fromRunner = (error: SqlError) => errorOf(structuredClone(failureOf(error)));
  assert.equal(fromRunner(rowTooLargeError(10)).reason, 'rowTooLarge');
  assert.match(fromRunner(stepTimeoutError()).message, /maxStatementMs/);
  assert.equal(httpFailureOf(fromRunner(statementTailError())).report.code, 'SQL_MANY_STATEMENTS');
  assert.match(httpFailureOf(stepTimeoutError()).report.message, /--max-step-ms/);
});

test('a reason does not affect how an error compares or serializes', () => {
  const error = stepTimeoutError();
  assert.deepEqual(error, new SqlError(error.code, error.message));
  assert.equal(JSON.stringify(error), '{"name":"SqliteError","code":9,"offset":-1,"keptRows":false}');
});
