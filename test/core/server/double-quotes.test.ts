/**
 * A double-quoted name that is not a column is an error for clients that opt in, and a string for all others. Both kinds of
 * client send the same SQL to the same SQLite connections.
 */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { EXTENSION_ID, feature } from '../../../src/protocol/wire/index.ts';
import { fails, requests, type Connection } from '../../support/client/connection.ts';
import { TestNode } from '../../support/cluster/node.ts';

let server: TestNode;
before(async () => {
  server = await TestNode.start();
});
after(() => server.close());

let names = 0;

/** Two clients of one database: one with strict names, one without. */
async function fresh(sql: string, node = server): Promise<{ strict: Connection; usual: Connection }> {
  const name = `quotes ${names++}`;
  const usual = await node.connect(name);
  await usual.exec(sql);
  const strict = await node.raw();
  await strict.call(requests.client(EXTENSION_ID, feature.strictNames));
  await strict.open(name);
  return { strict, usual };
}

const NO_COLUMN = /^no such column: "expired_at" - should this be a string literal in single-quotes\?$/;

test('the double-quoted string setting applies per client, even for the same cached SQL', async () => {
  const { strict, usual } = await fresh(
    'CREATE TABLE drift (id INTEGER PRIMARY KEY); INSERT INTO drift VALUES (1), (2)',
  );
  const select = 'SELECT count(*) FROM "drift" WHERE "expired_at" > ?';
  const remove = 'DELETE FROM "drift" WHERE "expired_at" < ?';
  // Repeat, because statements are cached.
  for (let round = 0; round < 3; round++) {
    assert.equal(await usual.value(select, 5), 2);
    await fails(strict.query(select, 5), 1, NO_COLUMN);
    // A string is never less than a number.
    assert.equal((await usual.exec(remove, 5)).changes, 0);
    await fails(strict.exec(remove, 5), 1, NO_COLUMN);
    assert.equal(await strict.value('SELECT count("id") FROM "drift"'), 2);
  }
  const { statement } = await usual.prepare(select);
  assert.deepEqual((await usual.queryPrepared(statement, 5)).rows.length, 1);
  await fails(strict.prepare(select), 1, NO_COLUMN);
  // On a dedicated connection, in a script, and in DDL.
  await strict.exec('BEGIN');
  await fails(strict.exec(remove, 5), 1, NO_COLUMN);
  await fails(strict.exec('UPDATE "drift" SET "id" = "id"; DELETE FROM drift WHERE "expired_at" < 5'), 1, NO_COLUMN);
  await fails(strict.exec('CREATE TABLE t (a CHECK (a <> "expired_at"))'), 1, /no such column/);
  await strict.exec('ROLLBACK');
  assert.equal(await usual.value('SELECT count(*) FROM drift'), 2);
  // Once the column exists, both clients resolve the name to it.
  await strict.exec('ALTER TABLE "drift" ADD COLUMN "expired_at"');
  await strict.exec('UPDATE "drift" SET "expired_at" = "id"');
  for (const client of [strict, usual]) assert.equal(await client.value(select, 1), 1);
  // Drop the column again.
  await usual.exec('ALTER TABLE drift DROP COLUMN expired_at');
  await fails(strict.exec(remove, 5), 1, NO_COLUMN);
  assert.equal(await usual.value(select, 1), 2);
});

test('a double-quoted column name does not become a string if the column is dropped while the write waits for the lock', async () => {
  const { strict, usual } = await fresh(
    'CREATE TABLE drift (id INTEGER PRIMARY KEY, expired_at, v); INSERT INTO drift VALUES (1, 1, 0), (2, 2, 0)',
  );
  const remove = 'DELETE FROM "drift" WHERE "expired_at" > ?';
  for (const transaction of [false, true]) {
    for (const sql of [remove, `${remove} RETURNING id`, 'UPDATE "drift" SET v = 1 WHERE "expired_at" > ?']) {
      if (transaction) await strict.exec('BEGIN');
      await usual.exec('BEGIN; ALTER TABLE drift DROP COLUMN expired_at');
      const waiting = fails(sql.includes('RETURNING') ? strict.query(sql, 5) : strict.exec(sql, 5), 1, NO_COLUMN);
      await server.queued(`quotes ${names - 1}`, 1);
      await usual.exec('COMMIT');
      await waiting;
      if (transaction) await strict.exec('ROLLBACK');
      assert.deepEqual(
        await usual.query('SELECT * FROM drift'),
        [
          [1, 0],
          [2, 0],
        ],
        sql,
      );
      // The lock has been released, and the current schema is used.
      await strict.exec('ALTER TABLE "drift" ADD COLUMN "expired_at"');
      assert.equal((await strict.exec(remove, 5)).changes, 0);
    }
  }
});

test('a double-quoted column name does not become a string if a concurrent write has just dropped the column', async () => {
  const { strict, usual } = await fresh('CREATE TABLE drift (id); INSERT INTO drift VALUES (1)');
  for (let round = 0; round < 10; round++) {
    await usual.exec('ALTER TABLE drift ADD COLUMN expired_at');
    const dropped = usual.exec('ALTER TABLE drift DROP COLUMN expired_at');
    await strict.query('DELETE FROM "drift" WHERE "expired_at" > ? RETURNING id', 5).catch(() => {});
    await dropped;
    assert.equal(await usual.value('SELECT count(*) FROM drift'), 1);
  }
});

test('a double-quoted column name does not become a string if its table resolves to another attached database', async () => {
  const { strict } = await fresh('CREATE TABLE t (a)');
  await strict.exec(`ATTACH '' AS a; ATTACH '' AS b; CREATE TABLE a.drift (id, expired_at); CREATE TABLE b.drift (id)`);
  await strict.exec('INSERT INTO b.drift VALUES (1)');
  const remove = 'DELETE FROM "drift" WHERE "expired_at" > ?';
  await strict.exec(remove, 5);
  await strict.exec('DETACH a');
  await fails(strict.exec(remove, 5), 1, NO_COLUMN);
  assert.equal(await strict.value('SELECT count(*) FROM b.drift'), 1);
});

test('existing schema objects that use double-quoted strings keep working', async () => {
  const { strict, usual } = await fresh(
    `CREATE TABLE t (a CHECK (a <> "bad"), b AS (a || "-"), c DEFAULT "none"); CREATE TABLE log (x);
     CREATE INDEX i ON t (a) WHERE a <> "few"; CREATE VIEW v AS SELECT a, "view" AS w FROM t;
     CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO log VALUES ("added"); END`,
  );
  await strict.exec('INSERT INTO "t" ("a") VALUES (1)');
  await fails(strict.exec('INSERT INTO "t" ("a") VALUES (?)', 'bad'), 275, /^CHECK/);
  assert.deepEqual(await strict.query('SELECT "a", "b", "c", x FROM "t", "log"'), [[1, '1-', 'none', 'added']]);
  assert.deepEqual(await strict.query('SELECT "w" FROM "v"'), [['view']]);
  await fails(strict.query('SELECT "w" FROM "v" WHERE "expired_at" > 5'), 1, /^no such column/);
  await fails(strict.exec('INSERT INTO "t" ("a") SELECT "expired_at" FROM "t"'), 1, /^no such column/);
  await strict.exec('VACUUM');
  await strict.exec('ALTER TABLE "t" RENAME COLUMN "c" TO "d"');
  assert.deepEqual(await usual.query('SELECT d, w FROM t, v'), [['none', 'view']]);
  assert.equal(await strict.value('PRAGMA integrity_check'), 'ok');
});

test('strict quoting handles quotes inside identifiers, strings and comments', async () => {
  const { strict } = await fresh('CREATE TABLE t ("a""b", "c`d", [e"f]); CREATE VIEW v AS SELECT "one" AS one FROM t');
  await strict.exec(`INSERT INTO t VALUES ('"x"', 2, 3) -- "nothing"`);
  const sql = `SELECT "a""b", "c\`d", [e"f], \`e"f\`, '"y"' /* "z" */ FROM "t", "v"`;
  assert.deepEqual(await strict.query(sql), [['"x"', 2, 3, 3, '"y"']]);
  await fails(strict.query('SELECT "a""c" FROM "t", "v"'), 1, /^no such column/);
});

test('a node can reject double-quoted strings by default for clients that state no preference', async () => {
  const node = await TestNode.start({ doubleQuotedStrings: false });
  const { strict, usual } = await fresh('CREATE TABLE drift (id)', node);
  for (const client of [strict, usual]) await fails(client.query('SELECT "expired_at" FROM drift'), 1, NO_COLUMN);
  const loose = await node.raw();
  await loose.call(requests.client(EXTENSION_ID, 0));
  await loose.open('another');
  assert.equal(await loose.value('SELECT "text"'), 'text');
  await node.close();
});
