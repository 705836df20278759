/** Drizzle on the client: all kinds of columns, relations, batches, and transactions that lose their connection. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { count, DrizzleQueryError, eq, relations, sql } from 'drizzle-orm';
import { blob, integer, real, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { connect, DqliteError } from '../../src/client/index.ts';
import { drizzle, type DqliteDatabase } from '../../src/drivers/drizzle/index.ts';
import { Node } from '../../src/node/index.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const author = sqliteTable('author', { id: integer().primaryKey(), name: text().notNull().unique() });
const book = sqliteTable('book', {
  id: integer().primaryKey(),
  authorId: integer()
    .notNull()
    .references(() => author.id),
  title: text().notNull(),
  price: real().notNull(),
  facts: text({ mode: 'json' }),
  notes: blob({ mode: 'json' }),
  lentAt: integer({ mode: 'timestamp_ms' }),
  isRare: integer({ mode: 'boolean' }).notNull().default(false),
  cover: blob({ mode: 'buffer' }),
});
const schema = {
  author,
  book,
  authorRelations: relations(author, ({ many }) => ({ books: many(book) })),
  bookRelations: relations(book, ({ one }) => ({
    author: one(author, { fields: [book.authorId], references: [author.id] }),
  })),
};

const directory = temporaryDirectory({ after });
let node: Node;
let db: DqliteDatabase<typeof schema>;

before(async () => {
  const address = `127.0.0.1:${await freePort()}`;
  node = await Node.start({ address, directory });
  db = drizzle(await connect({ servers: [address], database: 'drizzle.db' }), { schema });
  await db.run(sql`CREATE TABLE author (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE)`);
  await db.run(sql`
    CREATE TABLE book (id INTEGER PRIMARY KEY, authorId INTEGER NOT NULL REFERENCES author, title TEXT NOT NULL, price REAL NOT NULL,
      facts TEXT, notes BLOB, lentAt INTEGER, isRare INTEGER NOT NULL DEFAULT 0, cover BLOB)`);
  await db.insert(author).values({ name: 'Ada' });
});

after(async () => {
  await db.$client.close();
  await node.close();
});

const names = async (): Promise<string[]> =>
  (await db.select({ name: author.name }).from(author).orderBy(author.id)).map(({ name }) => name);

async function restart(): Promise<void> {
  const { address } = node;
  await node.close();
  node = await Node.start({ address, directory });
}

/** Returns the error of a failed Drizzle query. */
const failure = async (query: PromiseLike<unknown>): Promise<DqliteError> => {
  const error = await Promise.resolve(query).then(
    () => undefined,
    (error: unknown) => error,
  );
  assert.ok(error instanceof DrizzleQueryError && error.cause instanceof DqliteError, String(error));
  return error.cause;
};

test('Drizzle supports all column types, relations, row counts and errors', async () => {
  const notes = {
    title: 'Notes',
    price: 2,
    facts: { pages: [1, 2] },
    notes: ['ä'],
    lentAt: new Date('2026-02-03T04:05:06.789Z'),
    isRare: true,
    cover: Buffer.from([0, 255]),
  };
  const [stored] = await db
    .insert(book)
    .values({ ...notes, authorId: 1 })
    .returning();
  assert.deepEqual(stored, { id: 1, authorId: 1, ...notes });
  const { rowsAffected } = await db.update(book).set({ price: 2.5 }).where(eq(book.title, 'Notes'));
  assert.equal(rowsAffected, 1);
  assert.deepEqual(await db.query.author.findMany({ with: { books: { columns: { title: true, isRare: true } } } }), [
    { id: 1, name: 'Ada', books: [{ title: 'Notes', isRare: true }] },
  ]);
  assert.equal((await db.query.book.findFirst({ with: { author: true } }))?.author.name, 'Ada');
  assert.equal(await db.query.book.findFirst({ where: eq(book.id, 9) }), undefined);
  assert.deepEqual(await db.all(sql`SELECT name, 1 AS one FROM author`), [{ name: 'Ada', one: 1 }]);
  assert.deepEqual(await db.get(sql`SELECT name FROM author`), { name: 'Ada' });
  assert.deepEqual(await db.values(sql`SELECT name FROM author`), [['Ada']]);
  assert.equal((await failure(db.insert(author).values({ name: 'Ada' }))).sqliteName, 'SQLITE_CONSTRAINT_UNIQUE');
});

test('a Drizzle batch runs as one transaction', async () => {
  const [inserted, totals, first, raw] = await db.batch([
    db.insert(author).values([{ name: 'Grace' }, { name: 'Jean' }]),
    db.select({ authors: count() }).from(author),
    db.query.author.findFirst({ columns: { name: true } }),
    db.all(sql`SELECT max(id) AS last FROM author`),
  ]);
  assert.deepEqual([inserted.rowsAffected, totals, first, raw], [2, [{ authors: 3 }], { name: 'Ada' }, [{ last: 3 }]]);
  await assert.rejects(db.batch([db.delete(book), db.insert(author).values({ name: 'Ada' })]), /UNIQUE/);
  assert.equal(await db.$count(book), 1);
});

test('Drizzle supports transactions with savepoints', async () => {
  await db.transaction(async tx => {
    await tx.insert(author).values({ name: 'kept' });
    const inner = tx.transaction(async inner => {
      await inner.delete(book);
      inner.rollback();
    });
    await assert.rejects(inner, { name: 'DrizzleError', message: 'Rollback' });
    await tx.transaction(async inner => inner.insert(author).values({ name: 'kept, too' }));
    assert.deepEqual((await tx.query.author.findMany()).length, 5);
    assert.equal((await names()).length, 3);
  });
  assert.deepEqual((await names()).slice(3), ['kept', 'kept, too']);
  assert.equal(await db.$count(book), 1);
  const refused = db.transaction(async tx => {
    await tx.delete(book);
    await tx.insert(author).values({ name: 'Ada' });
  });
  assert.equal((await failure(refused)).sqliteName, 'SQLITE_CONSTRAINT_UNIQUE');
  assert.equal(await db.$count(book), 1);
});

test('a Drizzle transaction that loses its connection reports that it had no effect, and is retried if allowed', async () => {
  let runs = 0;
  const loseOne = (retries: number): Promise<void> =>
    db.transaction(
      async tx => {
        await tx.insert(author).values({ name: `lost ${retries}` });
        if (++runs === 1) await restart();
        await tx.update(book).set({ price: 3 });
      },
      { retries, behavior: 'immediate' },
    );
  assert.equal((await failure(loseOne(0))).committed, false);
  assert.ok(!(await names()).includes('lost 0'));
  runs = 0;
  await loseOne(3);
  assert.equal(runs, 2);
  assert.ok((await names()).includes('lost 3'));
});

test('once() retries a transaction in which a Drizzle query lost its connection', async () => {
  let runs = 0;
  await db.$client.once('lost', async tx => {
    if (++runs === 1) await restart();
    await drizzle(tx, { schema }).insert(author).values({ name: 'once' });
  });
  assert.equal(runs, 2);
  assert.equal(await db.$count(author, eq(author.name, 'once')), 1);
});

test('raw SQL keeps a 2 in a BOOLEAN column, and reads bigints only beyond 2^53', async t => {
  const client = await node.connect('raw.db', { integers: 'bigint' });
  t.after(() => client.close());
  await client.exec('CREATE TABLE t (flag BOOLEAN, small, large); INSERT INTO t VALUES (2, 3, 9007199254740993)');
  const raw = drizzle(client);
  assert.deepEqual(await raw.all(sql`SELECT * FROM t`), [{ flag: 2, small: 3, large: 9007199254740993n }]);
  assert.deepEqual(await raw.select({ flag: sql`flag` }).from(sql`t`), [{ flag: 2 }]);
});

test('a transaction rolls back if it returns a write that has not run', async () => {
  const forgetful = db.$client.transaction(async tx => {
    const started = drizzle(tx).insert(author).values({ name: 'started' });
    await started;
    return [started, drizzle(tx).insert(author).values({ name: 'forgotten' })];
  });
  await assert.rejects(forgetful, { code: 'USAGE', committed: false, message: /never ran/ });
  assert.equal(await db.$count(author, eq(author.name, 'started')), 0);
});

test('a batch copies its parameters at the call', async () => {
  const cover = Buffer.from([1]);
  const batch = db.batch([db.insert(book).values({ authorId: 1, title: 'copied', price: 1, cover }).returning()]);
  cover.fill(2);
  assert.deepEqual((await batch)[0][0]!.cover, Buffer.from([1]));
});

test('a batch that only reads does not wait for the write lock', async () => {
  const committed = await db.$count(author);
  await db.transaction(async tx => {
    await tx.insert(author).values({ name: 'uncommitted' });
    const authors = () => db.select({ authors: count() }).from(author);
    assert.deepEqual(await db.batch([authors(), authors()]), [[{ authors: committed }], [{ authors: committed }]]);
  });
});

test('a batch that only reads is retried if it loses its connection', async () => {
  const slow = sql`WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 3000000) SELECT max(n) AS n FROM c`;
  await using watcher = await connect({ servers: [node.address], database: 'drizzle.db' });
  const batch = db.batch([db.get(sql`SELECT 'begun' AS state`), db.get(slow), db.get(slow)]);
  // The last line reports a failure, after the node has restarted.
  batch.catch(() => {});
  const hasBegun = async (): Promise<boolean> =>
    (await watcher.cluster.statementStatistics({ limit: 1000 })).statements.some(({ sql }) => sql.includes('AS state'));
  await until(hasBegun, 'the first query has run');
  await restart();
  assert.deepEqual(await batch, [{ state: 'begun' }, { n: 3_000_000 }, { n: 3_000_000 }]);
});

test('a transaction notifies through its $client, and the pool gives up after one lock timeout', async () => {
  await using client = await node.connect('notify.db', { busyTimeoutMs: 500, lockTimeoutMs: 500 });
  const orm = drizzle(client);
  await orm.transaction(async () => {
    const startMs = performance.now();
    await assert.rejects(client.notify('jobs', 0), { message: /database is locked/, committed: false });
    assert.ok(performance.now() - startMs < 4000);
  });
  const ended = await orm.transaction(async tx => {
    await tx.$client.notify('jobs', 'kept');
    const nested = tx.transaction(async inner => {
      await (inner as typeof tx).$client.notify('jobs', 'undone');
      inner.rollback();
    });
    await assert.rejects(nested, /Rollback/);
    return () => tx.$client.notify('jobs', 'late');
  });
  await assert.rejects(async () => ended(), { code: 'CLOSED' });
  assert.deepEqual(await client.query('SELECT count(*) AS count FROM dqlite_message'), [{ count: 1 }]);
});
