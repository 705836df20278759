/** Transactions that take the write lock with their first statement (design rules, "Lazy BEGIN"). */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { sql } from 'drizzle-orm';
import { Kysely } from 'kysely';
import { connect, type Client, type ConnectOptions, type Transaction } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import { DqliteDialect } from '../../src/drivers/kysely/index.ts';
import { PrismaDqlite } from '../../src/drivers/prisma/index.ts';
import { FakeServer, notLeader } from '../support/client/fake-server.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { within } from '../support/wait.ts';

const LAZY = { mode: 'lazy' } as const;
const NO_WAIT = { busyTimeoutMs: 0, lockTimeoutMs: 0 };
const BUSY = { sqliteName: 'SQLITE_BUSY' };
const INSERT = 'INSERT INTO t VALUES (1)';

async function setUp(t: TestContext, options: Partial<ConnectOptions> = {}, voters = 1) {
  const cluster = await TestCluster.start(t, voters);
  const [db, other] = [await cluster.client('app', options), await cluster.client('app', NO_WAIT)];
  await db.exec('CREATE TABLE t (n UNIQUE)');
  return { cluster, db, other };
}

const numbers = async (db: Client): Promise<unknown[]> =>
  (await db.query('SELECT n FROM t ORDER BY n', [], { rows: 'array' })).flat();

const FIRST_STATEMENTS: Record<string, (tx: Transaction) => PromiseLike<unknown>> = {
  read: tx => tx.query('SELECT * FROM t'),
  write: tx => tx.exec('UPDATE t SET n = n'),
  'prepared statement': tx => tx.prepare('SELECT n FROM t').query(),
  savepoint: tx => tx.transaction(inner => inner.exec('UPDATE t SET n = n')),
  async stream(tx) {
    for await (const row of tx.query('SELECT * FROM t')) assert.ok(row);
  },
};

test('the first statement of a lazy transaction takes the write lock and sees all earlier writes', async t => {
  const { db, other } = await setUp(t);
  const missing = { message: /no such table/ };
  const failing = (tx: Transaction): Promise<void> =>
    assert.rejects(async () => tx.prepare('SELECT * FROM u').query(), missing);
  for (const [what, first] of Object.entries({ ...FIRST_STATEMENTS, failing })) {
    await db.transaction(async tx => {
      await other.exec('INSERT INTO t VALUES (?)', [what]);
      await first(tx);
      await assert.rejects(other.exec(INSERT), BUSY, what);
      assert.equal((await tx.exec('DELETE FROM t')).rowsAffected, 1, what);
    }, LAZY);
  }
  assert.deepEqual(await numbers(db), []);
});

test('an empty lazy transaction does not take the write lock', async t => {
  const { db, other } = await setUp(t, NO_WAIT);
  await other.transaction(async () => {
    assert.equal(await db.transaction(async () => 7, LAZY), 7);
    await assert.rejects(
      db.transaction(() => Promise.reject(new Error('no')), LAZY),
      /no/,
    );
  });
  assert.equal(db.pool.busy, 0);
});

test('a lazy transaction runs no further statement after its first statement fails to get the write lock', async t => {
  const { db, other } = await setUp(t, { ...NO_WAIT, maxConnections: 1 });
  await using holder = await other.reserve();
  for (const [what, first] of Object.entries(FIRST_STATEMENTS)) {
    await holder.exec('BEGIN IMMEDIATE');
    const swallowing = async (tx: Transaction): Promise<void> => {
      await assert.rejects(async () => first(tx), BUSY, what);
      await holder.exec('ROLLBACK');
      await assert.rejects(tx.exec(INSERT), { ...BUSY, committed: false }, what);
    };
    await assert.rejects(db.transaction(swallowing, LAZY), { ...BUSY, committed: false }, what);
  }
  assert.deepEqual(await numbers(db), []);
});

test('a lazy transaction ends if its first statement causes a rollback', async t => {
  const { db } = await setUp(t);
  const work = async (tx: Transaction): Promise<void> => {
    await assert.rejects(tx.exec('INSERT OR ROLLBACK INTO t VALUES (2), (2)'), /UNIQUE/);
    await tx.exec(INSERT);
  };
  await assert.rejects(db.transaction(work, LAZY), { message: /was rolled back/, committed: false });
  assert.deepEqual(await numbers(db), []);
});

test("a timeout ends a lazy transaction's wait for the write lock", async t => {
  const { db, other } = await setUp(t, { lockTimeoutMs: 600_000, cancelGraceMs: 600_000 });
  await other.transaction(async () => {
    const late = db.transaction(tx => tx.exec(INSERT), { ...LAZY, timeoutMs: 50 });
    await within(assert.rejects(late, { code: 'TIMEOUT', committed: false }), 'the timeout');
  });
  await db.transaction(tx => tx.exec('INSERT INTO t VALUES (2)'), LAZY);
  assert.deepEqual(await numbers(db), [2]);
});

test('lazy transactions lose no concurrent increments, whether or not the server queues lock requests', async t => {
  const { cluster, db } = await setUp(t);
  const polling = await cluster.client('app', { lockTimeoutMs: 0, busyTimeoutMs: 60_000 });
  await db.exec('INSERT INTO t VALUES (0)');
  const increment = async (tx: Transaction): Promise<void> => {
    const [row] = await tx.query<{ n: number }>('SELECT n FROM t');
    await tx.exec('UPDATE t SET n = ?', [row!.n + 1]);
  };
  await Promise.all(Array.from({ length: 40 }, (_, i) => (i % 4 === 0 ? polling : db).transaction(increment, LAZY)));
  assert.deepEqual(await numbers(db), [40]);
});

test('a leader change before the first statement of a lazy transaction is invisible to the caller', async t => {
  const { cluster, db } = await setUp(t, {}, 3);
  const kinds = Object.entries(FIRST_STATEMENTS);
  let runs = 0;
  for (const [what, first] of kinds) {
    await db.transaction(async tx => {
      const old = tx.server;
      if (++runs < kinds.length) await cluster.admin.transfer();
      else await cluster.members.find(({ address }) => address === old)!.stop();
      await first(tx);
      assert.notEqual(tx.server, old, what);
      await tx.exec('INSERT INTO t VALUES (?)', [runs]);
    }, LAZY);
  }
  assert.deepEqual(await numbers(db), [1, 2, 3, 4, 5]);
});

test('on an older server, a lazy transaction sends a separate BEGIN and retries it together with the first statement', async t => {
  const server = await FakeServer.start();
  t.after(() => server.stop());
  const db = await connect({ servers: [server.address], database: 'x' });
  t.after(() => db.close());
  let refusals = 1;
  server.react = (_, text) => (text === INSERT && refusals-- > 0 ? notLeader : 'default');
  await db.transaction(async tx => {
    assert.deepEqual(server.statements(), []);
    await tx.exec(INSERT);
  }, LAZY);
  assert.deepEqual(server.statements(), ['BEGIN IMMEDIATE', INSERT, 'BEGIN IMMEDIATE', INSERT, 'COMMIT']);
});

test('the ORM drivers pass the lazy transaction mode to the client', async t => {
  const { db, other } = await setUp(t);
  const isLazy = async (first: () => PromiseLike<unknown>): Promise<void> => {
    await other.exec('DELETE FROM t');
    await first();
    await assert.rejects(other.exec(INSERT), BUSY);
  };
  await drizzle(db).transaction(tx => isLazy(() => tx.run(sql`SELECT 1`)), LAZY);

  const kysely = new Kysely<{ t: { n: number } }>({ dialect: new DqliteDialect(db, { transactionMode: 'lazy' }) });
  await kysely.transaction().execute(tx => isLazy(() => tx.selectFrom('t').selectAll().execute()));

  const adapter = await new PrismaDqlite(async () => db, { transactionMode: 'lazy' }).connect();
  const transaction = await adapter.startTransaction();
  await isLazy(() => transaction.executeRaw({ sql: INSERT, args: [], argTypes: [] }));
  await transaction.commit();
  assert.deepEqual(await numbers(db), [1]);
});
