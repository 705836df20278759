/** Kysely on the client: its guarantees for connections and transactions hold on a pool that fails over. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Kysely, sql, type Generated } from 'kysely';
import { connect, DqliteError, type Client } from '../../src/client/index.ts';
import { DqliteDialect, once } from '../../src/drivers/kysely/index.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

interface Schema {
  readonly pet: { id: Generated<number>; name: string; age: number | null };
}

const directory = temporaryDirectory({ after });
let node: Node;
let client: Client;
let db: Kysely<Schema>;

before(async () => {
  const address = `127.0.0.1:${await freePort()}`;
  node = await Node.start({ address, directory });
  client = await connect({ servers: [address], database: 'kysely.db' });
  db = new Kysely<Schema>({ dialect: new DqliteDialect(client) });
  await db.schema
    .createTable('pet')
    .addColumn('id', 'integer', column => column.primaryKey())
    .addColumn('name', 'text', column => column.notNull().unique())
    .addColumn('age', 'integer')
    .execute();
});

after(async () => {
  await db.destroy();
  await assert.rejects(client.exec('VACUUM'), { code: 'CLOSED' });
  await node.close();
});

const names = async (from: Kysely<Schema> = db): Promise<string[]> =>
  (
    await from
      .selectFrom('pet')
      .select('name')
      .orderBy('rowid' as 'id')
      .execute()
  ).map(({ name }) => name);

test('Kysely supports queries, row counts, errors and introspection', async () => {
  const inserted = await db
    .insertInto('pet')
    .values([
      { name: 'Rex', age: 3 },
      { name: 'Tom', age: null },
    ])
    .executeTakeFirst();
  assert.deepEqual([inserted.insertId, inserted.numInsertedOrUpdatedRows], [2n, 2n]);
  const { numUpdatedRows } = await db.updateTable('pet').set({ age: 4 }).where('name', '=', 'Rex').executeTakeFirst();
  assert.equal(numUpdatedRows, 1n);
  assert.deepEqual(await db.deleteFrom('pet').where('name', '=', 'Tom').returningAll().execute(), [
    { id: 2, name: 'Tom', age: null },
  ]);
  await assert.rejects(db.insertInto('pet').values({ name: 'Rex' }).execute(), (error: unknown) => {
    assert.ok(error instanceof DqliteError);
    assert.equal(error.sqliteName, 'SQLITE_CONSTRAINT_UNIQUE');
    return true;
  });
  const [table] = await db.introspection.getTables();
  assert.deepEqual([table?.name, table?.columns.map(({ name }) => name)], ['pet', ['id', 'name', 'age']]);
});

test('a Kysely transaction is atomic, and its writes are invisible until it commits', async () => {
  await db.transaction().execute(async tx => {
    await tx.insertInto('pet').values({ name: 'Ada' }).execute();
    assert.deepEqual(await names(tx), ['Rex', 'Ada']);
    assert.deepEqual(await names(), ['Rex']);
  });
  const changed = db.transaction().execute(async tx => {
    await tx.deleteFrom('pet').execute();
    throw new Error('changed my mind');
  });
  await assert.rejects(changed, /changed my mind/);
  assert.deepEqual(await names(), ['Rex', 'Ada']);
  assert.equal(client.pool.busy, 0, 'connections are back');
});

test('a read-only transaction sees one snapshot and does not block writers', async () => {
  await db
    .transaction()
    .setAccessMode('read only')
    .execute(async tx => {
      assert.deepEqual(await names(tx), ['Rex', 'Ada']);
      await db.insertInto('pet').values({ name: 'Zoe' }).execute();
      assert.deepEqual(await names(tx), ['Rex', 'Ada']);
      const writes = [tx.insertInto('pet').values({ name: 'Max' }), tx.deleteFrom('pet').returningAll()];
      for (const write of writes) {
        await assert.rejects(write.execute(), { code: 'USAGE', message: /cannot run in .* "read only"$/ });
      }
      await assert.rejects(sql`SELECT 1; DROP TABLE pet`.execute(tx), /^DqliteError: DROP cannot run/);
    });
  assert.deepEqual(await names(), ['Rex', 'Ada', 'Zoe']);
  await db.deleteFrom('pet').where('name', '=', 'Zoe').execute();
});

test('a savepoint can be rolled back to twice, and other savepoints can be released', async () => {
  const outer = await db.startTransaction().execute();
  const add = (name: string): Promise<unknown> => outer.insertInto('pet').values({ name }).execute();
  const first = await outer.savepoint('first').execute();
  await add('Ben');
  await outer.savepoint('second').execute();
  await add('Cid');
  assert.deepEqual(await names(outer), ['Rex', 'Ada', 'Ben', 'Cid']);
  await first.rollbackToSavepoint('first').execute();
  await add('Dot');
  await first.rollbackToSavepoint('first').execute();
  await add('Eve');
  await first.releaseSavepoint('first').execute();
  await outer.commit().execute();
  assert.deepEqual(await names(), ['Rex', 'Ada', 'Eve']);
  assert.equal(client.pool.busy, 0, 'connections are back');
});

test('a stream yields rows in chunks, and abandoning it releases its connection', async () => {
  const seen: string[] = [];
  for await (const { name } of db.selectFrom('pet').select('name').orderBy('id').stream(2)) seen.push(name);
  assert.deepEqual(seen, ['Rex', 'Ada', 'Eve']);
  for await (const { name } of db.selectFrom('pet').select('name').orderBy('id').stream()) {
    assert.equal(name, 'Rex');
    break;
  }
  assert.equal(client.pool.busy, 0);
});

test('a dedicated connection keeps its temporary tables and manual transaction hidden from other calls', async () => {
  await db.connection().execute(async one => {
    await sql`CREATE TEMP TABLE mine (x)`.execute(one);
    await sql`BEGIN`.execute(one);
    await sql`INSERT INTO mine VALUES (1)`.execute(one);
    await one.deleteFrom('pet').execute();
    await Promise.all([1, 2, 3].map(() => assert.rejects(sql`SELECT * FROM mine`.execute(db), /no such table: mine/)));
    assert.deepEqual((await sql`SELECT x FROM mine`.execute(one)).rows, [{ x: 1 }]);
  });
  assert.deepEqual(await names(), ['Rex', 'Ada', 'Eve'], 'a transaction that was not committed is rolled back');
});

test('rejects a manual BEGIN outside a dedicated connection', async () => {
  for (const text of ['BEGIN', 'BEGIN IMMEDIATE', 'SAVEPOINT s']) {
    await assert.rejects(sql.raw(text).execute(db), { code: 'USAGE', message: /its connection was released/ });
  }
  assert.equal(client.pool.busy, 0);
});

test('the settings of a Kysely connection apply inside its transactions, even with a pool of one connection', async () => {
  const single = new Kysely<Schema>({
    dialect: new DqliteDialect(await node.connect('keys.db', { maxConnections: 1 })),
  });
  await sql`CREATE TABLE owner (id INTEGER PRIMARY KEY)`.execute(single);
  await sql`CREATE TABLE pet (name TEXT, owner REFERENCES owner ON DELETE CASCADE)`.execute(single);
  await sql`INSERT INTO owner VALUES (1)`.execute(single);
  await sql`INSERT INTO pet VALUES ('Rex', 1)`.execute(single);
  // This is how migrations alter an SQLite table.
  await single.connection().execute(async one => {
    await sql`PRAGMA foreign_keys = OFF`.execute(one);
    await one.transaction().execute(async tx => {
      await sql`CREATE TABLE owner_new (id INTEGER PRIMARY KEY, name TEXT)`.execute(tx);
      await sql`INSERT INTO owner_new (id) SELECT id FROM owner`.execute(tx);
      await sql`DROP TABLE owner`.execute(tx);
      await sql`ALTER TABLE owner_new RENAME TO owner`.execute(tx);
    });
    const failing = one.transaction().execute(async tx => {
      await sql`DELETE FROM pet`.execute(tx);
      throw new Error('changed my mind');
    });
    await assert.rejects(failing, /changed my mind/);
    const ended = one.transaction().execute(async tx => {
      await assert.rejects(sql`INSERT OR ROLLBACK INTO owner (id) VALUES (1)`.execute(tx), /UNIQUE/);
      await sql`DELETE FROM pet`.execute(tx);
    });
    await assert.rejects(ended, /the transaction was rolled back: UNIQUE/);
    const together = one
      .transaction()
      .execute(tx =>
        Promise.allSettled([
          sql`INSERT OR ROLLBACK INTO owner (id) VALUES (1)`.execute(tx),
          sql`DELETE FROM pet`.execute(tx),
        ]),
      );
    await assert.rejects(together, /the transaction was rolled back: UNIQUE/);
    assert.equal((await one.selectFrom('pet').selectAll().execute()).length, 1);
    const streamed = await one.startTransaction().execute();
    const insert = streamed
      .insertInto('pet')
      .orRollback()
      .values({ rowid: 1, name: 'Tom' } as never);
    await assert.rejects(insert.returningAll().stream().next(), /UNIQUE/);
    await assert.rejects(streamed.deleteFrom('pet').execute(), /the transaction was rolled back: UNIQUE/);
    await assert.rejects(streamed.savepoint('later').execute(), /the transaction was rolled back: UNIQUE/);
    await assert.rejects(streamed.commit().execute(), /the transaction was rolled back: UNIQUE/);
    await streamed.rollback().execute();
    await one.transaction().execute(tx => sql`SELECT 1`.execute(tx));
  });
  assert.deepEqual(await names(single), ['Rex']);
  await single.destroy();
});

test('retryable statements succeed after their connection is lost', async () => {
  await names();
  await node.close();
  node = await Node.start({ address: node.address, directory });
  await db.insertInto('pet').values({ name: 'Fay' }).execute();
  await db.transaction().execute(tx => tx.insertInto('pet').values({ name: 'Gus' }).execute());
  assert.deepEqual(await names(), ['Rex', 'Ada', 'Eve', 'Fay', 'Gus']);
});

test('rejects an unknown transaction mode', () => {
  const create = (): unknown => new DqliteDialect(client, { transactionMode: 'optimistic' as 'concurrent' });
  assert.throws(create, { code: 'USAGE', message: /must be "immediate", "lazy" or "concurrent", not optimistic/ });
});

test("a callback's error is replaced only if the leader does not confirm the ROLLBACK of its optimistic transaction", async t => {
  const other = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
  t.after(() => other.close());
  const otherClient = await connect({ servers: [other.address], database: 'kysely.db' });
  const optimistic = new Kysely<Schema>({ dialect: new DqliteDialect(otherClient, { transactionMode: 'concurrent' }) });
  t.after(() => optimistic.destroy());
  const failAfter = (event: () => unknown): Promise<void> =>
    optimistic.transaction().execute(async tx => {
      await sql`SELECT 1`.execute(tx);
      await event();
      throw new Error('sold out');
    });
  await assert.rejects(
    failAfter(() => {}),
    /sold out/,
  );
  await assert.rejects(
    failAfter(() => other.close()),
    { code: 'CONNECTION', committed: false },
  );
});

test('once commits a Kysely transaction once for each key, also after a lost connection', async () => {
  let runs = 0;
  const adopt = (name: string) =>
    once(db, 'adopt', async tx => {
      const pet = await tx.insertInto('pet').values({ name }).returning('name').executeTakeFirstOrThrow();
      if (++runs === 1) {
        await node.close();
        node = await Node.start({ address: node.address, directory });
      }
      await tx.updateTable('pet').set({ age: 1 }).where('name', '=', name).execute();
      return { ...pet, at: new Date(0) };
    });
  const expected: { name: string; at: string } = { name: 'adopted', at: '1970-01-01T00:00:00.000Z' };
  const results: (typeof expected)[] = [await adopt('adopted'), await adopt('adopted again')];
  assert.deepEqual([results, runs], [[expected, expected], 2]);
  assert.deepEqual(
    (await names()).filter(name => name.startsWith('adopted')),
    ['adopted'],
  );
});

test('once rolls back and rethrows the error of its function, whose other transactions are separate', async () => {
  const failure = new Error('declined');
  const declined = once(db, 'declined', async tx => {
    await db.transaction().execute(other => other.insertInto('pet').values({ name: 'separate' }).execute());
    await tx.insertInto('pet').values({ name: 'declined' }).execute();
    throw failure;
  });
  await assert.rejects(declined, error => error === failure);
  assert.deepEqual(
    (await names()).filter(name => ['separate', 'declined'].includes(name)),
    ['separate'],
  );
  assert.equal(await once(db, 'declined', async () => 1), 1);
});

test('once rejects a connection whose settings it would ignore', () =>
  db.connection().execute(async connection => {
    await sql`PRAGMA foreign_keys = OFF`.execute(connection);
    await assert.rejects(
      once(connection, 'reserved', async () => 1),
      { code: 'USAGE', message: /own settings/ },
    );
  }));
