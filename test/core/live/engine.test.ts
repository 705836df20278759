/**
 * Live queries in the engine. Their results are compared with fresh queries under random writes and schema changes.
 * `SEED=7 npm run system -- live/engine` repeats a comparison.
 */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { decodeRows } from '../../../src/client/live/live-queries.ts';
import {
  notLeader,
  type LiveSubscriber,
  type LiveSubscription,
  type SqlError,
} from '../../../src/core/engine/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import { ParameterTuple, valueType } from '../../../src/protocol/wire/index.ts';
import { copySnapshot, EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';
import { FIRST_SEED } from '../../support/seeds.ts';

const FORMAT = { asArrays: true, integers: 'number', dates: false, blobs: 'bytes', booleans: false } as const;
const MIB = 1024 * 1024;

const numbers = (count: number): string =>
  `WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < ${count - 1})`;

class Watcher implements LiveSubscriber {
  readonly user = 'member';
  readonly sql: string;
  readonly subscription: LiveSubscription;
  digest = '';
  rows: unknown[] | undefined = undefined;
  results = 0;
  error: SqlError | undefined = undefined;
  /** Whether it asks for the next result as soon as it has one. */
  isEager = true;

  constructor(world: EngineWorld, sql: string, ...values: readonly number[]) {
    const parameters = ParameterTuple.of(values.map(value => ({ type: valueType.integer, value: BigInt(value) })));
    const text = { sql: encodeUtf8(sql), strictNames: false };
    this.sql = sql;
    this.subscription = world.engine.liveQueries.subscribe(world.database('app'), text, parameters, this);
    this.subscription.next();
  }

  changed(rows: Uint8Array, digest: string): void {
    const decoded = decodeRows(rows, FORMAT);
    assert.notEqual(digest, this.digest);
    this.rows = decoded;
    this.digest = digest;
    this.results++;
    if (this.isEager) this.subscription.next();
  }

  failed(error: SqlError): void {
    this.error = error;
  }
}

async function start(
  t: TestContext,
  setup: string,
  starting = EngineWorld.create(),
): Promise<[EngineWorld, EngineClient]> {
  const world = await starting;
  t.after(() => world.close());
  const client = world.connect('app');
  await world.until(() => true);
  assert.equal(world.exec(client, setup).kind, 'result');
  return [world, client];
}

const SCHEMA = `
  CREATE TABLE item (id INTEGER PRIMARY KEY, list INTEGER, name TEXT, body TEXT); CREATE INDEX item_list ON item (list);
  CREATE TABLE tag (item INTEGER REFERENCES item ON DELETE CASCADE, tag TEXT, PRIMARY KEY (item, tag)) WITHOUT ROWID;
  CREATE VIRTUAL TABLE words USING fts5 (text); CREATE VIRTUAL TABLE box USING rtree (id, low, high);
  CREATE VIEW recent AS SELECT id FROM item WHERE id > 590;
  ${numbers(600)} INSERT INTO item SELECT i, i / 20, 'name ' || i, printf('%.*c', i % 50 * 120 + 1, 'x') FROM n`;

const QUERIES = [
  ...[0, 7, 15, 29, 31].map(list => `SELECT id, name FROM item WHERE list = ${list} ORDER BY id`),
  ...[3, 49, 299, 610].map(id => `SELECT * FROM item WHERE id = ${id}`),
  'SELECT count(*), max(id), sum(length(body)) FROM item',
  'SELECT id, name FROM item ORDER BY id DESC LIMIT 3',
  'SELECT list, count(*) FROM item JOIN tag ON tag.item = item.id GROUP BY list ORDER BY list',
  "SELECT rowid, round(rank, 6) FROM words WHERE words MATCH 'w1 OR w2' ORDER BY rowid",
  'SELECT id FROM box WHERE low <= 300 AND high >= 250 ORDER BY id',
  'SELECT * FROM recent ORDER BY 1',
  'SELECT name FROM sqlite_schema ORDER BY name',
];

function randomWrite(random: SeededRandom, step: number): string {
  const below = (limit: number): number => Math.floor(random.float() * limit);
  const id = random.chance(0.4) ? random.pick([3, 49, 299, 610]) : below(650);
  if (random.chance(0.1)) {
    return random.pick([
      `ALTER TABLE item ADD COLUMN c${step} DEFAULT ${step}`,
      `BEGIN; DROP VIEW recent; CREATE VIEW recent AS SELECT name FROM item WHERE id < ${below(9)}; COMMIT`,
      'DROP INDEX IF EXISTS item_list',
      'CREATE INDEX IF NOT EXISTS item_list ON item (list)',
      `CREATE TABLE t${step} (a)`,
      "INSERT INTO words (words) VALUES ('optimize')",
      'DELETE FROM tag',
      'VACUUM',
      'ANALYZE',
    ]);
  }
  return random.pick([
    `UPDATE item SET name = 'n${step}' WHERE id = ${id}`,
    `UPDATE item SET list = ${below(33)} WHERE id = ${id}`,
    // Only an overflow page changes.
    `UPDATE item SET body = substr(body, 1, length(body) - 1) || '${step % 10}' WHERE id = ${id}`,
    `REPLACE INTO item (id, list, name, body) VALUES (${id}, ${below(33)}, 'r', printf('%.*c', ${below(9000)}, 'y'))`,
    `DELETE FROM item WHERE id BETWEEN ${id} AND ${id + below(8)}`,
    `REPLACE INTO tag SELECT id, 't${below(3)}' FROM item WHERE id BETWEEN ${id} AND ${id + 30}`,
    `REPLACE INTO words (rowid, text) VALUES (${below(20)}, 'w${below(5)} w${below(5)}')`,
    `${numbers(30)} REPLACE INTO box SELECT ${id} + i, ${below(500)}, 500 FROM n`,
  ]);
}

const WORLDS = {
  'without threads': () => EngineWorld.create(),
  'on the main thread': () => EngineWorld.withRunners({ maxFastMs: 10 }),
  'on runners': () => EngineWorld.withRunners(),
};

for (const [where, create] of Object.entries(WORLDS)) {
  test(`live results equal fresh results under random writes and schema changes, ${where}`, async t => {
    const seed = FIRST_SEED;
    const random = new SeededRandom(seed);
    const [world, client] = await start(t, SCHEMA, create());
    const watchers = QUERIES.map(sql => new Watcher(world, sql));
    for (let step = 0; step < 120; step++) {
      const write = randomWrite(random, step);
      client.exec(write);
      // The next write often commits while queries are due or running.
      while (client.answers.length === 0) {
        world.clock.turn();
        world.commit();
      }
      assert.equal(client.take().kind, 'result', write);
      if (random.chance(0.4)) continue;
      world.settle();
      for (const { sql, rows, error } of watchers) {
        assert.deepEqual(error ?? rows, world.query(client, sql), `SEED=${seed}, step ${step}: ${sql}\nafter ${write}`);
      }
    }
    for (const { subscription } of watchers) subscription.close();
    assert.equal(world.engine.liveQueries.bytes, 0);
  });
}

test('a commit reruns only the live queries that read its pages', async t => {
  const [world, client] = await start(
    t,
    `CREATE TABLE item (id INTEGER PRIMARY KEY, list INTEGER, name TEXT, done INTEGER); CREATE INDEX i ON item (list);
    ${numbers(100_000)} INSERT INTO item SELECT i, i / 50, 'a thing to do, number ' || i, 0 FROM n`,
  );
  const sql = 'SELECT id, name, done FROM item WHERE list = ?';
  const watchers = Array.from({ length: 1000 }, (_, i) => new Watcher(world, sql, 2 * i));
  world.settle();
  const random = new SeededRandom(1);
  const commits = 300;
  for (let i = 0; i < commits; i++) {
    const list = Math.floor(random.float() * 2000);
    if (i % 3 === 0) world.exec(client, "INSERT INTO item VALUES (NULL, ?, 'one more', 0)", list);
    else world.exec(client, 'UPDATE item SET done = 1 - done WHERE id = ?', list * 50 + (i % 50));
  }
  const runs = world.engine.liveQueries.completedRuns - watchers.length;
  t.diagnostic(`${runs} runs, compared with ${commits * watchers.length} if every change to the table counted`);
  assert.ok(runs < (commits * watchers.length) / 30, `${runs} runs`);
  for (const [i, { rows }] of watchers.entries()) assert.deepEqual(rows, world.query(client, sql, 2 * i));
});

test('identical live queries share one execution, and none runs without a waiting subscriber', async t => {
  const [world, client] = await start(t, 'CREATE TABLE t (a); CREATE TABLE other (a)');
  const { liveQueries } = world.engine;
  const watchers = Array.from({ length: 100 }, () => new Watcher(world, 'SELECT count(*) FROM t'));
  world.settle();
  world.exec(client, 'INSERT INTO other VALUES (zeroblob(100000))');
  assert.equal(liveQueries.completedRuns, 1);
  for (const watcher of watchers) watcher.isEager = false;
  for (let i = 0; i < 5; i++) world.exec(client, 'INSERT INTO t VALUES (1)');
  assert.deepEqual([liveQueries.completedRuns, watchers[0]!.rows], [2, [[1]]]);
  for (const { subscription } of watchers) subscription.next();
  world.settle();
  assert.deepEqual([liveQueries.completedRuns, watchers[99]!.rows, watchers[99]!.results], [3, [[5]], 3]);
});

test("a commit during a live query's execution on a runner is not missed, and a new subscriber gets no stale result", async t => {
  const [world, client] = await start(t, 'CREATE TABLE t (a)', EngineWorld.withRunners());
  client.exec('INSERT INTO t VALUES (1)');
  world.turn();
  const first = new Watcher(world, 'SELECT count(*) FROM t');
  world.clock.turn();
  assert.equal(first.results, 0);
  world.commit();
  const second = new Watcher(world, first.sql);
  world.settle();
  assert.deepEqual([first.rows, first.results, second.rows, second.results], [[[1]], 2, [[1]], 1]);
});

test('a live query does not deliver uncommitted rows', async t => {
  const [world, client] = await start(t, 'CREATE TABLE t (a)');
  client.exec('INSERT INTO t VALUES (1)');
  world.turn();
  const watcher = new Watcher(world, 'SELECT a FROM t');
  world.turn();
  world.loseLeadership();
  world.turn();
  assert.deepEqual([watcher.rows, watcher.results], [[], 1]);
});

test('a live query updates only after a snapshot is completely installed', async t => {
  const [leader, client] = await start(t, 'CREATE TABLE t (a)');
  const follower = await EngineWorld.following();
  t.after(() => follower.close());
  follower.follow(leader);
  const watcher = new Watcher(follower, 'SELECT a FROM t');
  follower.turn();
  leader.exec(client, 'INSERT INTO t VALUES (1)');
  const installer = follower.engine.beginInstall();
  copySnapshot(leader, installer);
  follower.turn();
  assert.deepEqual(watcher.rows, []);
  follower.engine.snapshotInstalled(installer);
  follower.engine.restored(10);
  follower.turn();
  assert.deepEqual(watcher.rows, [[1]]);
});

for (const [where, create] of Object.entries(WORLDS).slice(1)) {
  test(`a live query is rejected if its rows can change without a commit, ${where}`, async t => {
    const setup = `CREATE TABLE t (a); CREATE TABLE empty (a); INSERT INTO t VALUES ('now');
      CREATE VIEW dice AS SELECT random(); CREATE VIEW today AS SELECT current_date`;
    const [world] = await start(t, setup, create());
    const errorOf = (sql: string): string => {
      try {
        const watcher = new Watcher(world, sql);
        world.settle();
        watcher.subscription.close();
        return watcher.error?.message ?? 'accepted';
      } catch (error) {
        return (error as SqlError).message;
      }
    };
    const cases: readonly (readonly [string, RegExp])[] = [
      ['SELECT * FROM dice', /cannot use random/],
      ['SELECT * FROM today', /current time/],
      ['SELECT date(a) FROM t', /current time/],
      ["SELECT * FROM empty WHERE a > DateTime ( 'now', '-1 day')", /current time/],
      ['SELECT unixepoch() FROM empty', /current time/],
      ["SELECT strftime('%Y %m') FROM empty", /current time/],
      ["SELECT 'now', ' current_date ', date('2020-01-01'), strftime('%Y', a) FROM empty", /^accepted/],
      ['WITH x AS (SELECT 1) DELETE FROM t RETURNING a', /cannot write/],
      ['SELECT last_insert_rowid()', /connection state/],
      ['SELECT * FROM pragma_page_count', /PRAGMA/],
      ['SELECT * FROM pragma_quick_check', /integrity check|PRAGMA/],
      ['SELECT 1; DELETE FROM t', /tail/],
      ['SELECT * FROM nothing_here', /no such table/],
      [`${numbers(100)} SELECT zeroblob(100000) FROM n`, /exceeds 8388608 bytes/],
    ];
    for (const [sql, message] of cases) assert.match(errorOf(sql), message, sql);
    assert.equal(world.engine.liveQueries.bytes, 0);
  });
}

for (const [where, create] of Object.entries(WORLDS).slice(1)) {
  test(`the live queries of different databases take turns, ${where}`, async t => {
    const [world] = await start(t, 'CREATE TABLE t (a)', create());
    world.exec(world.connect('quiet'), 'CREATE TABLE t (a)');
    const busy = Array.from({ length: 50 }, (_, i) => new Watcher(world, 'SELECT count(*) + ? FROM t', i));
    let servedEarlier: number | undefined;
    const subscriber: LiveSubscriber = {
      user: 'member',
      digest: '',
      changed: () => void (servedEarlier = busy.filter(({ results }) => results > 0).length),
      failed: assert.ifError,
    };
    const text = { sql: encodeUtf8('SELECT a FROM t'), strictNames: false };
    world.engine.liveQueries.subscribe(world.database('quiet'), text, ParameterTuple.of([]), subscriber).next();
    await world.until(() => servedEarlier !== undefined);
    assert.equal(servedEarlier, 1);
  });
}

test('live queries stay correct while the memory for results and subscriptions is limited', async t => {
  const [world, client] = await start(t, 'CREATE TABLE t (a); INSERT INTO t VALUES (0)');
  const { liveQueries } = world.engine;
  const large = Array.from({ length: 80 }, (_, i) => new Watcher(world, 'SELECT a + ?, zeroblob(500000) FROM t', i));
  world.settle();
  world.exec(client, 'UPDATE t SET a = 100');
  large.push(new Watcher(world, large[0]!.sql, 79));
  world.settle();
  assert.ok(liveQueries.bytes < 17 * MIB, `${liveQueries.bytes} bytes`);
  for (const [i, { rows }] of large.entries()) assert.equal((rows![0] as number[])[0], 100 + Math.min(i, 79));
  const sql = `SELECT ? /* ${'x'.repeat(60_000)} */`;
  assert.throws(
    () => Array.from({ length: 1000 }, (_, i) => new Watcher(world, sql, i)),
    /would exceed 33554432 bytes/,
  );
});

test('a live query keeps a deleted database open after its last session has ended', async t => {
  const [world, client] = await start(t, 'CREATE TABLE t (v)');
  const watcher = new Watcher(world, 'SELECT v FROM t');
  watcher.isEager = false;
  await world.until(() => watcher.results === 1);
  world.exec(client, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
  for (const session of world.database('app').sessions) session.terminate(notLeader());
  watcher.subscription.next();
  await world.until(() => watcher.error !== undefined);
  assert.match(watcher.error!.message, /no such table/);
  assert.equal(world.engine.databases.has('app'), false);
});

test('an error ends only the subscriptions that wait for a result', async t => {
  const [world, client] = await start(t, 'CREATE TABLE t (v)');
  const [eager, slow] = [new Watcher(world, 'SELECT v FROM t'), new Watcher(world, 'SELECT v FROM t')];
  slow.isEager = false;
  await world.until(() => slow.results === 1);
  world.exec(client, 'DROP TABLE t');
  await world.until(() => eager.error !== undefined);
  world.exec(client, 'CREATE TABLE t AS SELECT 1 AS v');
  slow.subscription.next();
  await world.until(() => slow.results === 2 || slow.error !== undefined);
  assert.deepEqual([slow.error, slow.rows], [undefined, [[1]]]);
  slow.subscription.close();
  assert.equal(world.engine.liveQueries.bytes, 0);
});
