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
import { STEP_TIMEOUT_MESSAGE } from '../../src/base/lib/errors.ts';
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
  assert.equal(STEP_TIMEOUT_MESSAGE, 'the statement ran longer than one step may take (maxStepMs)');
  assert.match(membershipFailure('cannotChange').message, /^a configuration change/);
  assert.match(membershipFailure('noConnection').message, /^no connection to remote server/);
  for (const code of CERTIFICATE_ERRORS) assert.match(certificateErrorText(code)!, /its certificate/);
  assert.throws(() => decodeRequest(UNKNOWN_REQUEST_TYPE, 0, new Uint8Array(8)), { message: /^unrecognized request/ });
  // This is the name of a constraint, which databases store in their schema.
  assert.equal(ORPHANS_MESSAGE, 'rows have lost the rows that they refer to');
});
