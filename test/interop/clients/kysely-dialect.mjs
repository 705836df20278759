/** Kysely on `DqliteDialect`, without HTTP: migrations, transactions, streams. Usage: node kysely-dialect.mjs <address of a node> */

import assert from 'node:assert/strict';
import { connect } from 'dqlite-node/client';
import { DqliteDialect, live } from 'dqlite-node/kysely';
import * as kysely from 'kysely';

const { Kysely, sql } = kysely;
// Kysely 0.29 has it in an entry of its own.
const { Migrator } = 'Migrator' in kysely ? kysely : await import('kysely/migration');

const open = async () =>
  new Kysely({ dialect: new DqliteDialect(await connect({ servers: [process.argv[2]], database: 'dialect.db' })) });
const db = await open();
await db.schema.createTable('item').addColumn('cents', 'integer').execute();
await db.insertInto('item').values({ cents: 350 }).execute();

// Instances that start together apply each migration once.
const migrations = {
  1: {
    up: one =>
      one
        .updateTable('item')
        .set(({ eb }) => ({ cents: eb('cents', '*', 100) }))
        .execute(),
  },
  2: { up: one => one.schema.alterTable('item').addColumn('name', 'text').execute() },
};
const instances = [db, await open(), await open()];
const migrators = instances.map(one => new Migrator({ db: one, provider: { getMigrations: async () => migrations } }));
for (const { error } of await Promise.all(migrators.map(one => one.migrateToLatest()))) assert.ifError(error);
assert.deepEqual(await db.selectFrom('item').selectAll().execute(), [{ cents: 35_000, name: null }]);

// A query beside a transaction returns, and sees nothing of it.
await db.transaction().execute(async tx => {
  const { numUpdatedRows } = await tx.updateTable('item').set({ name: 'tea' }).executeTakeFirst();
  assert.equal(numUpdatedRows, 1n);
  assert.deepEqual(await db.selectFrom('item').select('name').execute(), [{ name: null }]);
  assert.deepEqual(await tx.selectFrom('item').select('name').execute(), [{ name: 'tea' }]);
});
for await (const row of db.selectFrom('item').selectAll().stream())
  assert.deepEqual(row, { cents: 35_000, name: 'tea' });

// A live query passes its rows through the plugins.
const query = db.withPlugin(new kysely.CamelCasePlugin()).selectFrom('item').select('cents as priceInCents');
const loop = live(query);
assert.deepEqual((await loop.next()).value, [{ priceInCents: 35_000 }]);
assert.equal((await sql`DELETE FROM item`.execute(db)).numAffectedRows, 1n);
assert.deepEqual((await loop.next()).value, []);
await loop.return();
for (const one of instances) await one.destroy();
