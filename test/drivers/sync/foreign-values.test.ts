/** Values from another realm, and inherited parameters. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { checkParameters } from '../../../src/client/values/parameters.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { bind, bindingsOf } from '../../../src/drivers/sync/sqlite3/values.ts';
import { restoreTargetOf } from '../../../src/recovery/point-in-time/locate.ts';

test('the client accepts a Uint8Array of another realm, but no other typed array', () => {
  checkParameters([runInNewContext('Uint8Array.of(1)')], 'iso');
  assert.throws(() => checkParameters([runInNewContext('Uint16Array.of(1)')], 'iso'), { code: 'USAGE' });
});

test('a restore point can be a Date of another realm', () => {
  assert.equal(restoreTargetOf({ at: runInNewContext('new Date(5)') })?.valueOf(), 5);
});

test('a virtual table can use the generators and blobs of another realm', () => {
  const table = runInNewContext("({ columns: ['a'], *rows() { yield [Uint8Array.of(1)] } })") as object;
  assert.equal(new Database(':memory:').table('t', table).prepare('SELECT hex(a) FROM t').pluck().get(), '01');
});

test('the sqlite3 API binds inherited parameters', () => {
  const values: unknown = Object.assign(Object.create({ $a: 'default', method() {} }), { $b: 'own' });
  assert.deepEqual(bind(['$a', '$b'], bindingsOf([values])), ['default', 'own']);
});
