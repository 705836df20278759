/**
 * `PRAGMA foreign_keys=OFF` and the rebuild of a table, as migrations do it: inside a transaction the PRAGMA has no effect,
 * and DROP TABLE deletes the rows of child tables.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EXTENSION_ID, feature } from '../../../src/protocol/wire/index.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

const REBUILD = [
  'CREATE TABLE new_parent (id INTEGER PRIMARY KEY, name TEXT, age)',
  'INSERT INTO new_parent (id, name) SELECT id, name FROM parent',
  'DROP TABLE parent',
  'ALTER TABLE new_parent RENAME TO parent',
];
const [OFF, ON] = ['PRAGMA foreign_keys=OFF', 'PRAGMA foreign_keys=ON'];
const REFUSED = /PRAGMA foreign_keys=OFF has no effect inside a transaction. Run the pragma before BEGIN/;

/** Connects as a dqlite-node client. */
function connect(world: EngineWorld): EngineClient {
  const client = world.client();
  client.send(requests.client(EXTENSION_ID, feature.storedValues));
  client.take();
  client.send(requests.open('x'));
  client.take();
  return client;
}

/** A parent with two rows, and a child of the first for each action. */
async function family(actions: readonly string[]): Promise<{ world: EngineWorld; client: EngineClient }> {
  const world = await EngineWorld.create();
  const client = connect(world);
  const children = actions.map((action, i) => `CREATE TABLE child${i} (parent REFERENCES parent ${action});`);
  world.exec(client, `CREATE TABLE parent (id INTEGER PRIMARY KEY, name TEXT); ${children.join('')}`);
  world.exec(client, "INSERT INTO parent VALUES (1, 'a'), (2, 'b')");
  for (const i of actions.keys()) world.exec(client, `INSERT INTO child${i} VALUES (1)`);
  return { world, client };
}

const failure = (world: EngineWorld, client: EngineClient, sql: string): string => {
  const answer = world.exec(client, sql);
  return answer.kind === 'failure' ? answer.message : answer.kind;
};

test('PRAGMA foreign_keys=OFF before BEGIN takes effect and preserves all child rows', async () => {
  const { world, client } = await family(['ON DELETE CASCADE', 'ON DELETE SET NULL', '']);
  for (const sql of [OFF, 'BEGIN', ...REBUILD, 'COMMIT', ON]) assert.equal(failure(world, client, sql), 'result', sql);
  assert.equal(failure(world, client, [OFF, 'BEGIN', ...REBUILD, 'COMMIT', ON].join(';')), 'result');
  for (const i of [0, 1, 2]) assert.deepEqual(world.query(world.connect('x'), `SELECT parent FROM child${i}`), [[1]]);
  world.close();
});

test('a statement that last ran with foreign keys off is rejected like a new one', async () => {
  const { world, client } = await family(['ON DELETE CASCADE']);
  const deletion = 'DELETE FROM parent WHERE id = 1';
  for (const sql of [OFF, 'BEGIN', deletion, 'ROLLBACK', ON, 'BEGIN', OFF]) {
    assert.equal(failure(world, client, sql), 'result', sql);
  }
  assert.match(failure(world, client, deletion), REFUSED);
  world.close();
});

for (const action of ['ON DELETE CASCADE', 'ON DELETE SET NULL', 'ON DELETE SET DEFAULT']) {
  test(`after PRAGMA foreign_keys=OFF inside a transaction, a statement that would change child rows is rejected: ${action}`, async () => {
    const { world, client } = await family([action]);
    for (const sql of ['BEGIN', OFF, ...REBUILD.slice(0, 2)]) assert.equal(failure(world, client, sql), 'result', sql);
    assert.match(failure(world, client, REBUILD[2]!), REFUSED);
    assert.match(failure(world, client, 'DELETE FROM parent WHERE id = 1'), REFUSED);
    // Statements that change no child row still succeed.
    assert.equal(failure(world, client, 'DELETE FROM parent WHERE id = 2'), 'result');
    const kept = world.exec(client, 'UPDATE child0 SET parent = 1 WHERE parent = 1');
    assert.equal(kept.kind === 'result' && kept.changes, 1);
    // A client that re-enables foreign keys expects their actions to run.
    assert.equal(failure(world, client, ON), 'result');
    if (action.endsWith('CASCADE')) assert.equal(failure(world, client, 'DELETE FROM parent'), 'result');
    world.exec(client, 'ROLLBACK');
    assert.match(failure(world, client, ['BEGIN', OFF, ...REBUILD, 'COMMIT'].join(';')), REFUSED);
    world.exec(client, 'ROLLBACK');
    assert.deepEqual(world.query(world.connect('x'), 'SELECT parent FROM child0'), [[1]]);
    world.close();
  });
}

test('the foreign key guard allows triggers that change other tables, and rebuilds of tables without child rows', async () => {
  const { world, client } = await family(['ON DELETE CASCADE']);
  world.exec(client, 'DELETE FROM child0; CREATE TABLE log (id)');
  world.exec(client, 'CREATE TRIGGER logged AFTER DELETE ON parent BEGIN INSERT INTO log VALUES (old.id); END');
  for (const sql of ['BEGIN', OFF, 'DELETE FROM log', ...REBUILD, 'COMMIT']) {
    assert.equal(failure(world, client, sql), 'result', sql);
  }
  world.close();
});

test('the foreign key guard allows changes to virtual tables that have shadow tables', async () => {
  const { world, client } = await family(['ON DELETE CASCADE']);
  world.exec(
    client,
    'CREATE VIRTUAL TABLE box USING rtree (id, low, high); CREATE VIRTUAL TABLE note USING fts5 (text)',
  );
  for (const sql of ['INSERT INTO box VALUES (1, 2, 3)', "INSERT INTO note VALUES ('a b')", 'DELETE FROM box']) {
    const next = connect(world);
    for (const each of ['BEGIN', OFF, sql, 'COMMIT']) assert.equal(failure(world, next, each), 'result', each);
  }
  world.close();
});

test("plain dqlite protocol clients get SQLite's default foreign key behavior", async () => {
  const { world } = await family(['ON DELETE CASCADE']);
  const plain = world.connect('x');
  for (const sql of ['BEGIN', OFF, ...REBUILD, 'COMMIT']) assert.equal(failure(world, plain, sql), 'result', sql);
  assert.deepEqual(world.query(world.connect('x'), 'SELECT * FROM child0'), []);
  world.close();
});

test("protects a child table that is named like another module's shadow table", async () => {
  for (const child of ['words_segments', 'words_stat', 'words_node', 'words_parent', 'boxes_data']) {
    const { world, client } = await family([]);
    const setup = `CREATE VIRTUAL TABLE words USING fts5 (v); CREATE VIRTUAL TABLE boxes USING rtree (id, a, b);
      CREATE TABLE ${child} (parent REFERENCES parent ON DELETE CASCADE); INSERT INTO ${child} VALUES (1)`;
    for (const sql of [setup, 'BEGIN', OFF]) assert.equal(failure(world, client, sql), 'result', sql);
    assert.match(failure(world, client, 'DROP TABLE parent'), REFUSED, child);
    world.close();
  }
});
