/** The search functions on the APIs that the differential test does not cover. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { Heap } from '../../../src/core/sqlite/internals/heap.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { Node } from '../../../src/node/index.ts';
import { createTestDatabase } from '../../../src/node/testing/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const SETUP = `CREATE TABLE t (name, v);
  INSERT INTO t VALUES ('Zoë', vector('[1,0]')), ('Ärger', vector('[1,1]')), ('Far', vector('[-1,0]')), ('42', vector('[1,0]'))`;
const SEARCH = `SELECT group_concat(casefold(unaccent(name)) ORDER BY name COLLATE de) AS names
  FROM t WHERE name REGEXP '^\\pL' AND vector_distance_cos(v, '[1,0]') < 1`;
const NAMES = 'arger,zoe';

test('a test database has the search functions', async t => {
  const db = await createTestDatabase(t);
  await db.exec(SETUP);
  assert.deepEqual(await db.query(SEARCH), [{ names: NAMES }]);
});

test('the search for missing names reads one statement, not the rest of its script', t => {
  const db = new Database(':memory:');
  t.after(() => db.close());
  db.exec('CREATE TABLE t (a)');
  const script = "WITH c(v) AS (SELECT 1) INSERT INTO t VALUES (casefold('Ä') || (SELECT v FROM c));".repeat(200);
  const { mock } = t.mock.method(Heap.prototype, 'text');
  db.exec(script);
  const decodedBytes = mock.calls.reduce((sum, call) => sum + call.arguments[1], 0);
  assert.ok(decodedBytes < 10 * script.length, `${decodedBytes} bytes were decoded`);
  assert.equal(db.prepare("SELECT count(*) FROM t WHERE a = 'ä1'").pluck().get(), 200);
});

test('an in-memory database has the search functions, also inside a user function', t => {
  const db = new Database(':memory:');
  const inner = new Database(':memory:');
  t.after(() => [db, inner].map(open => open.close()));
  inner.exec(SETUP);
  db.function('names', () => inner.prepare(SEARCH).pluck().get());
  assert.equal(db.prepare("SELECT names() < 'ä' COLLATE sv AND names() = casefold(?)").pluck().get(NAMES), 1);
});

test("an application's function wins in statements that are already prepared", t => {
  const db = new Database(':memory:');
  t.after(() => db.close());
  const fold = db.prepare("SELECT casefold('A')").pluck();
  assert.equal(fold.get(), 'a');
  db.function('CASEFOLD', { deterministic: true, varargs: true }, () => 'mine');
  assert.equal(fold.get(), 'mine');
  db.exec('CREATE TABLE t (a); CREATE INDEX i ON t (casefold(a))');
  assert.equal(fold.get(), 'mine');
  const mixed =
    "WITH c (v) AS (SELECT 1) INSERT INTO t VALUES (casefold(unaccent('Ä')) || (SELECT v FROM c)) RETURNING a";
  assert.equal(db.prepare(mixed).pluck().get(), 'mine1');
});

test("a statement inside a user function loads its schema without the caller's functions", t => {
  const [author, outer] = [new Database(':memory:'), new Database(':memory:')];
  author.function('casefold', { deterministic: true, varargs: true }, () => 'mine');
  author.exec('CREATE TABLE t (a); CREATE INDEX i ON t (casefold(a))');
  const inner = new Database(author.serialize());
  t.after(() => [author, outer, inner].map(open => open.close()));
  const count = inner.prepare('SELECT count(*) || 1 FROM t').pluck();
  inner.exec('BEGIN; CREATE TABLE u (a); ROLLBACK');
  outer.function('nested', () => count.get());
  assert.equal(outer.prepare('SELECT casefold(nested())').pluck().get(), '01');
});

test('a historical query has the search functions', async t => {
  const directory = temporaryDirectory(t);
  const node = await Node.start({
    address: `127.0.0.1:${await freePort()}`,
    directory: path.join(directory, 'data'),
    archive: { to: path.join(directory, 'archive') },
    http: { address: '127.0.0.1:0' },
  });
  try {
    const db = await node.connect('app');
    await db.exec(SETUP);
    const [, at] = (await db.token()).split(/[-_]/);
    await db.exec('DELETE FROM t');
    const response = await fetch(`http://${node.httpAddress}/app/past`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ at, sql: SEARCH }),
    });
    assert.match(await response.text(), new RegExp(`"rows":\\[\\["${NAMES}"]]`));
  } finally {
    await node.close();
  }
});
