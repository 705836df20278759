/** What a migration may contain: transactions of its own, PRAGMAs, VACUUM, table rebuilds, strings in double quotes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from '../../../src/client/index.ts';
import { journal, log, logOf, workspace } from '../../support/client/migrations.ts';
import { KEYS_OFF } from '../../support/spellings.ts';

const { database, directory } = workspace();
const [ONE, TWO] = [log(1), log(2)];

test('a file with its own transactions is still applied atomically', async () => {
  for (const sql of [
    `BEGIN; ${ONE} ${TWO} COMMIT;`,
    `PRAGMA foreign_keys=OFF; begin immediate transaction; ${ONE} END; BEGIN; ${TWO} COMMIT TRANSACTION; PRAGMA foreign_key_check;`,
    `COMMIT; BEGIN; ${ONE} COMMIT; ${TWO} BEGIN TRANSACTION;`,
    `${ONE} SAVEPOINT s; ${log(9)} ROLLBACK TO s; RELEASE s; ${TWO}`,
    `CREATE TABLE t (a); CREATE TRIGGER g AFTER INSERT ON t BEGIN ${ONE}\n--> statement-breakpoint\n${TWO} END\n--> statement-breakpoint\nINSERT INTO t VALUES ('; COMMIT;');`,
  ]) {
    const db = await database();
    const failing = db.migrate(directory({ '1.sql': `${sql} INSERT INTO absent VALUES (1)` }));
    await assert.rejects(failing, { message: /^the migration 1.sql failed: no such table: absent/, committed: false });
    assert.deepEqual(await logOf(db), [], sql);
    assert.deepEqual(await db.migrate(directory({ '1.sql': sql })), ['1.sql']);
    assert.deepEqual(await logOf(db), [1, 2], sql);
  }
});

test('rejects a truncated file or one with unbalanced transactions', async () => {
  const db = await database();
  for (const [sql, message] of [
    [`${TWO} /* open`, /2.sql ends inside a comment/],
    [`CREATE TRIGGER g AFTER INSERT ON log BEGIN ${TWO}`, /2.sql ends inside/],
    [`${TWO} COMMIT;`, /2.sql contains an unmatched COMMIT/],
    [`BEGIN; ${TWO}`, /2.sql contains an unmatched BEGIN/],
    [`BEGIN; BEGIN; ${TWO} COMMIT; COMMIT;`, /2.sql contains an unmatched BEGIN/],
    [`BEGIN; ${TWO} ROLLBACK;`, /2.sql contains a ROLLBACK/],
  ] as const) {
    await assert.rejects(db.migrate(directory({ '1.sql': ONE, '2.sql': sql })), { message, committed: false });
  }
  const withNul = db.migrate(directory({ '1.sql': ONE, '2.sql': `${TWO} -- \0` }));
  await assert.rejects(withNul, { code: 'USAGE', message: /2.sql is not UTF-8 text: line 1 has a NUL character/ });
  assert.deepEqual(await logOf(db), []);
});

test('migration statements that return rows run to completion', async () => {
  const db = await database();
  const check = `WITH q AS (SELECT n FROM log) SELECT CASE WHEN n > 1 THEN json('too large') END FROM q -- why\n;`;
  const sql = `INSERT INTO log VALUES (1) RETURNING n; ${check} VALUES (1); EXPLAIN ${TWO} PRAGMA table_info(log); PRAGMA quick_check; PRAGMA user_version; PRAGMA optimize`;
  await assert.rejects(db.migrate(directory({ '1.sql': sql, '2.sql': TWO + check })), /2.sql failed: malformed JSON/);
  assert.deepEqual(await logOf(db), [1]);
});

test('runs VACUUM after the commit and skips file-level PRAGMAs', async () => {
  const db = await database('CREATE TABLE big AS SELECT zeroblob(100000)');
  const warnings: string[] = [];
  const sql = `PRAGMA journal_mode = WAL; PRAGMA user_version = 7; DROP TABLE big; VACUUM; ${ONE}`;
  await db.migrate(directory({ '1.sql': sql, '2.sql': '-- empty' }), { warning: text => warnings.push(text) });
  assert.deepEqual(warnings, [
    'the migration 1.sql sets PRAGMA journal_mode, which does not apply to a replicated database',
  ]);
  const state = await db.query('SELECT * FROM pragma_freelist_count, pragma_user_version, log');
  assert.deepEqual(state, [{ freelist_count: 0, user_version: 7, n: 1 }]);
});

test('a migration may use double-quoted strings, with a warning, if its original tool allows them', async () => {
  const sql = `${ONE} INSERT INTO log VALUES (length("ab"));`;
  const db = await database();
  for (const files of [{ '1.sql': sql }, { ...journal({ a: 1 }), 'a.sql': sql }]) {
    await assert.rejects(db.migrate(directory(files)), {
      message: /no such column: "ab"/,
      hint: /--double-quoted-strings/,
    });
  }
  const warnings: string[] = [];
  await db.migrate(directory({ 'migration_lock.toml': '', '1/migration.sql': sql }), {
    warning: text => warnings.push(text),
  });
  assert.deepEqual(await logOf(db), [1, 2]);
  assert.match(warnings.join(), /^the migration 1 uses the double-quoted name "ab", which is not a column/);
  await assert.rejects(db.query('SELECT "ab"'), /no such column/);
});

test('rejects a misspelled option before it applies anything', async () => {
  const db = await database();
  await assert.rejects(db.migrate(directory({ '1.sql': ONE }), { dryrun: true } as object), {
    message: /unknown option "dryrun"/,
  });
  assert.deepEqual(await logOf(db), []);
});

const prismaFiles = (...files: string[]): Record<string, string> => ({
  'migration_lock.toml': '',
  ...Object.fromEntries(files.map((sql, i) => [`${i + 1}/migration.sql`, sql])),
});

test('a missing column is never replaced by its name', async () => {
  const created = `CREATE TABLE user (name, age); INSERT INTO user VALUES ('Ada', 36);`;
  const renamed = 'ALTER TABLE user RENAME COLUMN "name" TO "title";';
  const copy = (column: string): string => `CREATE TABLE copy (a); INSERT INTO copy SELECT "${column}" FROM user;`;
  for (const files of [
    [`${copy('nme')} DROP TABLE user;`],
    [
      `ALTER TABLE user RENAME TO old; CREATE TABLE user (name); INSERT INTO user SELECT "nme" FROM old; DROP TABLE old;`,
    ],
    [`ALTER TABLE user ADD title; UPDATE user SET title = "nme"; ALTER TABLE user DROP name;`],
    [renamed, copy('name'), 'DROP TABLE user;'],
    [renamed, 'UPDATE user SET age = length("harmless"), title = trim("NAME");'],
  ]) {
    const db = await database();
    await assert.rejects(
      db.migrate(directory(prismaFiles(created, ...files))),
      { message: /no such column/, hint: /^that column does not exist/ },
      files.join(),
    );
    assert.deepEqual(await db.query('SELECT * FROM user', [], { rows: 'array' }), [['Ada', 36]]);
  }
});

test('dropping an index or a missing table does not rule out double-quoted strings', async () => {
  const db = await database();
  const sql = `DROP TABLE IF EXISTS tag; DROP INDEX IF EXISTS i; CREATE TABLE tag (name); INSERT INTO tag VALUES ("new");`;
  await db.migrate(directory(prismaFiles(sql)), { warning: () => {} });
  assert.deepEqual(await db.query('SELECT name FROM tag'), [{ name: 'new' }]);
});

test('changes() after a table copy counts its rows, and the counter is kept', async () => {
  const first = `CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a); INSERT INTO t (a) VALUES (1), (2), (3), (4);
    DELETE FROM t WHERE id = 4; CREATE TABLE seen (n);`;
  const record = 'INSERT INTO seen VALUES (changes());';
  const swap = 'DROP TABLE t; ALTER TABLE copy RENAME TO t;';
  for (const [rest, seen] of [
    [`${record} ${swap}`, [3]],
    [`${swap} ${record}`, [3]],
    [`${record} ${record} ${swap}`, [3, 1]],
    [`INSERT INTO seen VALUES (0), (0); ${record} ${swap}`, [0, 0, 2]],
  ] as const) {
    const db = await database();
    const second = `CREATE TABLE copy (id INTEGER PRIMARY KEY AUTOINCREMENT, a); INSERT INTO copy SELECT * FROM t; ${rest}
      INSERT INTO t (a) VALUES ('new');`;
    await db.migrate(directory({ '1.sql': first, '2.sql': second }));
    assert.deepEqual((await db.query('SELECT n FROM seen', [], { rows: 'array' })).flat(), seen, rest);
    assert.deepEqual(await db.query("SELECT id FROM t WHERE a = 'new'"), [{ id: 5 }], rest);
  }
});

const FAMILY = `CREATE TABLE user (id INTEGER PRIMARY KEY); CREATE TABLE post (user REFERENCES user ON DELETE CASCADE);
  INSERT INTO user VALUES (1), (2); INSERT INTO post VALUES (1), (2)`;
const rebuild = (where = ''): string => `CREATE TABLE new_user (id INTEGER PRIMARY KEY, name);
  INSERT INTO new_user (id) SELECT id FROM user ${where}; DROP /* the old one */ TABLE user; ALTER TABLE new_user RENAME TO user`;
const postsOf = async (db: Client): Promise<unknown[]> =>
  (await db.query('SELECT user FROM post')).map(({ user }) => user);

test('a rebuild with PRAGMA foreign_keys=OFF keeps child rows, and is rolled back if it orphans any', async () => {
  const db = await database(FAMILY);
  await assert.rejects(db.migrate(directory({ '1.sql': `PRAGMA foreign_keys=OFF; ${rebuild('WHERE id = 1')}` })), {
    message: 'the migration 1.sql failed: rows have lost the rows that they refer to',
  });
  assert.deepEqual(await db.query('SELECT count(*) AS n FROM user'), [{ n: 2 }]);
  await db.migrate(
    directory({ '1.sql': `pragma main.foreign_keys('off'); BEGIN; ${rebuild()}; COMMIT; PRAGMA foreign_keys=ON` }),
  );
  assert.deepEqual(await postsOf(db), [1, 2]);
  await assert.rejects(db.exec('INSERT INTO post VALUES (9)'), { sqliteName: 'SQLITE_CONSTRAINT_FOREIGNKEY' });
});

test('every spelling of PRAGMA foreign_keys=OFF protects the child rows of a rebuild', async () => {
  for (const off of KEYS_OFF) {
    const db = await database(FAMILY);
    // In a transaction the PRAGMA has no effect, so the server rejects the cascade.
    await assert.rejects(
      db.transaction(async tx => {
        await tx.exec(off);
        await tx.exec(rebuild());
      }),
      /has no effect inside a transaction/,
      off,
    );
    await db.migrate(directory({ '1.sql': `${off}; ${rebuild()}` }));
    assert.deepEqual(await postsOf(db), [1, 2], off);
  }
});

test('pre-existing orphan rows do not fail a migration', async () => {
  const db = await database(FAMILY);
  await using connection = await db.reserve();
  await connection.exec('PRAGMA foreign_keys=OFF; INSERT INTO post VALUES (9)');
  assert.deepEqual(
    await db.migrate(directory({ '1.sql': `PRAGMA foreign_keys=OFF; ${rebuild()}; PRAGMA foreign_key_check` })),
    ['1.sql'],
  );
});

test('a plain SQL migration runs with foreign keys enabled, but its DROP TABLE may not cascade', async () => {
  const db = await database(FAMILY);
  await assert.rejects(db.migrate(directory({ '1.sql': `-- PRAGMA foreign_keys=OFF\n${rebuild()}` })), {
    message: 'the migration 1.sql failed: DROP TABLE would delete or change rows in tables that reference this one',
    hint: /PRAGMA foreign_keys=OFF to the file/,
  });
  await db.migrate(directory({ '1.sql': 'CREATE TABLE spare (a); DROP TABLE spare; DELETE FROM user WHERE id = 2' }));
  assert.deepEqual(await postsOf(db), [1]);
});

test('migrations from tools that disable foreign keys keep child rows without a PRAGMA', async () => {
  for (const sql of [
    rebuild(),
    'DELETE FROM user; INSERT INTO user VALUES (1), (2)',
    'REPLACE INTO user VALUES (1)',
    'UPDATE user SET id = 3 WHERE id = 1; INSERT INTO user VALUES (1)',
  ]) {
    for (const name of ['1_a.up.sql', '1_a/up.sql']) {
      const db = await database(FAMILY);
      await db.migrate(directory({ [name]: sql }), { warning: assert.fail });
      assert.deepEqual(await postsOf(db), [1, 2], `${name}: ${sql}`);
    }
  }
});

test('a migration whose DELETE would leave orphan rows either cascades with a warning or is rejected', async () => {
  const sql = 'DELETE FROM user WHERE id = 2';
  const db = await database(FAMILY);
  await assert.rejects(db.migrate(directory({ '1_a/up.sql': sql })), /rows have lost the rows/);
  await assert.rejects(db.migrate(directory({ '1_a.up.sql': rebuild('WHERE id = 1') })), /DROP TABLE would delete/);
  assert.deepEqual(await postsOf(db), [1, 2]);
  const warnings: string[] = [];
  await db.migrate(directory({ '1_a.up.sql': sql }), { warning: text => warnings.push(text) });
  assert.deepEqual(await postsOf(db), [1]);
  assert.match(warnings.join(), /ran with foreign keys on/);
});

test('ON UPDATE actions do not run for tools that leave foreign keys off', async () => {
  const tables = `CREATE TABLE user (id INTEGER PRIMARY KEY); CREATE TABLE post (user REFERENCES user ON UPDATE CASCADE);
    INSERT INTO user VALUES (2), (3); INSERT INTO post VALUES (3);`;
  const renumber = 'UPDATE user SET id = id - 1; UPDATE post SET user = user - 1';
  for (const files of [{ '1_a.up.sql': tables, '2_b.up.sql': renumber }, { '1_a.up.sql': tables + renumber }]) {
    const db = await database();
    await db.migrate(directory(files), { warning: assert.fail });
    assert.deepEqual(await db.query('SELECT user FROM post'), [{ user: 2 }]);
  }
});

test('a trigger or ON CONFLICT REPLACE does not cascade for tools that leave foreign keys off', async () => {
  const rest = `CREATE TABLE post (user REFERENCES user ON DELETE CASCADE);
    INSERT INTO user VALUES (1); INSERT INTO post VALUES (1);`;
  const again = 'INSERT INTO user VALUES (1)';
  for (const user of [
    'CREATE TABLE user (id INTEGER PRIMARY KEY ON CONFLICT REPLACE);',
    `CREATE TABLE user (id INTEGER PRIMARY KEY);
     CREATE TRIGGER renew BEFORE INSERT ON user BEGIN DELETE FROM user WHERE id = new.id; END;`,
  ]) {
    for (const files of [{ '1_a.up.sql': user + rest, '2_b.up.sql': again }, { '1_a.up.sql': user + rest + again }]) {
      const db = await database();
      await db.migrate(directory(files), { warning: assert.fail });
      assert.deepEqual(await db.query('SELECT user FROM post'), [{ user: 1 }]);
    }
  }
});

test('PRAGMA ignore_check_constraints does not disable the check for orphans', async () => {
  const db = await database(FAMILY);
  const sql = 'PRAGMA foreign_keys=OFF; PRAGMA ignore_check_constraints=ON; DELETE FROM user';
  await assert.rejects(db.migrate(directory({ '1.sql': sql })), /rows have lost the rows/);
});

const ROLES = `CREATE TABLE role (id INTEGER PRIMARY KEY, name, level, at DEFAULT (random()));
  CREATE TABLE member (role TEXT REFERENCES "ROLE" ON DELETE CASCADE);
  INSERT INTO role (name, level) VALUES ('guest', 0), ('unused', 0); INSERT INTO member VALUES (1)`;
const reseed = (values: string): string => `DELETE FROM role; INSERT INTO role (name, level) VALUES ${values};`;
const rolesOf = async (db: Client): Promise<unknown[]> =>
  (await db.query('SELECT name FROM member LEFT JOIN role ON id = role')).map(({ name }) => name);

test("a migration never silently attaches child rows to a new row that reuses their parent's key", async () => {
  const [cascaded, kept] = [/foreign keys on, .* new rows of role$/, /foreign keys off and reused keys of role/];
  for (const [sql, roles, warning] of [
    [reseed("('admin', 9)"), [], cascaded],
    [`ALTER TABLE member ADD x; CREATE TABLE t (a); DROP TABLE t; ${reseed("('admin', 9)")}`, [], cascaded],
    ["ALTER TABLE role DROP level; DELETE FROM role; REPLACE INTO role (name) SELECT 'admin'", [], cascaded],
    [reseed("('guest', 0), ('admin', 9)"), ['guest'], /^$/],
    [`PRAGMA foreign_keys=OFF; ${reseed("('admin', 9)")}`, ['admin'], /^$/],
    ["DELETE FROM role; INSERT INTO role (id, name) VALUES (1, 'visitor')", ['visitor'], kept],
    ["DELETE FROM role WHERE id = 1; UPDATE role SET id = 1 WHERE name = 'unused'", ['unused'], kept],
    [`${reseed("('admin', 9), ('guest', 0)")} UPDATE member SET role = 2`, ['guest'], kept],
    [
      `CREATE TABLE next (id INTEGER PRIMARY KEY, name); INSERT INTO next SELECT id, name FROM role;
       DROP TABLE role; ALTER TABLE next RENAME TO role`,
      ['guest'],
      /^$/,
    ],
  ] as const) {
    for (const files of [{ '1_a.up.sql': sql }, { '1_a.sql': `-- migrate:up\n${sql}` }]) {
      const db = await database(ROLES);
      const warnings: string[] = [];
      await db.migrate(directory(files), { warning: text => warnings.push(text) });
      assert.deepEqual(await rolesOf(db), roles, sql);
      assert.match(warnings.join(), warning, sql);
      assert.deepEqual(await db.query("SELECT name FROM sqlite_master WHERE name LIKE 'dqlite_reused%'"), []);
      await db.close();
    }
  }
});

test('a migration that reuses a parent ID is rejected if the new row may be an edited copy, or if its tool never cascades', async () => {
  const db = await database(ROLES);
  for (const files of [{ '1_a.up.sql': reseed("('admin', 0)") }, { '1_a/up.sql': reseed("('admin', 9)") }]) {
    const message = /failed: new rows of role would get the ids and the children of deleted rows/;
    await assert.rejects(db.migrate(directory(files)), { message, hint: /foreign_keys=ON/, committed: false });
  }
  assert.deepEqual(await rolesOf(db), ['guest']);
});

const rebuildRoles = (definition: string, fill: string): string =>
  `CREATE TABLE next ${definition}; INSERT INTO next ${fill}; DROP TABLE role; ALTER TABLE next RENAME TO "Role";`;
const ROLE = '(id INTEGER PRIMARY KEY, name, level)';

test('a migration that reuses an ID in a parent table that it also rebuilds is rejected', async () => {
  const db = await database(ROLES);
  for (const sql of [
    rebuildRoles(ROLE, 'SELECT id, name, level FROM role') + reseed("('admin', 9)"),
    rebuildRoles(ROLE, '(name, level) SELECT name, level FROM role ORDER BY name DESC'),
    rebuildRoles('(id INTEGER PRIMARY KEY, name)', "(name) VALUES ('admin')"),
    `DROP TABLE role; CREATE TABLE IF NOT EXISTS role ${ROLE}; INSERT INTO role (name) VALUES ('admin')`,
    `PRAGMA legacy_alter_table = ON; ALTER TABLE role RENAME TO old; CREATE TABLE role ${ROLE};
     INSERT INTO role (name) VALUES ('admin'); DROP TABLE old; PRAGMA legacy_alter_table = OFF`,
  ]) {
    const message = /failed: new rows of role would get the ids and the children of deleted rows/;
    const migrating = db.migrate(directory({ '1_a.up.sql': sql }));
    await assert.rejects(migrating, { message, hint: /^copy the ids/, committed: false }, sql);
  }
  assert.deepEqual(await rolesOf(db), ['guest']);
});

test("a rebuild that keeps the IDs keeps the child rows, and warns only if all of the parent's values changed", async () => {
  const converted = '(id, name, level) SELECT id, upper(name), level FROM role';
  for (const [sql, role, isWarned] of [
    [rebuildRoles(ROLE, converted), 'GUEST', false],
    [rebuildRoles('(id INT PRIMARY KEY, name, level TEXT)', converted), 'GUEST', false],
    [rebuildRoles(`${ROLE} WITHOUT ROWID`, converted), 'GUEST', false],
    [rebuildRoles(ROLE, '(name, level) SELECT name, level FROM role'), 'guest', false],
    [rebuildRoles(ROLE, "(name, level) VALUES ('guest', 0), ('admin', 9)"), 'guest', false],
    [
      `${rebuildRoles('(id INTEGER PRIMARY KEY, title)', 'SELECT id, name FROM role')} ALTER TABLE role ADD x`,
      0,
      false,
    ],
    [rebuildRoles('(code INTEGER PRIMARY KEY, name)', 'SELECT id, name FROM role'), 0, false],
    [`${rebuildRoles(ROLE, converted)} ALTER TABLE role DROP level; DROP TABLE member; DROP TABLE role`, 0, false],
    [rebuildRoles(ROLE, "VALUES (1, 'admin', 9)"), 'admin', true],
    [rebuildRoles('(id INTEGER PRIMARY KEY, title)', "(title) VALUES ('admin')"), 0, true],
    [`${rebuildRoles(ROLE, '(name) SELECT name FROM role ORDER BY 1 DESC')} UPDATE member SET role = 2`, 'guest', true],
  ] as const) {
    const db = await database(ROLES);
    const warnings: string[] = [];
    await db.migrate(directory({ '1_a.up.sql': sql }), { warning: text => warnings.push(text) });
    if (role !== 0) assert.deepEqual(await rolesOf(db), [role], sql);
    assert.match(warnings.join(), isWarned ? /reused keys of role/ : /^$/, sql);
    assert.deepEqual(await db.query("SELECT name FROM sqlite_master WHERE name LIKE 'dqlite_reused%'"), []);
    await db.close();
  }
});
