/**
 * A `Database` has one SQLite connection in the application's thread and one at the leader. Temporary objects, user
 * functions and settings must act as if there were only one. Each script also runs on plain SQLite, in memory.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import Database, { DatabaseSync } from '../../../src/drivers/sync/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { KEYS_OFF } from '../../support/spellings.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };

const SCHEMA = `
  CREATE TABLE parent (id INTEGER PRIMARY KEY, name TEXT);
  CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE);
  CREATE TABLE log (what);
  INSERT INTO parent VALUES (1, 'Ä'), (2, 'b');
  INSERT INTO child VALUES (1)`;
const LOG = 'SELECT * FROM log';

const SCRIPTS: Readonly<Record<string, readonly string[]>> = {
  'a temporary trigger fires inside and outside of transactions': [
    'CREATE TEMP TRIGGER audit AFTER INSERT ON parent BEGIN INSERT INTO log VALUES (new.id); END',
    ...['INSERT INTO parent VALUES (3, 0)', 'BEGIN', 'INSERT INTO parent VALUES (4, 0)', 'COMMIT'],
    ...['INSERT INTO parent VALUES (5, 0); INSERT INTO parent VALUES (6, 0)', 'DROP TRIGGER audit', LOG],
  ],
  'temporary tables are found under every spelling': [
    ...[`CREATE TEMP TABLE 'log' (what)`, 'CREATE TABLE "temp"."a""b" (c)', 'CREATE INDEX i ON "a""b" (c)'],
    ...['INSERT INTO [log] VALUES (1)', 'ALTER TABLE `a"b` RENAME TO d', 'INSERT INTO d VALUES (2)', 'DROP INDEX i'],
    ...[
      'PRAGMA table_info(d)',
      'SELECT * FROM d, log',
      'SELECT * FROM main.log',
      'SELECT name FROM sqlite_temp_master',
    ],
  ],
  'ALTER TABLE updates temporary views': [
    ...['CREATE TEMP VIEW v AS SELECT name FROM parent', 'ALTER TABLE parent RENAME name TO title', 'SELECT * FROM v'],
  ],
  'triggers, views, indexes and VACUUM can use functions': [
    'CREATE TRIGGER audit AFTER INSERT ON child BEGIN INSERT INTO log VALUES (twice(new.parent)); END',
    ...['INSERT INTO child VALUES (1); INSERT INTO child VALUES (2)', 'CREATE INDEX i ON parent (twice(id))'],
    ...['INSERT INTO parent VALUES (3, 0)', 'CREATE VIEW v AS SELECT twice(id) FROM parent', 'SELECT * FROM v'],
    ...['VACUUM', 'PRAGMA integrity_check', LOG],
  ],
  'a view can use a virtual table of the application': ['CREATE VIEW v AS SELECT * FROM pair', 'SELECT * FROM v'],
  'an index uses the function that overrides a built-in one': [
    ...['override', 'CREATE UNIQUE INDEX i ON parent (lower(name))', "INSERT INTO parent VALUES (3, 'Ö')"],
    ...["INSERT INTO parent VALUES (4, 'ö')", "SELECT id FROM parent WHERE lower(name) = 'ö'"],
    ...['BEGIN', 'PRAGMA integrity_check', 'COMMIT'],
  ],
  'virtual tables and the tables of SQLite are found after VACUUM': [
    "CREATE VIRTUAL TABLE note USING fts5(text); INSERT INTO note VALUES ('green tea')",
    'CREATE VIRTUAL TABLE box USING rtree(id, low, high); INSERT INTO box VALUES (1, 2, 3)',
    'CREATE VIRTUAL TABLE word USING fts5vocab(note, row); CREATE INDEX i ON child (parent); ANALYZE',
    'CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE counted; VACUUM',
    ...["SELECT * FROM note('tea')", 'SELECT * FROM box', 'SELECT term FROM word', 'SELECT * FROM sqlite_sequence'],
    "SELECT stat FROM sqlite_stat1 WHERE idx = 'i'",
  ],
  'declared types do not change values': [
    'CREATE TABLE typed (flag BOOLEAN, at DATETIME)',
    "INSERT INTO typed VALUES (2, ''), (-1, 1700000000), (NULL, NULL), (0.5, '2026-01-01'), ('no', 0.5) RETURNING *",
    'SELECT * FROM typed',
  ],
  'a setting made in a transaction persists after it and does not change the counters': [
    ...['BEGIN', 'INSERT INTO log VALUES (1)', 'PRAGMA case_sensitive_like = 1', 'SELECT last_insert_rowid()'],
    ...['ROLLBACK', "INSERT INTO log SELECT id FROM parent WHERE name LIKE 'B'", LOG],
  ],
  'foreign_keys = OFF applies to statements that are prepared later': [
    ...['PRAGMA "foreign_keys" = OFF', 'CREATE TABLE lost (id REFERENCES nowhere)', 'INSERT INTO lost VALUES (1)'],
    ...['BEGIN', 'DELETE FROM parent', 'COMMIT', 'SELECT * FROM child'],
  ],
  'defer_foreign_keys applies only to the next transaction': [
    ...['PRAGMA defer_foreign_keys = ON', 'BEGIN', 'INSERT INTO child VALUES (3)', 'ROLLBACK'],
    ...['PRAGMA defer_foreign_keys = ON', 'INSERT INTO log VALUES (1)', 'BEGIN', 'INSERT INTO child VALUES (3)'],
  ],
  'an INSERT that has run with deferred keys keeps no row that it rejects later': [
    ...['BEGIN', 'PRAGMA defer_foreign_keys = ON', 'INSERT INTO child VALUES (3)', 'ROLLBACK'],
    ...['BEGIN', 'INSERT INTO child VALUES (3)', 'COMMIT', 'SELECT * FROM child'],
  ],
  'query_only rejects writes and allows transactions': [
    ...['PRAGMA query_only = ON', 'BEGIN', LOG, 'INSERT INTO log VALUES (1)', 'COMMIT', 'PRAGMA user_version = 1'],
    ...['CREATE TABLE IF NOT EXISTS log (what); PRAGMA foreign_keys = ON', 'DROP TABLE log', 'PRAGMA query_only = OFF'],
    ...['INSERT INTO log VALUES (2)', LOG],
  ],
  'an error that ends a transaction also ends its schema changes': [
    ...['BEGIN', 'ALTER TABLE log ADD b', 'INSERT OR ROLLBACK INTO parent VALUES (1, 0)', 'prepare SELECT b FROM log'],
  ],
  'exec stores definitions as they were written': [
    ...['CREATE INDEX i ON log (what); CREATE INDEX j ON log (what)', "SELECT sql FROM sqlite_schema WHERE name = 'i'"],
  ],
};

function play(db: Database, script: readonly string[]): unknown[] {
  db.exec(SCHEMA).function('twice', { deterministic: true }, (value: number) => 2 * value);
  db.table('pair', {
    columns: ['value'],
    *rows() {
      yield* [[1], [2]];
    },
  });
  const run = (sql: string): unknown => {
    if (sql === 'override') return void db.function('lower', { deterministic: true }, text => `${text}`.toLowerCase());
    if (sql.startsWith('prepare ')) return db.prepare(sql.slice('prepare '.length)).reader;
    if (sql.includes(';')) return void db.exec(sql);
    const statement = db.prepare(sql);
    return statement.reader ? [...statement.iterate()] : void statement.run();
  };
  return script.map(sql => {
    try {
      return [sql, run(sql), db.inTransaction];
    } catch (error) {
      return [sql, String(error), db.inTransaction];
    }
  });
}

for (const [i, [name, script]] of Object.entries(SCRIPTS).entries()) {
  test(name, () => {
    const expected = play(new Database(':memory:'), script);
    for (const reads of ['local', 'leader'] as const) {
      const db = new Database(`${reads}-${i}.db`, { ...options, reads });
      assert.deepEqual(play(db, script), expected);
      db.close();
    }
  });
}

test('a transaction on the leader does not confuse a table with the temporary table that shadows it', () => {
  const db = new Database('hidden.db', options).exec(SCHEMA).exec('CREATE TEMP TABLE child (a)');
  db.exec('BEGIN CONCURRENT');
  assert.throws(() => db.exec('DELETE FROM child'), /temporary objects or functions that exist only in this thread/);
  db.exec('COMMIT');
  assert.equal(db.prepare('SELECT count(*) FROM main.child').pluck().get(), 1);
});

test('the guard against cascades under PRAGMA foreign_keys=OFF recognizes every spelling of the PRAGMA', () => {
  const db = new Database('spellings.db', options).exec(SCHEMA);
  for (const off of KEYS_OFF) {
    db.exec(`BEGIN; ${off}`);
    assert.throws(() => db.exec('DELETE FROM parent'), /has no effect inside a transaction/, off);
    db.exec('ROLLBACK');
  }
});

test('the guard against cascades under PRAGMA foreign_keys=OFF ignores writes to a full-text table', () => {
  const db = new Database('guard.db', options).exec(SCHEMA).exec('CREATE VIRTUAL TABLE note USING fts5(text)');
  db.exec("BEGIN; PRAGMA foreign_keys = OFF; INSERT INTO note VALUES ('tea')");
  assert.equal(db.prepare('DELETE FROM parent WHERE id = 2').run().changes, 1);
  assert.throws(() => db.exec('DELETE FROM parent'), /has no effect inside a transaction/);
  db.exec('COMMIT');
  assert.deepEqual(db.prepare('SELECT parent, text FROM child, note').raw().all(), [[1, 'tea']]);
});

const DROP = 'ALTER TABLE t DROP expired';
/** Each function removes the column `expired`, after `use` has cached the statements that name it. */
const COLUMN_REMOVALS: Readonly<Record<string, (db: Database, other: Database, use: () => void) => unknown>> = {
  'this connection': (db, _, use) => [use(), db.exec(DROP)],
  'another connection': (_, other, use) => [use(), other.exec(DROP)],
  'the open transaction': (db, _, use) => [db.exec('BEGIN'), use(), db.exec(DROP)],
  ROLLBACK: (db, _, use) => [db.exec(`${DROP}; BEGIN; ALTER TABLE t ADD expired`), use(), db.exec('ROLLBACK')],
  'ROLLBACK TO': (db, _, use) => [
    db.exec(`${DROP}; BEGIN; SAVEPOINT s; ALTER TABLE t ADD expired`),
    use(),
    db.exec('ROLLBACK TO s'),
  ],
};

for (const [i, [remover, remove]] of Object.entries(COLUMN_REMOVALS).entries()) {
  test(`a quoted column of a prepared statement does not become a string when ${remover} removes it`, t => {
    const [db, other] = [new Database(`quoted-${i}.db`, options), new Database(`quoted-${i}.db`, options)];
    t.after(() => [db.close(), other.close()]);
    db.exec('CREATE TABLE t (id, expired); INSERT INTO t VALUES (1, 0), (2, 0)');
    const [select, deletion] = [
      db.prepare('SELECT "expired" FROM t'),
      db.prepare('DELETE FROM t WHERE "expired" <> 0'),
    ];
    const purge = (): unknown => (db.inTransaction ? deletion.run() : db.transaction(() => deletion.run())());
    remove(db, other, () => [select.all(), purge()]);
    assert.throws(() => select.all(), /no such column/);
    assert.throws(purge, /no such column/);
    assert.equal(db.prepare('SELECT count(*) FROM t').pluck().get(), 2);
  });
}

test('the guard against cascades under PRAGMA foreign_keys=OFF covers statements that could not cascade when they last ran', () => {
  const db = new Database('repeated.db', options).exec('CREATE TABLE parent (id INTEGER PRIMARY KEY)');
  const assertGuarded = (sql: string): void => {
    db.exec('BEGIN; PRAGMA foreign_keys = OFF');
    assert.throws(() => db.exec(sql), /has no effect inside a transaction/, sql);
    db.exec('ROLLBACK');
  };
  for (const sql of ['BEGIN', 'DELETE FROM parent', 'DROP TABLE parent', 'COMMIT', SCHEMA]) db.exec(sql);
  assertGuarded('DELETE FROM parent');
  assertGuarded('DROP TABLE parent');
  for (const sql of ['PRAGMA foreign_keys = OFF', 'BEGIN', 'DELETE FROM parent WHERE id', 'ROLLBACK']) db.exec(sql);
  db.exec('PRAGMA foreign_keys = ON');
  assertGuarded('DELETE FROM parent WHERE id');
});

test('the guard against cascades under PRAGMA foreign_keys=OFF covers writes whose rows are read', () => {
  const db = new Database('returning.db', options).exec(SCHEMA).exec('BEGIN; PRAGMA foreign_keys = OFF');
  const deletion = db.prepare('DELETE FROM parent WHERE id = ? RETURNING id');
  for (const read of [() => deletion.all(1), () => deletion.get(1), () => [...deletion.iterate(1)]]) {
    assert.throws(read, /has no effect inside a transaction/);
  }
  assert.deepEqual(deletion.get(2), { id: 2 });
  db.exec('COMMIT');
  assert.deepEqual(db.prepare('SELECT id, parent FROM parent, child').raw().all(), [[1, 1]]);
});

test('a transaction that reads a temporary table keeps its compiled statements', () => {
  const db = new Database('kept.db', options).exec(SCHEMA).exec('CREATE TEMP TABLE scratch (a); BEGIN');
  const [read, write] = [db.prepare('SELECT a FROM scratch'), db.prepare('INSERT INTO log VALUES (1)')];
  for (let i = 0; i < 3; i++) {
    read.all();
    write.run();
  }
  const runs = db.prepare('SELECT run FROM sqlite_stmt WHERE sql = ?').pluck();
  assert.deepEqual([runs.get(read.source), runs.get(write.source)], [3, 3]);
  db.exec('COMMIT');
});

test('expand() follows a schema change that keeps the number of columns', () => {
  for (const db of [new Database(':memory:'), new Database('expanded.db', options)]) {
    db.exec('CREATE TABLE a (id, note); CREATE TABLE b (id); INSERT INTO a VALUES (1, 0); INSERT INTO b VALUES (2)');
    const select = db.prepare('SELECT * FROM a, b').expand();
    assert.deepEqual(select.get(), { a: { id: 1, note: 0 }, b: { id: 2 } });
    db.exec('ALTER TABLE a DROP note; ALTER TABLE b ADD note');
    assert.deepEqual(select.get(), { a: { id: 1 }, b: { id: 2, note: null } });
  }
});

test('a node:sqlite user function can define another function', () => {
  const db = new DatabaseSync('defining.db', options);
  db.exec(SCHEMA);
  db.function('defining', (id: number) => (db.function(`defined${id}`, () => id), id));
  const values = (sql: string): unknown[] => db.prepare(sql).all().flatMap(Object.values);
  assert.deepEqual(values('SELECT defining(id) FROM parent'), [1, 2]);
  assert.deepEqual(values('SELECT defined1(), defined2()'), [1, 2]);
});

test('node:sqlite user functions can run statements, and each write takes effect once', () => {
  const db = new DatabaseSync('nested.db', options);
  db.exec(SCHEMA);
  const value = (sql: string, ...values: unknown[]): unknown => Object.values(db.prepare(sql).get(...values)!)[0];
  db.function('depth', (n: number) => (n === 0 ? 0 : 1 + Number(value('SELECT depth(?) FROM parent', n - 1))));
  db.function('note', () => db.prepare('INSERT INTO log VALUES (zeroblob(5000))').run().changes);
  for (const [begin, end] of [
    ['', ''],
    ['BEGIN', 'COMMIT'],
  ] as const) {
    db.exec(`DELETE FROM log; ${begin}`);
    assert.equal(value('SELECT depth(?) FROM parent', 3), 3);
    assert.equal(value('SELECT sum(note()) FROM parent'), 2);
    db.exec(end);
    assert.equal(value('SELECT count(*) FROM log'), 2);
  }
  assert.equal(value('PRAGMA integrity_check'), 'ok');
});

const CALLERS: Readonly<Record<string, readonly [setup: string, query: string]>> = {
  'a query': ['', 'SELECT act(id) FROM parent'],
  'a PRAGMA': ['CREATE INDEX i ON parent (act(id))', 'PRAGMA integrity_check'],
};
/** What the function runs for the first row and for the second one. */
const NESTED: Readonly<Record<string, readonly [string, string]>> = {
  'writes to several tables': ['INSERT INTO log VALUES (zeroblob(9000))', 'INSERT INTO child VALUES (2)'],
  'reads its writes': ['INSERT INTO log VALUES (zeroblob(9000))', 'INSERT INTO log SELECT length(what) FROM log'],
  'writes after a write without effect': ['UPDATE child SET parent = parent', 'INSERT INTO log VALUES (1)'],
  'runs transactions': ['BEGIN; INSERT INTO log VALUES (1); COMMIT', 'BEGIN; INSERT INTO child VALUES (2); COMMIT'],
  'writes and then fails': ['INSERT INTO log VALUES (1)', 'INSERT INTO child VALUES (9)'],
};

for (const [caller, [setup, query]] of Object.entries(CALLERS)) {
  for (const [name, statements] of Object.entries(NESTED)) {
    test(`a user function behaves as in SQLite when ${caller} calls it outside a transaction and it ${name}`, () => {
      const outcomeOn = (db: DatabaseSync): unknown[] => {
        let isActive = false;
        db.function('act', { deterministic: true }, (id: number) => {
          if (isActive) db.exec(statements[id - 1]!);
          return id;
        });
        db.exec(`${SCHEMA}; ${setup}`);
        const ask = (sql: string): unknown => {
          try {
            return db.prepare(sql).all();
          } catch (error) {
            return String(error);
          }
        };
        isActive = true;
        const answer = ask(query);
        isActive = false;
        return [answer, db.isTransaction, ...[LOG, 'SELECT * FROM child', 'PRAGMA integrity_check'].map(ask)];
      };
      const db = new DatabaseSync(`${caller} ${name}.db`, options);
      assert.deepEqual(outcomeOn(db), outcomeOn(new DatabaseSync(':memory:')));
      db.close();
    });
  }
}

test('a transaction at the leader ends when a repeated savepoint name is released after ROLLBACK TO', () => {
  new Database('savepoints.db', options).close();
  const db = new Database('savepoints.db', { ...options, readonly: true });
  assert.equal(db.exec('SAVEPOINT a; SAVEPOINT b; SAVEPOINT a; ROLLBACK TO b').inTransaction, true);
  assert.equal(db.exec('RELEASE a').inTransaction, false);
});

test('an iterator survives an error that ends its transaction, and rerunning its statement releases its table', () => {
  const db = new DatabaseSync('iterator.db', options);
  db.exec(`${SCHEMA}; BEGIN`);
  const select = db.prepare('SELECT id FROM parent', { returnArrays: true });
  const rows = select.iterate();
  rows.next();
  assert.throws(() => db.exec('INSERT OR ROLLBACK INTO parent VALUES (1, 0)'), /UNIQUE/);
  db.exec('INSERT INTO parent VALUES (3, 0)');
  assert.deepEqual([...rows], [[2]]);
  db.exec('BEGIN');
  select.iterate().next();
  assert.equal(select.all().length, 3);
  db.exec('DROP TABLE parent; COMMIT');
});

test('a user function called by an iterator can use savepoints, and ending the transaction ends the iterator', () => {
  const db = new DatabaseSync('reentrant.db', options);
  let sql = 'SAVEPOINT s; INSERT INTO log VALUES (1); RELEASE s';
  db.function('act', (id: number) => (db.exec(sql), id));
  db.exec(`${SCHEMA}; BEGIN`);
  const select = db.prepare('SELECT act(id) FROM parent', { returnArrays: true });
  assert.deepEqual([...select.iterate()], [[1], [2]]);
  sql = 'COMMIT';
  const rows = select.iterate();
  assert.deepEqual(rows.next().value, [1]);
  assert.throws(() => rows.next(), /a user-defined function ended the transaction during iteration/);
  db.exec('INSERT INTO log VALUES (2)');
  assert.equal(db.prepare(LOG).all().length, 3);
});

test("after a user function ends the calling query's transaction, its later statements run on the leader", () => {
  const db = new DatabaseSync('restart.db', options);
  const other = new DatabaseSync('restart.db', options);
  let script = '';
  db.function('act', (id: number) => (id === 1 && db.exec(script), id));
  db.exec(SCHEMA);
  const select = db.prepare('SELECT act(id) FROM parent', { returnArrays: true });
  const write = 'INSERT INTO log VALUES (1)';
  const state = (): unknown[] => [db.isTransaction, db.prepare(LOG).all().length, other.prepare(LOG).all().length];
  for (const [begin, rest, ...expected] of [
    ['BEGIN', `COMMIT; ${write}`, false, 2, 2],
    ['BEGIN', `ROLLBACK; ${write}`, false, 1, 1],
    ['BEGIN', `COMMIT; CREATE TABLE other (v); ${LOG}`, false, 1, 1],
    ['BEGIN', `COMMIT; BEGIN; ${write}`, true, 2, 1],
    ['SAVEPOINT s', `RELEASE s; SAVEPOINT s; ${write}`, true, 2, 1],
  ] as const) {
    db.exec(`DELETE FROM log; ${begin}; ${write}`);
    script = rest;
    assert.deepEqual(select.all(), [[1], [2]], rest);
    assert.deepEqual(state(), expected, rest);
    if (db.isTransaction) db.exec('COMMIT');
  }
  for (const next of ['SELECT act(2)', 'CREATE TEMP TABLE t (v)']) {
    db.exec(`DELETE FROM log; BEGIN; ${write}`);
    script = `COMMIT; ${next}`;
    assert.throws(() => select.all(), /a function has ended the transaction, so this statement cannot run/);
    assert.deepEqual(state(), [false, 1, 1]);
  }
});

test('a transaction that a user function has committed is never reported as rolled back', () => {
  const db = new DatabaseSync('outdated.db', options);
  db.function('act', (id: number) => (id === 1 && db.exec('COMMIT; UPDATE t SET v = randomblob(3000)'), id));
  // The leader fills the table, so its pages are not in this thread's cache.
  db.exec(`${SCHEMA}; CREATE TABLE t (v); INSERT INTO t VALUES (zeroblob(3000)), (zeroblob(3000))`);
  db.exec('BEGIN; INSERT INTO log VALUES (1)');
  assert.throws(
    () => db.prepare('SELECT act(rowid) FROM t').all(),
    (error: Error & { committed?: unknown }) => /the data has changed/.test(error.message) && error.committed !== false,
  );
  assert.equal(db.prepare(LOG).all().length, 1);
});

test("a user function's committed writes persist even if a later transaction that it leaves open is rolled back", () => {
  const db = new DatabaseSync('left-open.db', options);
  let sql = 'BEGIN; INSERT INTO log VALUES (1); COMMIT; BEGIN; INSERT INTO log VALUES (2)';
  db.function('act', () => (db.exec(sql), 0));
  db.exec(SCHEMA);
  assert.throws(() => db.prepare('SELECT act()').get(), /only the open transaction was rolled back/);
  sql = 'BEGIN; INSERT INTO log VALUES (3)';
  db.prepare('SELECT act()').get();
  db.exec('COMMIT');
  const other = new DatabaseSync('left-open.db', options);
  assert.deepEqual(other.prepare(LOG, { returnArrays: true }).all(), [[1], [3]]);
});

test('expandedSQL works after the schema has changed', () => {
  const db = new DatabaseSync('expanded.db', options);
  db.exec(SCHEMA);
  const insert = db.prepare('INSERT INTO parent VALUES (:id, ?)');
  insert.run({ id: 3n }, "it's");
  db.exec('DROP TABLE parent');
  assert.equal(insert.expandedSQL, "INSERT INTO parent VALUES (3, 'it''s')");
});

test('run() returns a rowid outside the safe integer range as a bigint', () => {
  const db = new DatabaseSync('rowid.db', options);
  db.exec(SCHEMA);
  const id = 2n ** 60n + 1n;
  assert.deepEqual(db.prepare('INSERT INTO parent VALUES (?, 0)').run(id), { changes: 1, lastInsertRowid: id });
});
