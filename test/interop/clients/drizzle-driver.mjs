/** `dqlite-node/drizzle` on whichever version of Drizzle is installed. Usage: node drizzle-driver.mjs <address of a node> <name of the installation> */

import assert from 'node:assert/strict';
import { connect } from 'dqlite-node/client';
import { DqliteDatabase, drizzle, live } from 'dqlite-node/drizzle';
import * as orm from 'drizzle-orm';
import { blob, integer, numeric, real, sqliteTable, text } from 'drizzle-orm/sqlite-core';

const installed = process.argv[3];
const { count, defineRelations, eq, relations, sql } = { ...orm };
const author = sqliteTable('author', { id: integer().primaryKey(), name: text().notNull().unique() });
const book = sqliteTable('book', {
  id: integer().primaryKey(),
  authorId: integer().notNull(),
  price: real(),
  exact: numeric(),
  amount: numeric({ mode: 'number' }),
  large: numeric({ mode: 'bigint' }),
  facts: text({ mode: 'json' }),
  notes: blob({ mode: 'json' }),
  serial: blob({ mode: 'bigint' }),
  cover: blob({ mode: 'buffer' }),
  boughtAt: integer({ mode: 'timestamp' }),
  lentAt: integer({ mode: 'timestamp_ms' }),
  isRare: integer({ mode: 'boolean' }),
});
const config = defineRelations
  ? {
      relations: defineRelations({ author, book }, r => ({
        author: { books: r.many.book({ from: r.author.id, to: r.book.authorId }) },
      })),
    }
  : {
      schema: {
        author,
        book,
        ofAuthor: relations(author, ({ many }) => ({ books: many(book) })),
        ofBook: relations(book, ({ one }) => ({
          author: one(author, { fields: [book.authorId], references: [author.id] }),
        })),
      },
    };

const client = await connect({ servers: [process.argv[2]], database: 'drizzle.db' });
const logged = [];
const db = drizzle(client, { ...config, logger: { logQuery: query => logged.push(query) } });
assert.ok(db instanceof DqliteDatabase);
assert.equal(db.$client, client);
await db.run(sql`CREATE TABLE author (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE)`);
await db.run(sql`CREATE TABLE book (id INTEGER PRIMARY KEY, authorId INTEGER, price REAL, exact NUMERIC, amount NUMERIC,
  large NUMERIC, facts TEXT, notes BLOB, serial BLOB, cover BLOB, boughtAt INTEGER, lentAt INTEGER, isRare INTEGER)`);
assert.equal(logged.length, 2);
const names = async () => (await db.select().from(author).orderBy(author.id)).map(({ name }) => name);

// Every kind of column.
const written = {
  id: 1,
  authorId: 1,
  price: 2,
  exact: '1.25',
  amount: 3.5,
  large: 12n,
  facts: { pages: [1, 2] },
  // Drizzle 0.44.0 misreads other characters, as the ORM guide says.
  notes: [installed === 'drizzle-orm-oldest' ? 'a' : 'ä'],
  serial: 2n ** 70n,
  cover: Buffer.from([0, 255]),
  boughtAt: new Date('2026-02-03T04:05:06Z'),
  lentAt: new Date('2026-02-03T04:05:06.789Z'),
  isRare: true,
};
assert.equal((await db.insert(author).values({ name: 'Ada' })).rowsAffected, 1);
assert.deepEqual(await db.insert(book).values(written).returning(), [written]);
const byId = db
  .select()
  .from(book)
  .where(eq(book.id, sql.placeholder('id')))
  .prepare();
assert.deepEqual([await byId.get({ id: 1 }), await byId.get({ id: 2 })], [written, undefined]);
assert.deepEqual(await db.query.author.findMany({ with: { books: { columns: { isRare: true, lentAt: true } } } }), [
  { id: 1, name: 'Ada', books: [{ isRare: true, lentAt: written.lentAt }] },
]);

// Raw SQL and errors.
assert.deepEqual(await db.all(sql`SELECT name, 1 AS one FROM author`), [{ name: 'Ada', one: 1 }]);
assert.deepEqual(await db.get(sql`SELECT name FROM author`), { name: 'Ada' });
assert.deepEqual(await db.values(sql`SELECT name FROM author`), [['Ada']]);
const isDuplicate = ({ cause }) => cause.sqliteName === 'SQLITE_CONSTRAINT_UNIQUE';
await assert.rejects(db.insert(author).values({ name: 'Ada' }), isDuplicate);

// A batch is one transaction.
const [inserted, totals, first, raw] = await db.batch([
  db.insert(author).values({ name: 'Grace' }),
  db.select({ authors: count() }).from(author),
  db.query.author.findFirst({ columns: { name: true } }),
  db.all(sql`SELECT max(id) AS last FROM author`),
]);
assert.deepEqual([inserted.rowsAffected, totals, first, raw], [1, [{ authors: 2 }], { name: 'Ada' }, [{ last: 2 }]]);
await assert.rejects(db.batch([db.delete(book), db.insert(author).values({ name: 'Ada' })]), /UNIQUE/);
assert.equal(await db.$count(book), 1);

// Transactions, with savepoints.
await db.transaction(async tx => {
  await tx.insert(author).values({ name: 'Jean' });
  const inner = tx.transaction(async inner => {
    await inner.delete(book);
    inner.rollback();
  });
  await assert.rejects(inner, orm.TransactionRollbackError);
  assert.equal((await tx.query.author.findMany()).length, 3);
  assert.deepEqual(await names(), ['Ada', 'Grace']);
});
const refused = db.transaction(async tx => {
  await tx.delete(book);
  await tx.insert(author).values({ name: 'Ada' });
});
await assert.rejects(refused, isDuplicate);
assert.equal(await db.$count(book), 1);

// A conflict runs the function again.
let runs = 0;
await db.transaction(
  async tx => {
    const { price } = await tx.select().from(book).get();
    if (++runs === 1) await db.update(book).set({ price: 10 });
    await tx.update(book).set({ price: price + 1 });
  },
  { retries: 3 },
);
assert.deepEqual([runs, (await db.select().from(book).get()).price], [2, 11]);

await db.transaction(async tx => {
  await tx.$client.exec('CREATE TABLE through_client (a)');
  await tx.run(orm.sql`DROP TABLE through_client`);
});

// In a transaction of the client.
const add = () => client.once('key', tx => drizzle(tx, config).insert(author).values({ name: 'Radia' }).returning());
assert.deepEqual([await add(), await add()], Array(2).fill([{ id: 4, name: 'Radia' }]));
assert.deepEqual(await names(), ['Ada', 'Grace', 'Jean', 'Radia']);

// A live query returns what awaiting the query does, at first and after a write.
const joined = eq(book.authorId, author.id);
const queries = [
  db.select().from(book),
  db.select().from(author).leftJoin(book, joined).orderBy(author.id),
  db
    .select({ id: author.id, nested: { id: book.id, at: book.lentAt } })
    .from(author)
    .leftJoin(book, joined),
  db
    .select({ latest: orm.max(book.lentAt), names: sql`group_concat(${author.name})` })
    .from(author)
    .innerJoin(book, joined),
  db.query.author.findMany({ with: { books: { columns: { isRare: true, lentAt: true, facts: true } } } }),
  db.query.book.findFirst({ orderBy: (columns, { desc }) => desc(columns.id) }),
  db.query.book.findFirst({ offset: 1 }),
  db.$count(book),
];
const loops = [...queries.map(query => live(query)), live(byId, { placeholders: { id: 2 } })];
for (const isSecond of [false, true]) {
  if (isSecond) await db.insert(book).values({ ...written, id: 2, authorId: 2, isRare: false });
  const results = await Promise.all(loops.map(async loop => (await loop.next()).value));
  assert.deepEqual(results, await Promise.all([...queries, byId.all({ id: 2 })]));
}
for (const loop of loops) await loop.return();
await assert.rejects(live(db.delete(book).returning()).next(), { code: 'USAGE', message: /must be a SELECT/ });
await assert.rejects(live(db.select().from(book).all()).next(), { code: 'USAGE', message: /takes a query/ });
await db.transaction(tx => assert.rejects(live(tx.select().from(book)).next(), /cannot run in a transaction/));
assert.equal(await db.$count(book), 2);

// In a BOOLEAN column, only `mode: 'boolean'` reads 2 as true.
await client.exec(
  'CREATE TABLE flag (id INTEGER PRIMARY KEY, a BOOLEAN, b BOOLEAN); INSERT INTO flag VALUES (1, 2, 2)',
);
const flag = sqliteTable('flag', { id: integer().primaryKey(), a: integer(), b: integer({ mode: 'boolean' }) });
const flagConfig = defineRelations ? { relations: defineRelations({ flag }) } : { schema: { flag } };
for (const flags of [drizzle(client, flagConfig), drizzle(client, { ...flagConfig, jit: true })]) {
  const fields = { a: flag.a, b: flag.b, raw: sql`a`, mapped: sql`a`.mapWith(flag.a).as('mapped') };
  assert.deepEqual(await flags.select(fields).from(flag), [{ a: 2, b: true, raw: 2, mapped: 2 }]);
  const found = await flags.query.flag.findFirst({ extras: { raw: sql`a`.as('raw') } });
  assert.deepEqual(found, { id: 1, a: 2, b: true, raw: 2 });
  assert.deepEqual(await flags.values(sql`SELECT a FROM flag`), [[2]]);
  const row = { id: 1, a: 2, b: true };
  assert.deepEqual(await flags.update(flag).set({ a: 2 }).returning(), [row]);
  assert.deepEqual(await flags.select().from(flag).prepare().get(), row);
  assert.deepEqual(await flags.batch([flags.query.flag.findMany(), flags.select().from(flag)]), [[row], [row]]);
  for (const query of [flags.select().from(flag), flags.query.flag.findMany()]) {
    const loop = live(query);
    assert.deepEqual((await loop.next()).value, [row]);
    await loop.return();
  }
  const results = await flags.batch([flags.all(sql`SELECT a FROM flag`), flags.select({ a: flag.a }).from(flag)]);
  assert.deepEqual(results, [[{ a: 2 }], [{ a: 2 }]]);
}

// Nothing rounds an integer beyond 2^53.
const exact = await connect({ servers: [process.argv[2]], database: 'exact.db', integers: 'bigint' });
await exact.exec(`CREATE TABLE part (id INTEGER PRIMARY KEY, parent, weight, label, at);
  INSERT INTO part VALUES (1, NULL, 0, '', 9007199254740993), (2, 1, 1e20, '[9007199254740993]', 0), (9007199254740993, 2, 0, '', 0)`);
const part = sqliteTable('part', {
  id: integer().primaryKey(),
  parent: integer(),
  weight: numeric({ mode: 'number' }),
  label: text(),
  at: integer({ mode: 'timestamp' }),
});
const partConfig = defineRelations
  ? {
      relations: defineRelations({ part }, r => ({
        part: { parts: r.many.part({ from: r.part.id, to: r.part.parent }) },
      })),
    }
  : {
      schema: {
        part,
        parts: relations(part, ({ one, many }) => ({
          parts: many(part, { relationName: 'of' }),
          whole: one(part, { fields: [part.parent], references: [part.id], relationName: 'of' }),
        })),
      },
    };
const parts = drizzle(exact, partConfig);
const ROUNDS = { name: 'RangeError', message: /cannot represent exactly/ };
const rejectsRounding = query =>
  assert.rejects(
    query.catch(error => Promise.reject(error.cause ?? error)),
    ROUNDS,
  );
assert.equal(
  (await parts.query.part.findFirst({ columns: { id: true }, with: { parts: true } })).parts[0].weight,
  1e20,
);
await rejectsRounding(parts.query.part.findMany({ columns: { id: true }, with: { parts: true } }));
await rejectsRounding(
  parts.query.part.findFirst({ columns: { id: true }, with: { parts: { with: { parts: true } } } }),
);
await rejectsRounding(parts.select({ at: part.at }).from(part));
await rejectsRounding(parts.select({ id: sql`id`.mapWith(Number) }).from(part));
await exact.close();

// A batch copies its parameters at the call.
const cover = Buffer.from([1]);
const batch = db.batch([
  db
    .update(book)
    .set({ cover })
    .where(sql`id = 2`)
    .returning({ cover: book.cover }),
]);
cover.fill(2);
assert.deepEqual(await batch, [[{ cover: Buffer.from([1]) }]]);

// A transaction rolls back if it returns a write that has not run.
const WRITES = [
  tx => tx.run(sql`DELETE FROM flag`),
  tx => tx.delete(flag),
  tx => tx.insert(flag).values({}),
  tx => tx.update(flag).set({ a: 1 }).returning(),
];
for (const write of WRITES) {
  for (const wrap of [builder => [builder], builder => ({ writes: [builder] })]) {
    const forgetful = db.transaction(async tx => {
      await tx.insert(flag).values({ id: 77 });
      const builder = write(tx);
      builder.toSQL?.();
      return wrap(builder);
    });
    await assert.rejects(forgetful, { code: 'USAGE', committed: false, message: /never ran/ });
  }
}
assert.equal(await db.$count(flag, eq(flag.id, 77)), 0);
await db.transaction(async tx => {
  const [awaited, executed] = [WRITES.map(write => write(tx)), WRITES.map(write => write(tx))];
  await Promise.all([...awaited, ...executed.map(builder => builder.run?.() ?? builder.execute())]);
  return [
    ...awaited,
    ...executed,
    tx.select().from(flag),
    tx.all(sql`SELECT 1`),
    tx.query.book.findMany(),
    tx.$count(flag),
  ];
});
await client.close();
