/** Which transactions share a log entry (design rules, "Separate entries"). A follower shows what each entry holds. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { SEPARATE_ENTRY_ROWS } from '../../../src/core/engine/index.ts';
import { EXTENSION_ID, feature } from '../../../src/protocol/wire/index.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';

const NAME = 'x';
const SCHEMA = `CREATE TABLE note (n); CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO parent VALUES (1);
  CREATE TABLE t (id INTEGER PRIMARY KEY, n); CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE);
  WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT ${SEPARATE_ENTRY_ROWS}) INSERT INTO t SELECT i, 0 FROM c;
  INSERT INTO child SELECT 1 FROM t`;
/** The number of other clients' rows, and a summary of everything else. */
const STATE = `SELECT (SELECT count(*) FROM note),
  concat_ws(' ', count(*), sum(n IS NOT 0), (SELECT count(*) FROM child), (SELECT count(*) FROM sqlite_schema)) FROM t`;
const NOTE = 'INSERT INTO note VALUES (1)';
const LARGE = 'UPDATE t SET n = n + 1';
const SMALL = `${LARGE} WHERE id > 1`;
const SEPARATE = ['2 notes', 'change', '2 notes'];

function connectWith(world: EngineWorld, features: number): EngineClient {
  const client = world.client();
  client.send({ kind: 'client', id: EXTENSION_ID, features }, requests.open(NAME));
  assert.equal(client.answers.splice(0).length, 2);
  return client;
}

/** Describes each entry of the log from `first` on. */
async function entriesOf(t: TestContext, world: EngineWorld, first: number): Promise<string[]> {
  const follower = await EngineWorld.following();
  t.after(() => follower.close());
  for (const data of world.log.slice(0, first)) follower.apply(data);
  const reader = connectWith(follower, feature.localReads);
  return world.log.slice(first).map(data => {
    const before = follower.query(reader, STATE)[0]!;
    follower.apply(data);
    assert.deepEqual(follower.query(reader, 'PRAGMA integrity_check'), [['ok']]);
    const after = follower.query(reader, STATE)[0]!;
    const notes = Number(after[0]) - Number(before[0]);
    return [notes > 0 && `${notes} notes`, after[1] !== before[1] && 'change'].filter(Boolean).join(', ');
  });
}

interface Play {
  /** Runs before the other clients write. */
  readonly earlier?: readonly string[];
  readonly features?: number;
}

/** Runs `sql` between the writes of other clients, while the log is busy. All entries must share one append. */
async function play(t: TestContext, sql: string, { earlier = [], features = 0 }: Play = {}): Promise<string[]> {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const others = world.connectMany(NAME, 4);
  const client = connectWith(world, features);
  for (const step of [SCHEMA, ...earlier]) assert.equal(world.exec(client, step).kind, 'result');
  const first = world.log.length;
  others[0]!.exec(`BEGIN; ${NOTE}; COMMIT`);
  others[1]!.exec(NOTE);
  if (/RETURNING|as a query/.test(sql)) client.query(sql);
  else client.exec(sql);
  others[2]!.exec(NOTE);
  others[3]!.exec(`BEGIN; ${NOTE}; COMMIT`);
  world.turn();
  world.commit();
  for (const other of others) assert.equal(other.take().kind, 'result');
  assert.equal(client.take().kind === 'failure', sql.includes('OR FAIL'));
  return entriesOf(t, world, first);
}

const PATHS: Record<string, (t: TestContext, sql: string, features?: number) => Promise<string[]>> = {
  'a write group': (t, sql, features = 0) => play(t, sql, { features }),
  'a query': (t, sql, features = 0) => play(t, `${sql} /* as a query */`, { features }),
  RETURNING: (t, sql, features = 0) => play(t, `${sql} RETURNING 1`, { features }),
  'a connection with settings': (t, sql, features = 0) =>
    play(t, sql, { earlier: ['PRAGMA recursive_triggers = ON'], features }),
  'a transaction': (t, sql, features = 0) => play(t, `BEGIN; ${sql}; END`, { features }),
  'a savepoint': (t, sql, features = 0) => play(t, `SAVEPOINT s; ${sql}; RELEASE s`, { features }),
  'a replay in a write group': (t, sql, features = 0) =>
    play(t, 'COMMIT', { earlier: ['BEGIN CONCURRENT', sql], features }),
  'a replay under the lock': (t, sql, features = 0) =>
    play(t, 'COMMIT', { earlier: ['PRAGMA recursive_triggers = ON', 'BEGIN CONCURRENT', sql], features }),
};

for (const [path, run] of Object.entries(PATHS)) {
  test(`${path}: a write of many rows gets a separate entry`, async t => {
    for (const sql of [LARGE, 'DELETE FROM t', 'DELETE FROM parent'])
      assert.deepEqual(await run(t, sql), SEPARATE, sql);
  });

  test(`${path}: a small write shares its entry, unless the client asks otherwise`, async t => {
    assert.deepEqual(await run(t, SMALL), ['4 notes, change']);
    assert.deepEqual(await run(t, SMALL, feature.separateEntries), SEPARATE);
  });
}

for (const [what, sql] of [
  ['a schema change', 'CREATE INDEX t_n ON t (n)'],
  ['a schema change in a transaction', 'BEGIN; CREATE TABLE u (x); COMMIT'],
  ['a transaction of many small statements', `BEGIN; ${`${LARGE} WHERE id = 1;`.repeat(SEPARATE_ENTRY_ROWS)} COMMIT`],
  ['a failed statement that keeps many rows', 'INSERT OR FAIL INTO t SELECT id + 100, 1 FROM t UNION ALL SELECT 1, 1'],
] as const) {
  test(`${what} gets a separate entry`, async t => assert.deepEqual(await play(t, sql), SEPARATE));
}

test('DROP in an optimistic transaction takes the lock before other clients write, and gets a separate entry', async t => {
  const earlier = ['CREATE TABLE u (x)', 'BEGIN CONCURRENT', 'DROP TABLE u'];
  assert.deepEqual(await play(t, 'COMMIT', { earlier }), ['change', '4 notes']);
});

test('a write that was large last time gets a separate entry', async t => {
  assert.deepEqual(await play(t, LARGE, { earlier: [LARGE, 'UPDATE t SET n = 0'] }), SEPARATE);
});

test('an optimistic transaction that is large only in its replay gets a separate entry', async t => {
  const trigger = `CREATE TRIGGER touch AFTER INSERT ON parent WHEN EXISTS (SELECT 1 FROM note) BEGIN ${LARGE}; END`;
  const earlier = [trigger, 'BEGIN CONCURRENT', 'INSERT INTO parent VALUES (2)'];
  assert.deepEqual(await play(t, 'COMMIT', { earlier }), SEPARATE);
});

for (const sql of [LARGE, `BEGIN; ${LARGE}; COMMIT`]) {
  test(`the next lock holder does not join the entry of a write on a runner: ${sql}`, async t => {
    const world = await EngineWorld.withWriters();
    t.after(() => world.close());
    const [client, other] = [world.connect(NAME), world.connect(NAME)];
    client.exec(SCHEMA);
    await world.until(() => client.answers.pop() !== undefined);
    const first = world.log.length;
    client.exec(sql);
    Object.assign(world.engine.options, { maxFastWriteMs: 10 });
    other.exec(NOTE);
    assert.equal(world.database(NAME).lock.waiting, 1);
    await world.until(() => other.answers.length > 0);
    assert.deepEqual(await entriesOf(t, world, first), ['change', '1 notes']);
  });
}

test('the next lock holder does not wait for the commit of a separate entry', async t => {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const [client, holder] = [world.connect(NAME), world.connect(NAME)];
  world.exec(client, SCHEMA);
  client.exec(LARGE);
  for (const sql of ['BEGIN IMMEDIATE', NOTE]) {
    holder.exec(sql);
    assert.equal(holder.take().kind, 'result');
  }
});
