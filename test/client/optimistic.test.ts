/** `connect({ optimistic: true })`: rowids from a sequence, retries by default, and pipelining. */

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { after, test, type TestContext } from 'node:test';
import { sql as drizzleSql } from 'drizzle-orm';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { CamelCasePlugin, Kysely, sql as kyselySql, type Generated } from 'kysely';
import { connect, connectMany, type Client, type ExecResult, type Transaction } from '../../src/client/index.ts';
import { drizzle } from '../../src/drivers/drizzle/index.ts';
import { DqliteDialect, transaction } from '../../src/drivers/kysely/index.ts';
import { run } from '../support/child.ts';
import { TestNode } from '../support/cluster/node.ts';
import { freePort } from '../support/ports.ts';
import { MAIN } from '../support/paths.ts';
import { until } from '../support/wait.ts';
import { TestCluster } from '../support/cluster/cluster.ts';

const TABLE = 'CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, v UNIQUE)';
const INSERT = 'INSERT INTO t (v) VALUES (?) RETURNING id';
/** A busy machine moves no transaction to the lock. */
const NO_LIMIT_MS = 60_000;

const engine = { maxFastMs: NO_LIMIT_MS, maxFastWriteMs: NO_LIMIT_MS, maxStepMs: 0 };
const address = `127.0.0.1:${await freePort()}`;
const node = await TestNode.start({ address, bind: address, engine });
after(() => node.close());
let databaseCount = 0;

async function open(t: TestContext, schema = TABLE): Promise<{ db: Client; plain: Client; name: string }> {
  const name = `db${++databaseCount}`;
  const options = { servers: [address], database: name };
  const [db, plain] = [await connect({ ...options, optimistic: true }), await connect(options)];
  t.after(() => Promise.all([db.close(), plain.close()]));
  await plain.exec(schema);
  return { db, plain, name };
}

const rowsOf = async (db: Client, sql = 'SELECT id, v FROM t ORDER BY id'): Promise<string> =>
  (await db.query(sql, [], { rows: 'array' })).map(row => row.join(':')).join(' ');

/** Runs `work` in a transaction, and `other` before its first COMMIT. Returns the number of attempts. */
async function around(db: Client, work: (tx: Transaction) => unknown, other: () => unknown): Promise<number> {
  let attempts = 0;
  await db.transaction(async tx => {
    await work(tx);
    if (attempts++ === 0) await other();
  });
  return attempts;
}

const insert =
  (value: string, sql = INSERT) =>
  async (on: Pick<Client, 'query'>) =>
    await on.query(sql, [value]);

/** Moves every write of `work` to a runner. */
async function onRunner(work: () => PromiseLike<unknown>): Promise<void> {
  const { options } = node.engine;
  Object.assign(options, { maxFastWriteMs: 0 });
  await work();
  Object.assign(options, { maxFastWriteMs: NO_LIMIT_MS });
}

for (const sql of [
  INSERT,
  'insert into "t" ("id", "v") values (null, ?) returning "id"',
  'INSERT INTO `main`.`T` (`v`) VALUES (?1) RETURNING `id` AS `id`;',
  "REPLACE INTO t VALUES (NULL, /* ), ( */ coalesce(?, (','))) RETURNING * -- end",
  'INSERT INTO t AS x (v) VALUES (?) ON CONFLICT (v) DO UPDATE SET v = excluded.id RETURNING id',
]) {
  test(`concurrent inserts get different ids without a conflict: ${sql}`, async t => {
    const { db } = await open(t);
    const others = async (): Promise<void> => {
      await db.transaction(insert('b', sql));
      await insert('c', sql)(db);
      await db.exec("INSERT INTO t (v) VALUES ('d')");
      await db.transaction(insert('e', sql), { mode: 'immediate' });
    };
    assert.equal(await around(db, insert('a', sql), others), 1);
    assert.equal(await rowsOf(db), '1:a 2:b 3:c 4:d 5:e');
  });
}

test('sequences cover several rows, DEFAULT VALUES and the triggers of a full-text index', async t => {
  const { db } = await open(
    t,
    `${TABLE}; CREATE VIRTUAL TABLE search USING fts5 (v, content = t, content_rowid = id);
     CREATE TRIGGER added AFTER INSERT ON t BEGIN INSERT INTO search (rowid, v) VALUES (new.id, new.v); END`,
  );
  const two = insert('a', "INSERT INTO t (v) VALUES (?), ('b') RETURNING id");
  assert.equal(await around(db, two, () => db.exec('INSERT INTO t DEFAULT VALUES')), 1);
  assert.equal(await rowsOf(db), '1:a 2:b 3:');
  assert.equal(await rowsOf(db, "SELECT rowid FROM search('b')"), '2');
});

const REPLACE_WORD = "REPLACE INTO words (rowid, v) VALUES (1, 'mine')";
const ADD_WORD = "INSERT INTO words (rowid, v) VALUES (2, 'mine')";
for (const [mine, theirs, rows] of [
  [ADD_WORD, "UPDATE words SET v = 'new' WHERE rowid = 1", '1:a 2:b'],
  [ADD_WORD, `${ADD_WORD}; DELETE FROM words WHERE rowid = 2`, '2:b 3:a'],
  [REPLACE_WORD, "UPDATE words SET v = 'new' WHERE rowid = 1", '2:b 3:a'],
  [REPLACE_WORD, 'DELETE FROM words WHERE rowid = 1', '2:b 3:a'],
] as const) {
  test(`only the same row of a full-text table orders ids: ${mine} around ${theirs}`, async t => {
    const { db } = await open(
      t,
      `${TABLE}; CREATE VIRTUAL TABLE words USING fts5 (v); INSERT INTO words VALUES ('old')`,
    );
    const work = (value: string, sql: string) => async (tx: Transaction) => {
      await insert(value)(tx);
      await tx.exec(sql);
    };
    await around(db, work('a', mine), () => db.transaction(work('b', theirs)));
    assert.equal(await rowsOf(db), rows);
  });
}

for (const options of ["content=''", "content='', columnsize=0"]) {
  test(`the same row of a full-text table with ${options} orders ids`, async t => {
    const { db } = await open(
      t,
      `${TABLE}; CREATE VIRTUAL TABLE Words USING fts5 (v, ${options}); INSERT INTO words (rowid, v) VALUES (1, 'old')`,
    );
    const reindex = (value: string) => async (tx: Transaction) => {
      await insert(value)(tx);
      await tx.exec("INSERT INTO words (words, rowid, v) VALUES ('delete', 1, 'old')");
      await tx.exec("INSERT INTO words (rowid, v) VALUES (1, 'old')");
    };
    await around(db, reindex('a'), () => db.transaction(reindex('b')));
    assert.equal(await rowsOf(db), '2:b 3:a');
  });
}

test('a column named oid is an ordinary column', async t => {
  const { db } = await open(t, 'CREATE TABLE t (id INTEGER PRIMARY KEY, oid)');
  const sql = 'INSERT INTO t (oid, _rowid_) VALUES (?, NULL) RETURNING id';
  assert.equal(await around(db, insert('a', sql), () => insert('b', sql)(db)), 1);
  assert.equal(await rowsOf(db, 'SELECT * FROM t'), '1:a 2:b');
});

test('without concurrency, ids have no gaps', async t => {
  const { db } = await open(t);
  await db.transaction(insert('a'));
  await assert.rejects(db.transaction(insert('a')), /UNIQUE/);
  await db.transaction(async tx => {
    await assert.rejects(insert('a')(tx), /UNIQUE/);
    await insert('b')(tx);
  });
  assert.equal(await rowsOf(db), '1:a 2:b');
});

test('a reserved id never replaces the row of an ordinary client', async t => {
  const { db, plain } = await open(t, 'CREATE TABLE t (id INTEGER PRIMARY KEY ON CONFLICT REPLACE, v)');
  assert.equal(await around(db, insert('a'), () => insert('b')(plain)), 2);
  assert.equal(await rowsOf(db), '1:b 2:a');
});

const TAKE_ID = "INSERT INTO t VALUES (1, 'taken')";
const WRITERS: Record<string, (plain: Client) => Promise<unknown>> = {
  'an autocommit write': plain => plain.exec(TAKE_ID),
  'a locked transaction': plain => plain.transaction(tx => tx.exec(TAKE_ID)),
  'an optimistic transaction': plain => plain.transaction(tx => tx.exec(TAKE_ID), { retries: 1 }),
  'a trigger': plain => plain.exec('INSERT INTO other VALUES (1)'),
  'a runner': plain => onRunner(() => plain.exec(TAKE_ID)),
  'a transaction that returns from a runner': plain =>
    plain.transaction(async tx => {
      await onRunner(() => tx.exec(TAKE_ID));
      await tx.exec('CREATE TEMP TABLE back (a); DROP TABLE back');
    }),
};
for (const [writer, takeId] of Object.entries(WRITERS)) {
  test(`a reserved AUTOINCREMENT id is not used again after ${writer} has used it`, async t => {
    const schema = `${TABLE}; CREATE TABLE other (a); CREATE TRIGGER take AFTER INSERT ON other BEGIN ${TAKE_ID}; END`;
    const { db, plain } = await open(t, schema);
    const others = async (): Promise<void> => {
      await db.transaction(insert('b'));
      await takeId(plain);
      await plain.exec('DELETE FROM t WHERE id = 1');
    };
    assert.equal(await around(db, insert('a'), others), 2);
    assert.equal(await rowsOf(db), '2:b 3:a');
  });
}

test('ordinary writers of other tables leave reservations valid', async t => {
  const { db, plain } = await open(t, `${TABLE}; CREATE TABLE other (a)`);
  const others = async (): Promise<void> => {
    await db.transaction(insert('b'));
    await plain.exec('INSERT INTO other VALUES (1)');
    await plain.batch(['INSERT INTO other VALUES (2)', "UPDATE t SET v = 'c'"]);
  };
  assert.equal(await around(db, insert('a'), others), 1);
});

test('an explicit id that is never committed does not move the sequence', async t => {
  const { db } = await open(t);
  const jump = async (tx: Transaction): Promise<void> => {
    await tx.exec("INSERT INTO t VALUES (1000000, 'far')");
    assert.deepEqual(await insert('further')(tx), [{ id: 1_000_001 }]);
    throw new Error('rolled back');
  };
  await around(db, insert('a'), async () => {
    for (const mode of ['concurrent', 'immediate'] as const)
      await assert.rejects(db.transaction(jump, { mode }), /rolled back/);
    await db.transaction(insert('b'));
  });
  assert.equal(await rowsOf(db, "SELECT id FROM t WHERE v = 'b'"), '2');
});

test('a transaction keeps its reserved ids when it moves to a runner', async t => {
  const { db } = await open(t, `${TABLE}; CREATE TABLE other (a)`);
  await around(db, insert('a'), () =>
    db.transaction(async tx => {
      await insert('b')(tx);
      await db.exec('INSERT INTO other VALUES (1)');
      await onRunner(() => tx.exec('UPDATE t SET v = upper(v); PRAGMA user_version = 1; UPDATE t SET v = v || v'));
    }),
  );
  assert.equal(await rowsOf(db), '2:BB 3:a');
});

test('an insert that continues from the last row becomes the last row', async t => {
  const { db } = await open(t, `${TABLE}; INSERT INTO t (v) VALUES (100)`);
  const add = (n: number) => (tx: Transaction) =>
    tx.exec('INSERT INTO t (v) VALUES ((SELECT v FROM t ORDER BY id DESC) + ?)', [n]);
  await around(db, add(10), () => db.transaction(add(1)));
  assert.equal(await rowsOf(db, 'SELECT v FROM t ORDER BY id'), '100 101 111');
});

for (const sql of [
  'INSERT INTO child SELECT max(id) FROM T',
  'INSERT INTO child SELECT seq FROM sqlite_sequence',
  'INSERT INTO child VALUES (NULL)',
  'PRAGMA user_version = 1; INSERT INTO child SELECT max(id) FROM t',
]) {
  test(`a transaction finds its own new row at the end of the table: ${sql}`, async t => {
    const trigger =
      'CREATE TRIGGER fill AFTER INSERT ON child BEGIN UPDATE child SET parent = (SELECT max(id) FROM t); END';
    const { db } = await open(t, `${TABLE}; CREATE TABLE child (parent); ${sql.includes('NULL') ? trigger : ''}`);
    let attempts = 0;
    await db.transaction(async tx => {
      await insert('mine')(tx);
      if (attempts++ === 0) await insert('theirs')(db);
      await tx.exec(sql);
    });
    assert.equal(await rowsOf(db, 'SELECT v FROM t JOIN child ON id = parent'), 'mine');
  });
}

test('an id that the application has not read is replaced without a conflict', async t => {
  const { db } = await open(t, `${TABLE}; CREATE TABLE other (a)`);
  const results: { lastInsertId: bigint }[] = [];
  const work = async (tx: Transaction): Promise<void> => {
    await tx.query("INSERT INTO t (v) VALUES ('a') RETURNING v");
    for (let v = 0; v < 40; v++) {
      results.push(await tx.exec('INSERT INTO t (v) VALUES (?)', [v]));
      assert.equal((await tx.exec('INSERT INTO other VALUES (1)')).lastInsertId, BigInt(v + 1));
    }
  };
  assert.equal(await around(db, work, () => insert('b')(db)), 1);
  const reported = results.map(({ lastInsertId }, v) => `${lastInsertId}:${v}`);
  assert.equal(await rowsOf(db), `42:b 43:a ${reported.join(' ')}`);
});

test('an id that may not have been read fills no gap', async t => {
  const { db } = await open(t, `${TABLE}; CREATE TABLE other (a)`);
  const script = async (tx: Transaction): Promise<bigint> =>
    (await tx.exec("INSERT INTO t (v) VALUES ('b'); INSERT INTO other VALUES (1)")).lastInsertId;
  assert.equal(await around(db, script, () => insert('a')(db)), 1);
  let attempts = 0;
  await db.transaction(async tx => {
    await tx.exec("INSERT INTO t (v) VALUES ('d')");
    if (attempts++ === 0) await insert('c')(db);
    void tx.exec('INSERT INTO other VALUES (2)');
  });
  assert.equal(await rowsOf(db, 'SELECT v FROM t ORDER BY id'), 'a b c d');
});

const ADD_LAST = "INSERT INTO t (v) VALUES ('last')";

/** Runs a transaction that inserts `last` without reading its id, and calls `pause` before it commits. */
type UnreadInsert = (db: Client, pause: () => Promise<void>) => Promise<unknown>;

const throughClient =
  (work: (tx: Transaction) => PromiseLike<unknown>): UnreadInsert =>
  (db, pause) =>
    db.transaction(async tx => work(tx).then(pause));

const throughKysely =
  (work: (tx: Kysely<{ t: { v: string } }>) => Promise<unknown>, plugins = [new CamelCasePlugin()]): UnreadInsert =>
  (db, pause) =>
    transaction(new Kysely<{ t: { v: string } }>({ dialect: new DqliteDialect(db), plugins }), tx =>
      work(tx).then(pause),
    );

const UNREAD_INSERTS: Readonly<Record<string, readonly [attempts: number, run: UnreadInsert]>> = {
  'a batch': [1, throughClient(tx => tx.batch([ADD_LAST, 'DELETE FROM other']))],
  'INSERT ... SELECT': [1, throughClient(tx => tx.exec("INSERT INTO t (v) SELECT 'last'"))],
  'a transaction that takes the lock halfway': [
    2,
    (db, pause) =>
      db.transaction(async tx => {
        await tx.exec(ADD_LAST).then(pause);
        await tx.exec('PRAGMA user_version = 1');
      }),
  ],
  'a savepoint': [1, throughClient(tx => tx.transaction(inner => inner.query(ADD_LAST).result()))],
  "RETURNING another table's id": [1, throughClient(tx => tx.query(`${ADD_LAST} RETURNING (SELECT id FROM other)`))],
  "RETURNING another row's id": [
    1,
    throughClient(tx => tx.query(`${ADD_LAST} RETURNING (SELECT id FROM t WHERE v = '')`)),
  ],
  'once, which stores the result': [2, (db, pause) => db.once('key', tx => tx.exec(ADD_LAST).finally(pause))],
  'once without a result': [1, (db, pause) => db.once('key', tx => tx.exec(ADD_LAST).then(pause))],
  'raw SQL in Kysely': [1, throughKysely(tx => kyselySql.raw(ADD_LAST).execute(tx), [])],
  'raw SQL in Kysely, whose plugin copies the result': [2, throughKysely(tx => kyselySql.raw(ADD_LAST).execute(tx))],
  'Kysely with a plugin, returning another column': [
    1,
    throughKysely(tx => tx.insertInto('t').values({ v: 'last' }).returning('v').execute()),
  ],
  Drizzle: [
    1,
    (db, pause) =>
      drizzle(db).transaction(tx =>
        tx
          .insert(sqliteTable('t', { v: text() }))
          .values({ v: 'last' })
          .then(pause),
      ),
  ],
};

for (const [name, [expectedAttempts, insertLast]] of Object.entries(UNREAD_INSERTS)) {
  test(`an id that the application has not read ends up above all rows: ${name}`, async t => {
    const { db } = await open(t, `${TABLE}; CREATE TABLE other (id INTEGER PRIMARY KEY)`);
    let attempts = 0;
    await insertLast(db, async () => {
      if (attempts++ === 0) await insert('first')(db);
    });
    assert.deepEqual([await rowsOf(db, 'SELECT v FROM t ORDER BY id'), attempts], ['first last', expectedAttempts]);
  });
}

test("reading the id of Kysely's raw SQL, or of its insert builder with a plugin, causes no conflict", async t => {
  for (const insertLast of [
    throughKysely(async tx => assert.equal((await kyselySql.raw(ADD_LAST).execute(tx)).insertId, 1n), []),
    throughKysely(async tx =>
      assert.equal((await tx.insertInto('t').values({ v: 'last' }).executeTakeFirst()).insertId, 1n),
    ),
  ]) {
    const { db } = await open(t);
    await insertLast(db, async () => void (await insert('first')(db)));
    assert.equal(await rowsOf(db), '1:last 2:first');
  }
});

test('a batch reports its final id, and keeps an id that the application has read', async t => {
  const { db } = await open(t);
  const batch = (tx: Transaction, v: string): Promise<ExecResult> => tx.batch([`INSERT INTO t (v) VALUES ('${v}')`]);
  const unread = await db.transaction(tx => batch(tx, 'a').finally(() => insert('b')(db)));
  const read = await db.transaction(async tx => ({ ...(await batch(tx, 'c').finally(() => insert('d')(db))) }));
  assert.equal(await rowsOf(db), '2:b 3:a 4:c 5:d');
  assert.equal(JSON.stringify(unread), '{"rowsAffected":1,"lastInsertId":3}');
  assert.equal(read.lastInsertId, 4n);
});

const RELATED = `${TABLE}; CREATE VIEW latest AS SELECT v FROM t WHERE v = 'none';
  CREATE TABLE state (k UNIQUE, v); INSERT INTO state VALUES (1, 0), (2, 0);
  CREATE TABLE keyed (k PRIMARY KEY, v) WITHOUT ROWID; INSERT INTO keyed VALUES (1, 0);
  CREATE TABLE child (parent REFERENCES t); CREATE TABLE job (v);
  CREATE TRIGGER touch AFTER INSERT ON job BEGIN UPDATE state SET v = new.v WHERE k = 1; END;
  CREATE VIEW joined AS SELECT k FROM state JOIN t USING (v);
  CREATE TABLE probe (v); CREATE TRIGGER look AFTER INSERT ON probe WHEN 9 IN (SELECT id FROM t) BEGIN UPDATE job SET v = 0; END`;
const SET = 'UPDATE state SET v = 1 WHERE k = 1';
const UPSERT = 'INSERT INTO state VALUES (3, 1) ON CONFLICT DO UPDATE SET v = 1';
const FILL = 'WITH n (i) AS (VALUES (3) UNION SELECT i + 1 FROM n LIMIT 10001) INSERT INTO state SELECT i, 0 FROM n';

/** Inserts `a` after `mine`, while others run `theirs` and insert `b`. Returns the values by id. */
async function orderAfter(t: TestContext, mine: string, theirs: (plain: Client) => unknown): Promise<string> {
  const { db, plain } = await open(t, RELATED);
  let attempts = 0;
  await db.transaction(async tx => {
    await tx.query(mine);
    if (attempts === 0) await theirs(plain);
    await insert('a')(tx);
    if (attempts++ === 0) await insert('b')(db);
  });
  assert.ok(attempts <= 2);
  return rowsOf(db, 'SELECT v FROM t ORDER BY id');
}

for (const [mine, theirs = 'INSERT INTO child VALUES (NULL)'] of [
  ["SELECT v FROM t WHERE v = 'none'"],
  ['SELECT * FROM latest'],
  ['SELECT * FROM joined'],
  ['SELECT k FROM state JOIN t USING (v)'],
  ['INSERT INTO probe VALUES (1)'],
  ['INSERT INTO keyed VALUES (2, (SELECT sum(v) FROM state))', SET],
  ['UPDATE state SET v = 1 WHERE k = (SELECT min(k) FROM state WHERE v = 0)', SET],
  ["UPDATE t SET v = 'old' WHERE v = 'none'"],
  ["DELETE FROM t WHERE v = 'none'"],
  ["UPDATE state SET v = t.v FROM t WHERE t.v = 'none'"],
  ['INSERT INTO state VALUES (3, (1, 1) IN t)'],
  ['INSERT INTO state VALUES (3, 1 IN (SELECT id FROM t))'],
  [SET, `${SET}; UPDATE state SET v = 0 WHERE k = 1`],
  [SET, `BEGIN CONCURRENT; ${SET}; COMMIT`],
  [SET, 'REPLACE INTO state VALUES (1, 0)'],
  [SET, `BEGIN; ${FILL}; ${SET}; COMMIT`],
  [UPSERT, UPSERT],
  [UPSERT, `${UPSERT}; DELETE FROM state WHERE k = 3`],
  [UPSERT, `${UPSERT}; DELETE FROM state`],
  ['DELETE FROM state', SET],
  ['INSERT INTO job VALUES (1)', 'INSERT INTO job VALUES (2)'],
  ['UPDATE keyed SET v = 1', 'UPDATE keyed SET v = 2'],
  ['UPDATE keyed SET v = 1 WHERE k = 1', 'INSERT INTO keyed VALUES (2, 0); UPDATE keyed SET v = 2 WHERE k = 2'],
  ['INSERT INTO child SELECT NULL FROM state', 'INSERT INTO job VALUES (1)'],
  ["INSERT INTO t (v) SELECT 'none' WHERE 0"],
  ['INSERT INTO state VALUES (3, 0)', 'DELETE FROM state WHERE k = 2'],
  ['INSERT INTO state SELECT 3, 0', 'INSERT INTO state VALUES (4, 0)'],
  [SET, 'INSERT INTO probe VALUES (1); DELETE FROM probe'],
] as const) {
  test(`a new row is the last one after "${mine}", beside "${theirs}"`, async t => {
    assert.equal(await orderAfter(t, mine, plain => plain.exec(theirs)), 'b a');
  });
}

test('a new row is the last one if an earlier row of its transaction has an unread id', async t => {
  assert.equal(await orderAfter(t, "INSERT INTO t (v) VALUES ('c')", () => {}), 'b c a');
});

test('a new row is the last one if a runner has changed the same row first', async t => {
  assert.equal(await orderAfter(t, SET, plain => onRunner(() => plain.exec(SET))), 'b a');
});

for (const [mine, theirs, order = 'a b'] of [
  [SET, 'UPDATE state SET v = 1 WHERE k = 2'],
  ['SELECT v FROM state WHERE k = 2', SET],
  ["INSERT INTO t (v) VALUES ('c') ON CONFLICT DO NOTHING RETURNING id", SET, 'c a b'],
  ['INSERT INTO keyed VALUES (2, (SELECT count(*) FROM state))', SET],
  ['INSERT INTO keyed VALUES (2, 0)', 'INSERT INTO keyed VALUES (3, 0)'],
  ['INSERT INTO child VALUES (NULL), (NULL)', 'INSERT INTO child VALUES (NULL)'],
] as const) {
  test(`a new row keeps its id after "${mine}", beside "${theirs}"`, async t => {
    assert.equal(await orderAfter(t, mine, plain => plain.exec(theirs)), order);
  });
}

test("a transaction's row follows the one that its trigger has inserted", async t => {
  const trigger = "CREATE TRIGGER log AFTER INSERT ON job BEGIN INSERT INTO t (v) VALUES ('created'); END";
  const { db } = await open(t, `${TABLE}; CREATE TABLE job (v); ${trigger}`);
  let attempts = 0;
  await db.transaction(async tx => {
    await tx.exec('INSERT INTO job VALUES (1)');
    if (attempts === 0) await db.transaction(insert('a'));
    await insert('finished')(tx);
    if (attempts++ === 0) await db.transaction(insert('b'));
  });
  assert.equal(await rowsOf(db, 'SELECT v FROM t ORDER BY id'), 'a b created finished');
});

test('a transaction with a search takes the lock on its second attempt, and top counts the conflict', async t => {
  const { db, name } = await open(t, `${TABLE}; CREATE VIRTUAL TABLE words USING fts5 (v)`);
  const locks: boolean[] = [];
  const work = async (tx: Transaction): Promise<void> => {
    await tx.query('SELECT v FROM words(?)', ['tea']);
    locks.push(node.database(name).lock.owner !== undefined);
    await tx.exec("UPDATE t SET v = 'a' WHERE id = 0");
  };
  await around(db, work, () => insert('b')(db));
  assert.deepEqual(locks, [false, true]);
  const { statements } = await db.cluster.statementStatistics({ database: name });
  assert.equal(statements.find(({ sql }) => sql.includes('FROM words'))!.conflicts, 1);
});

test('ids that a client claims in sqlite_sequence are not used', async t => {
  const { db, plain } = await open(t, `${TABLE}; INSERT INTO t (v) VALUES ('a')`);
  await around(db, insert('b'), () => plain.exec('UPDATE sqlite_sequence SET seq = seq + 100'));
  assert.equal(await rowsOf(db), '1:a 102:b');
});

for (const [what, schema, sql, more = []] of [
  ['an id that is a parameter', TABLE, 'INSERT INTO t (v, id) VALUES (?, ?) RETURNING id', [null]],
  ['INSERT ... SELECT', TABLE, 'INSERT INTO t (v) SELECT ? RETURNING id'],
  ['a BEFORE trigger', `${TABLE}; CREATE TRIGGER b BEFORE INSERT ON t BEGIN SELECT new.id; END`, INSERT],
  ['a column named rowid', 'CREATE TABLE t (rowid)', 'INSERT INTO t VALUES (?) RETURNING oid'],
  ['a table of the product', TABLE.replace(' t ', ' dqlite_t '), INSERT.replace(' t ', ' dqlite_t ')],
] as const) {
  test(`with ${what}, ids stay in commit order, and the third conflict takes the lock`, async t => {
    const { db, name } = await open(t, schema);
    const locks: boolean[] = [];
    await db.transaction(async tx => {
      await tx.query(sql, ['a', ...more]);
      locks.push(node.engine.databases.get(name)!.lock.owner !== undefined);
      if (!locks.at(-1)) await db.transaction(async other => await other.query(sql, [`b${locks.length}`, ...more]));
    });
    assert.deepEqual(locks, [false, false, false, true]);
    const table = /INTO (\w+)/.exec(sql)![1];
    const rows = await db.query(`SELECT * FROM ${table} ORDER BY oid`, [], { rows: 'array' });
    assert.deepEqual(
      rows.map(row => row.at(-1)),
      ['b1', 'b2', 'b3', 'a'],
    );
  });
}

test('the last attempt takes the lock before the third conflict of ids, and the second does without the option', async t => {
  const { db, plain, name } = await open(t, 'CREATE TABLE t (v)');
  const sql = 'INSERT INTO t SELECT 1 RETURNING rowid';
  for (const [client, retries, expected] of [
    [db, 2, [false, false, true]],
    [plain, 10, [false, true]],
  ] as const) {
    const locks: boolean[] = [];
    const work = async (tx: Transaction): Promise<void> => {
      await tx.query(sql);
      locks.push(node.database(name).lock.owner !== undefined);
      if (!locks.at(-1)) await db.query(sql);
    };
    await client.transaction(work, { retries });
    assert.deepEqual(locks, expected);
  }
});

test("Kysely's transaction helper counts the conflicts of ids across its attempts", async t => {
  const { db, name } = await open(t, 'CREATE TABLE t (v)');
  const kysely = new Kysely({ dialect: new DqliteDialect(db) });
  const locks: boolean[] = [];
  await transaction(kysely, async tx => {
    await kyselySql`INSERT INTO t SELECT 1 RETURNING rowid`.execute(tx);
    locks.push(node.database(name).lock.owner !== undefined);
    if (!locks.at(-1)) await db.exec('INSERT INTO t VALUES (2)');
  });
  assert.deepEqual(locks, [false, false, false, true]);
});

test('only the last of ten retries takes the lock, and top names the statement that conflicts', async t => {
  const { db, name } = await open(t, `${TABLE}; CREATE TABLE hot (n); INSERT INTO hot VALUES (0)`);
  let attempts = 0;
  await db.transaction(async tx => {
    await insert('a')(tx);
    await tx.query('SELECT n FROM hot');
    if (++attempts > 10) assert.notEqual(node.engine.databases.get(name)!.lock.owner, undefined);
    else await Promise.all([db.exec('UPDATE hot SET n = n + 1'), insert(`b${attempts}`)(db)]);
  });
  assert.equal(attempts, 11);
  const { stdout } = await run(t, process.execPath, [MAIN, 'top', '-s', address, name, '--limit', '60']);
  assert.match(stdout, /CONFLICTS +STATEMENT\n *\d+ +10 +SELECT n FROM hot\n$/);
  const { statements } = await db.cluster.statementStatistics({ database: name });
  const inserts = statements.filter(({ sql }) => sql.startsWith('INSERT INTO t'));
  assert.deepEqual(
    inserts.map(({ sql, calls, rowsReturned }) => [sql, calls, rowsReturned]),
    [[INSERT, 21, 21]],
  );
});

test('statements that are issued together are pipelined, and keep their order', async t => {
  const { db, plain } = await open(t);
  const mostInFlight = (client: Client): Promise<number> =>
    client.transaction(async tx => {
      const execute = tx.session.execute.bind(tx.session);
      let [inFlight, most] = [0, 0];
      t.mock.method(tx.session, 'execute', (...args: Parameters<typeof execute>) => {
        most = Math.max(most, ++inFlight);
        return execute(...args).finally(() => inFlight--);
      });
      await tx.exec('DELETE FROM t');
      await Promise.all(
        [0, 1, 2, 3, 4, 5].map(v =>
          tx.exec('INSERT INTO t (v) VALUES (?)', [v], v === 3 ? { timeoutMs: NO_LIMIT_MS } : {}),
        ),
      );
      return most;
    });
  assert.deepEqual([await mostInFlight(plain), await mostInFlight(db)], [1, 3]);
  assert.equal(await rowsOf(db, 'SELECT v FROM t ORDER BY id'), '0 1 2 3 4 5');
});

for (const mode of ['concurrent', 'immediate', 'lazy', 'deferred'] as const) {
  test(`a statement that is pipelined behind a rollback fails with its cause: ${mode}`, async t => {
    const { db } = await open(t);
    let last: Promise<unknown> | undefined;
    const work = (tx: Transaction): Promise<unknown> =>
      Promise.all(['a', 'a', 'b'].map(v => (last = tx.exec('INSERT OR ROLLBACK INTO t (v) VALUES (?)', [v]))));
    await assert.rejects(db.transaction(work, { mode }), /UNIQUE/);
    await assert.rejects(last!, { sqliteName: 'SQLITE_CONSTRAINT_UNIQUE', committed: false });
    assert.equal(await rowsOf(db), '');
  });
}

test('once and notify work with the option, through connectMany', async t => {
  const { servers } = await TestCluster.start(t, 1, { engine });
  await using databases = await connectMany({ servers, optimistic: true });
  const db = databases.get('tenant');
  await db.exec(TABLE);
  const messages = db.listen<string>('orders');
  await messages.ready;
  const order = (value: string) => (tx: Transaction) => Promise.all([insert(value)(tx), tx.notify('orders', value)]);
  await db.once('first', order('a'));
  await around(db, order('b'), () => Promise.all([db.once('key', order('c')), db.once('key', order('c'))]));
  assert.equal(await rowsOf(db, 'SELECT v FROM t ORDER BY v'), 'a b c');
  const received = [];
  for await (const { message } of messages) if (received.push(message) === 3) break;
  assert.deepEqual(received, ['a', 'c', 'b']);
});

test('Drizzle needs only the option', async t => {
  const { db } = await open(t);
  const table = sqliteTable('t', { id: integer().primaryKey(), v: text() });
  const orm = drizzle(db);
  await orm.transaction(async tx => {
    await tx.insert(table).values({ v: 'a' }).returning();
    await orm.transaction(inner => inner.insert(table).values({ v: 'b' }).returning());
  });
  assert.equal(await rowsOf(db), '1:a 2:b');
});

test("Drizzle's batch takes the lock if it writes, so its ids are above all others", async t => {
  const { db, name } = await open(t);
  const table = sqliteTable('t', { id: integer().primaryKey(), v: text() });
  const orm = drizzle(db);
  await using holder = await db.reserve();
  await holder.exec('BEGIN IMMEDIATE');
  const written = orm.batch([orm.run(drizzleSql`SELECT 1`), orm.insert(table).values({ v: 'batch' }).returning()]);
  // An optimistic batch would already have its id, and wait only to commit.
  await node.queued(name, 1);
  await holder.query(INSERT, ['holder']);
  await holder.exec('COMMIT');
  await written;
  assert.equal(await rowsOf(db, 'SELECT v FROM t ORDER BY id'), 'holder batch');
});

test("Drizzle's batch keeps its retries if it writes, and needs no lock if it only reads", async t => {
  const { plain, name } = await open(t);
  const db = await connect({
    servers: [address],
    database: name,
    optimistic: true,
    busyTimeoutMs: 0,
    lockTimeoutMs: 1,
  });
  t.after(() => db.close());
  const table = sqliteTable('t', { id: integer().primaryKey(), v: text() });
  const orm = drizzle(db);
  await using holder = await plain.reserve();
  await holder.exec('BEGIN IMMEDIATE');
  assert.deepEqual(await orm.batch([orm.select().from(table)]), [[]]);
  let retries = 0;
  const count = (): number => retries++;
  subscribe('dqlite-node:client:retry', count);
  t.after(() => unsubscribe('dqlite-node:client:retry', count));
  const written = orm.batch([orm.insert(table).values({ v: 'batch' })]);
  await Promise.race([written, until(() => retries > 1, 'two retries')]);
  await holder.release();
  await written;
  assert.equal(await rowsOf(db), '1:batch');
});

test("Kysely's inserts into a table with a text key do not conflict, and report their rowids", async t => {
  const { db } = await open(t, 'CREATE TABLE t (v TEXT PRIMARY KEY)');
  const kysely = new Kysely<{ t: { v: string } }>({ dialect: new DqliteDialect(db) });
  const reported: string[] = [];
  const add = (v: string): Promise<void> =>
    transaction(kysely, async tx => {
      const { insertId } = await tx.insertInto('t').values({ v }).executeTakeFirstOrThrow();
      if (reported.push(`${insertId}:${v}`) === 1) await add('b');
    });
  await add('a');
  assert.deepEqual([reported, await rowsOf(db, 'SELECT rowid, v FROM t')], [['1:a', '2:b'], '1:a 2:b']);
});

test("Kysely's transaction helper retries conflicts, and nothing else", async t => {
  const { db, name } = await open(t);
  const kysely = new Kysely<{ t: { id: Generated<number>; v: number } }>({ dialect: new DqliteDialect(db) });
  let attempts = 0;
  const append = (): Promise<void> =>
    transaction(kysely, async tx => {
      attempts++;
      const { length } = await tx.selectFrom('t').selectAll().execute();
      await tx.insertInto('t').values({ v: length }).returningAll().execute();
      if (attempts === 1) await append();
    });
  await append();
  assert.deepEqual([attempts, await rowsOf(db, 'SELECT v FROM t ORDER BY id')], [3, '0 1']);
  const fail = (): Promise<void> => Promise.reject(new Error(`attempt ${++attempts}`));
  await assert.rejects(transaction(kysely, fail), /attempt 4/);
  const holdsLock = async (): Promise<boolean> => node.database(name).lock.owner !== undefined;
  assert.equal(await transaction(kysely, holdsLock, { mode: 'immediate' }), true);
});
