/** A call rejects a client option that it would ignore. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { connectMany, type Client } from '../../src/client/index.ts';
import { createTestDatabase } from '../../src/node/testing/index.ts';
import { workspace } from '../support/client/migrations.ts';

const { address, directory } = workspace();

async function open(t: TestContext): Promise<Client> {
  const db = await createTestDatabase(t, { busyTimeoutMs: 6000 });
  await db.exec('CREATE TABLE t (v); INSERT INTO t VALUES (1)');
  return db;
}

const errorFor = (options: object): object => ({
  code: 'USAGE',
  committed: false,
  message: new RegExp(`cannot override the client's option "${Object.keys(options)[0]}"`),
});

const WRITE = 'DELETE FROM t';
const nothing = async (): Promise<void> => {};

/** Only the cases that are `async` may throw instead of returning a rejected promise. */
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
  ['listen', { timeoutMs: 1 }, async (db, options) => db.listen('channel', options).ready],
  ['live', { dateParameters: 'iso' }, async (db, options) => db.query('SELECT 1', [], options).live().next()],
  ['live, in its own options', { busyTimeoutMs: 1 }, async (db, options) => db.sql`SELECT 1`.live(options).next()],
  ['prepare', { dateParameters: 'iso' }, async (db, options) => db.prepare(WRITE, options).run()],
  ['notify', { busyTimeoutMs: 1 }, (db, options) => db.notify('channel', 1, options)],
  ['migrate', { busyTimeoutMs: 1 }, (db, options) => db.migrate(directory({ '1.sql': WRITE }), options)],
  ['migrationStatus', { create: false }, (db, options) => db.migrationStatus(directory({ '1.sql': WRITE }), options)],
  [
    'a returned query in a transaction',
    { numberedParameters: false },
    (db, options) => db.transaction(tx => [tx.query(WRITE), tx.query(WRITE, [], options)]),
  ],
];

async function drain(rows: AsyncIterable<unknown>): Promise<void> {
  for await (const row of rows) assert.ok(row);
}

for (const [name, options, call] of CALLS) {
  test(`${name} rejects a client option that it would ignore, and writes nothing`, async t => {
    const db = await open(t);
    await assert.rejects(Promise.resolve(call(db, options)), errorFor(options));
    assert.deepEqual(await db.query('SELECT v FROM t'), [{ v: 1 }]);
  });
}

test('the methods of connectMany reject a client option that they would ignore', async () => {
  await using many = await connectMany({ servers: [address()] });
  const options: object = { dateParameters: 'iso' };
  assert.throws(() => many.get('a', options), errorFor(options));
  await assert.rejects(many.list('*', options), errorFor(options));
  await assert.rejects(many.each({ match: '*', ...options }, nothing), errorFor(options));
});

test("a call accepts the client's value, undefined, or an option that the call uses", async t => {
  const db = await open(t);
  const shared = { busyTimeoutMs: 6000, optimistic: false, maxConnections: undefined, timeoutMs: 60_000, retries: 1 };
  await db.query('SELECT 1', [], { ...shared, integers: 'string', dates: 'date' });
  await db.sql`SELECT 1`.with({ reads: 'leader' } as object);
  await db.batch([WRITE], shared);
  await db.transaction(tx => tx.transaction(inner => inner.exec(WRITE, [], shared), shared), shared);
  await db.once('key', nothing, shared);
  assert.deepEqual(await db.query('SELECT v FROM t'), []);
});

test('a query rejects an invalid value of a row option', async t => {
  const db = await open(t);
  for (const options of [{ integers: 'bigInt' }, { dates: true }, { blobs: 'hex' }] as object[])
    await assert.rejects(db.sql`SELECT v FROM t`.with(options), { code: 'USAGE', message: /must be/ });
});
