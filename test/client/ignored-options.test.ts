/** The warning about a client option that a call ignores. The tests replace `process.emitWarning`. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import type { Client } from '../../src/client/index.ts';
import { createTestDatabase } from '../../src/node/testing/index.ts';

async function open(t: TestContext): Promise<{ db: Client; warnings: () => string[] }> {
  const db = await createTestDatabase(t, { busyTimeoutMs: 6000 });
  await db.exec('CREATE TABLE t (v)');
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  return { db, warnings: () => mock.calls.map(({ arguments: [message] }) => String(message)) };
}

const WRITE = 'DELETE FROM t';
const nothing = async (): Promise<void> => {};

/** Each case has another option, because a warning appears once in a process. */
const CALLS: readonly [name: string, options: object, call: (db: Client, options: object) => PromiseLike<unknown>][] = [
  ['exec', { busyTimeoutMs: 60_000 }, (db, options) => db.exec(WRITE, [], options)],
  ['query', { lockTimeoutMs: 1 }, (db, options) => db.query('SELECT 1', [], options)],
  ['with', { reads: 'local' }, (db, options) => db.sql`SELECT 1`.with(options)],
  ['a loop', { cancelGraceMs: 1 }, async (db, options) => drain(db.sql`SELECT 1`.with(options))],
  ['a prepared statement', { dateParameters: 'iso' }, (db, options) => db.prepare(WRITE).run([], options)],
  ['exec in a transaction', { create: false }, (db, options) => db.transaction(tx => tx.exec(WRITE, [], options))],
  [
    'a loop in a transaction',
    { multiplex: false },
    (db, options) => db.transaction(tx => drain(tx.sql`SELECT 1`.with(options))),
  ],
  ['batch', { database: 'other' }, (db, options) => db.batch([WRITE], options)],
  ['transaction', { optimistic: true }, (db, options) => db.transaction(nothing, options)],
  ['transaction, for its rows', { integers: 'bigint' }, (db, options) => db.transaction(nothing, options)],
  ['a savepoint', { blobs: 'base64' }, (db, options) => db.transaction(tx => tx.transaction(nothing, options))],
  ['reserve', { acquireTimeoutMs: 1 }, async (db, options) => (await db.reserve(options)).release()],
  ['token', { connectTimeoutMs: 1 }, (db, options) => db.token(options)],
  ['once', { busyTimeoutMs: 1 }, (db, options) => db.once('key', nothing, options)],
  ['lock', { timeoutMs: 1 }, (db, options) => db.lock('name', nothing, options)],
  ['listen', { timeoutMs: 1 }, (db, options) => db.listen('channel', options).ready],
];

async function drain(rows: AsyncIterable<unknown>): Promise<void> {
  for await (const row of rows) assert.ok(row);
}

for (const [name, options, call] of CALLS) {
  test(`${name} succeeds, and warns once about a client option that it ignores`, async t => {
    const { db, warnings } = await open(t);
    await call(db, options);
    await call(db, options);
    assert.equal(warnings().length, 1, warnings().join('\n'));
    assert.match(warnings()[0]!, new RegExp(`ignores the option "${Object.keys(options)[0]}"`));
  });
}

test("does not warn about the client's value, undefined, or an option that the call uses", async t => {
  const { db, warnings } = await open(t);
  const shared = { busyTimeoutMs: 6000, optimistic: false, maxConnections: undefined, timeoutMs: 60_000, retries: 1 };
  await db.query('SELECT 1', [], { ...shared, integers: 'string', dates: 'date' });
  await db.sql`SELECT 1`.with({ reads: 'leader' } as object);
  await db.batch([WRITE], shared);
  await db.transaction(tx => tx.transaction(inner => inner.exec(WRITE, [], shared), shared), shared);
  await db.once('key', nothing, shared);
  assert.deepEqual(warnings(), []);
});
