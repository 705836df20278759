/** Kysely's migrations when several instances of an application start together. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Kysely, sql } from 'kysely';
import { Migrator, type Migration } from 'kysely/migration';
import type { Client } from '../../src/client/index.ts';
import { DqliteDialect } from '../../src/drivers/kysely/index.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const directory = temporaryDirectory({ after });
let node: Node;
const clients: Client[] = [];

before(async () => {
  node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory });
});

after(() => node.close());

async function open(database: string, options: { maxConnections?: number } = {}): Promise<Kysely<unknown>> {
  const client = await node.connect(database, options);
  clients.push(client);
  return new Kysely({ dialect: new DqliteDialect(client) });
}

async function migrate(db: Kysely<unknown>, migrations: Record<string, Migration>): Promise<void> {
  const { error } = await new Migrator({ db, provider: { getMigrations: async () => migrations } }).migrateToLatest();
  if (error !== undefined) throw error;
}

const toCents = {
  up: async (db: Kysely<unknown>) => void (await sql`UPDATE item SET cents = cents * 100`.execute(db)),
};

test('instances that start together apply a migration once, even with one connection each', async () => {
  const db = await open('together.db');
  await sql`CREATE TABLE item (cents INTEGER)`.execute(db);
  await sql`INSERT INTO item VALUES (350)`.execute(db);
  const instances = await Promise.all([1, 1, 16, 16].map(maxConnections => open('together.db', { maxConnections })));
  const add = { up: (one: Kysely<unknown>) => one.schema.alterTable('item').addColumn('name', 'text').execute() };
  await Promise.all(instances.map(one => migrate(one, { '001': toCents, '002': add })));
  assert.deepEqual((await sql`SELECT * FROM item`.execute(db)).rows, [{ cents: 35_000, name: null }]);
  assert.deepEqual((await sql`SELECT * FROM dqlite_lock`.execute(db)).rows, []);
  await migrate(db, { '001': toCents, '002': add });
});

test('an instance that has lost the migration lock runs no more statements', async () => {
  const db = await open('lost.db');
  const client = clients.at(-1)!;
  let isOver = false;
  const lose = async (one: Kysely<unknown>): Promise<void> => {
    await client.exec("UPDATE dqlite_lock SET owner = 'another'");
    await until(() => sql`SELECT 1`.execute(one).then(() => false), 'the loss is noticed');
    isOver = true;
  };
  await assert.rejects(migrate(db, { '001': { up: lose } }), {
    code: 'ABORTED',
    message: /another instance now holds it/,
  });
  assert.equal(isOver, false);
});

test('a waiting statement and an open transaction do not take effect after the migration lock is lost', async () => {
  await using other = await node.connect('waiting.db');
  await other.exec('CREATE TABLE item (cents INTEGER); INSERT INTO item VALUES (350)');
  // Closing the client aborts the signal of its lock at once.
  const lose = (): void => void clients.at(-1)!.close();
  const waits = (one: Kysely<unknown>): Promise<void> =>
    other.transaction(async () => {
      const waiting = toCents.up(one);
      await until(() => clients.at(-1)!.pool.busy > 0, 'the statement is sent');
      lose();
      await waiting;
    });
  const commits = (one: Kysely<unknown>): Promise<void> => one.transaction().execute(tx => toCents.up(tx).then(lose));
  for (const up of [waits, commits]) {
    await assert.rejects(migrate(await open('waiting.db'), { '001': { up } }), { code: 'CLOSED' });
    assert.deepEqual(await other.query('SELECT * FROM item'), [{ cents: 350 }]);
  }
});

test("a query outside an open transaction neither blocks nor sees that transaction's writes", async () => {
  const db = await open('beside.db');
  await sql`CREATE TABLE t (a)`.execute(db);
  await db.transaction().execute(async tx => {
    await sql`INSERT INTO t VALUES (1)`.execute(tx);
    assert.deepEqual((await sql`SELECT a FROM t`.execute(db)).rows, []);
  });
  assert.equal(
    db.getExecutor().adapter.supportsTransactionalDdl,
    false,
    'migrations with PRAGMA or VACUUM go on to work',
  );
});
