/**
 * Kysely with `transactionMode: 'concurrent'`. The first argument is how the server is expected to run transactions.
 * Usage: node kysely-optimistic.mjs optimistic|locked <address of a node>
 */

import assert from 'node:assert/strict';
import { connect } from 'dqlite-node/client';
import { DqliteDialect } from 'dqlite-node/kysely';
import { Kysely } from 'kysely';

const [expected, address] = process.argv.slice(2);
const client = await connect({ servers: [address], database: 'optimistic.db' });
await client.exec('CREATE TABLE counter (id INTEGER PRIMARY KEY, n); INSERT INTO counter VALUES (1, 0), (2, 0)');
const db = new Kysely({ dialect: new DqliteDialect(client) });
const optimistic = new Kysely({ dialect: new DqliteDialect(client, { transactionMode: 'concurrent' }) });

const read = async (from, id) => (await from.selectFrom('counter').select('n').where('id', '=', id).execute())[0].n;
const add = async (tx, id, amount) =>
  tx
    .updateTable('counter')
    .set({ n: (await read(tx, id)) + amount })
    .where('id', '=', id)
    .execute();

if (expected === 'optimistic') {
  // Another client writes while the transaction is open. That is a conflict only if the row is the same.
  const overlapping = otherId =>
    optimistic.transaction().execute(async tx => {
      await add(tx, 1, 1);
      await add(db, otherId, 10);
    });
  await overlapping(2);
  await assert.rejects(overlapping(1), { sqliteName: 'SQLITE_BUSY_SNAPSHOT', committed: false });
  assert.deepEqual([await read(db, 1), await read(db, 2)], [11, 10]);

  // Inserts into the same table do not conflict unless Kysely reads the rowid.
  await optimistic.transaction().execute(async tx => {
    await tx.insertInto('counter').values({ n: 0 }).returning('n').execute();
    await add(tx, 2, 1);
    await db.insertInto('counter').values({ n: 0 }).execute();
  });
  const { insertId } = await optimistic
    .transaction()
    .execute(tx => tx.insertInto('counter').values({ n: 0 }).executeTakeFirst());
  assert.equal(insertId, 5n);
}

// The retry loop of the guide loses no update.
let conflicts = 0;
async function transaction(work) {
  for (let attempt = 0; attempt < 3; attempt++) {
    try {
      return await optimistic.transaction().execute(work);
    } catch (error) {
      const isConflict = error.sqliteName === 'SQLITE_BUSY_SNAPSHOT';
      const isFailover =
        ['CONNECTION', 'NOT_LEADER', 'LEADERSHIP_LOST'].includes(error.code) && error.committed === false;
      if (!isConflict && !isFailover) throw error;
      conflicts++;
    }
  }
  return db.transaction().execute(work);
}
const before = await read(db, 1);
await Promise.all(Array.from({ length: 8 }, () => transaction(tx => add(tx, 1, 1))));
assert.equal(await read(db, 1), before + 8);
if (expected === 'locked') assert.equal(conflicts, 0);

await client.close();
