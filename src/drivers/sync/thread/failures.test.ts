/** Error messages explain what the application can do next. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError } from '../../../base/lib/errors.ts';
import { useEntryPoint } from '../../../base/lib/setting-names.ts';
import { SQLITE_BUSY } from '../../../base/lib/sqlite-codes.ts';
import { noResponseError } from '../../../client/pool/timeouts.ts';
import { toCallError } from './failures.ts';

test('the error for a transaction lost with its leader advises a retry', () => {
  const hint = 'reconnect: another server is or will become the leader';
  const { code, committed, message } = toCallError(
    new DqliteError('NOT_LEADER', 'not leader', { hint }),
    'rolled back',
  );
  assert.deepEqual([code, committed], ['SQLITE_ABORT_ROLLBACK', false]);
  assert.equal(message, 'not leader: the transaction was not committed. Retry it from the beginning');
});

test('the error for a database that stays locked advises a longer timeout', () => {
  const hint = 'set a longer busyTimeoutMs';
  const locked = new DqliteError('SQLITE', 'database is locked', { hint, sqliteCode: SQLITE_BUSY, committed: false });
  const { code, message } = toCallError(locked, undefined);
  assert.equal(code, 'SQLITE_BUSY');
  assert.equal(message, 'database is locked: run the statement again, or open the database with a longer timeout');
});

test("the error for a cluster that does not respond names the driver's timeout", () => {
  useEntryPoint('driver');
  const error = noResponseError(5000);
  useEntryPoint('api');
  assert.equal(
    toCallError(error, undefined).message,
    'no server responded within 5000 ms: check whether the servers are overloaded, or open the database with a longer timeout',
  );
});
