/** The state of a synchronous connection, and its results, when the leader is lost or the database is locked. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/client.ts';
import { toCallError } from '../../src/drivers/sync/thread/failures.ts';
import { DriverSession } from '../../src/drivers/sync/thread/session.ts';
import { ClusterWorld } from './cluster-world.ts';

const TIMEOUT_MS = 5000;
const INSERT = "INSERT INTO t (v) VALUES ('x')";

interface Scene {
  readonly world: ClusterWorld;
  readonly other: Client;
  /** Starts all members, resets the table to one row with the id 7, and runs these statements in a new session. */
  open(...setup: string[]): Promise<DriverSession>;
  count(): Promise<number>;
}

async function play(work: (scene: Scene) => Promise<void>): Promise<void> {
  const options = { seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
  const world = new ClusterWorld({ ...options, fileLatencyMs: () => 0.1, latencyMs: () => 1 }, () => {});
  const connect = (more = {}): Client =>
    Client.create({ servers: world.servers, database: 'app.db', ...more }, world.clientHost);
  const other = connect();
  const restart = async (): Promise<void> => {
    for (const member of world.members) if (!member.isRunning) await member.start();
    await world.sleep(1000);
  };
  const open: Scene['open'] = async (...setup) => {
    await restart();
    await other.exec("DELETE FROM t; INSERT INTO t VALUES (7, 'first')");
    const client = connect({ acquireTimeoutMs: TIMEOUT_MS, lockTimeoutMs: TIMEOUT_MS, maxConnections: 2 });
    const session = new DriverSession(client, world.clientHost, TIMEOUT_MS, false);
    for (const sql of ['SELECT 1', ...setup]) await session.run(sql, []);
    return session;
  };
  const count = async (): Promise<number> => {
    await restart();
    return (await other.query('SELECT * FROM t')).length;
  };
  const live = async (): Promise<void> => {
    await world.found();
    await other.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v); CREATE INDEX i ON t (v)');
    await work({ world, other, open, count });
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

/** Returns the result of a call, or its error code for the application. Kills the leader, or all members, meanwhile. */
async function interrupt(world: ClusterWorld, call: Promise<object>, delayMs: number, all = false): Promise<unknown> {
  const victims = all ? world.members : [world.leader()!];
  const killed = world.sleep(delayMs).then(() => victims.forEach(member => member.end('kill')));
  const outcome = await call.catch((error: unknown) => toCallError(error, undefined).code);
  await killed;
  return outcome;
}

const INSERTED = { changes: 1, latestChanges: 1, lastInsertRowid: 8n };

test('run() returns the change counters of a write with RETURNING, no matter when the leader is killed', () =>
  play(async ({ world, open, count }) => {
    for (let delayMs = 0.5; delayMs < 9; delayMs++) {
      const session = await open();
      const outcome = await interrupt(world, session.run(`${INSERT} RETURNING v`, []), delayMs);
      assert.deepEqual(
        [outcome, session.takeEffects().needsCatchUp, await count()],
        [INSERTED, true, 2],
        `after ${delayMs} ms`,
      );
    }
  }));

test('a write through the synchronous driver takes no more round trips than on a plain connection', () =>
  play(async ({ world, other, open }) => {
    const session = await open(INSERT);
    const elapsedMs = async (work: () => Promise<unknown>): Promise<number> => {
      const startMs = world.scheduler.nowMs;
      await work();
      return world.scheduler.nowMs - startMs;
    };
    const plainMs = await elapsedMs(() => other.exec(INSERT));
    const taggedMs = await elapsedMs(() => session.run(INSERT, []));
    // A round trip takes 2 ms.
    assert.ok(taggedMs < plainMs + 1, `${taggedMs} ms instead of ${plainMs} ms`);
  }));

test('a committed write with RETURNING is never reported as retryable', () =>
  play(async ({ world, open, count }) => {
    for (let delayMs = 2.5; delayMs < 9; delayMs++) {
      const session = await open();
      const outcome = await interrupt(world, session.run(`${INSERT} RETURNING v`, []), delayMs, true);
      const expected = (await count()) === 2 ? INSERTED : 'SQLITE_BUSY';
      if (outcome !== 'DQLITE_OUTCOME_UNKNOWN') assert.deepEqual(outcome, expected, `after ${delayMs} ms`);
    }
  }));

test('a statement does not fall back to a permanent table after a temporary table of that name was lost with the leader', () =>
  play(async ({ world, open, count }) => {
    const session = await open('CREATE TEMP TABLE t (v)');
    assert.equal(await interrupt(world, session.run('DELETE FROM t', []), 0.5), 'SQLITE_MISUSE');
    await session.run('CREATE TEMP TABLE t (v)', []);
    await session.run('DELETE FROM t', []);
    assert.equal(await count(), 1);
  }));

test('each temporary table that was lost with the leader is reported', () =>
  play(async ({ world, open, count }) => {
    for (const next of ['SELECT * FROM u', 'CREATE TEMP TABLE v (a)']) {
      const session = await open('CREATE TEMP TABLE t (v)', 'CREATE TEMP TABLE u (v)');
      await interrupt(world, session.run('SELECT 1', []), 0.5);
      await session.run(next, []).catch(() => {});
      await assert.rejects(session.run('DELETE FROM t', []), /the temporary object t was lost/, next);
      assert.equal(await count(), 1);
    }
  }));

const LOST = /the temporary object t was lost/;

test('a lost temporary table is reported until the application creates it again or drops it', () =>
  play(async ({ world, open, count }) => {
    const recoveries = ['CREATE TEMP TABLE t (v)', 'DROP TABLE t', "DROP TABLE IF EXISTS'T'", 'DROP TABLE temp.t'];
    for (const recovery of recoveries) {
      const session = await open('CREATE TEMP TABLE t (v)');
      await interrupt(world, session.run('SELECT 1', []), 0.5);
      for (const sql of ['DELETE FROM t', 'DELETE FROM t', "DELETE FROM 't'", 'ALTER TABLE t RENAME TO u']) {
        await assert.rejects(session.run(sql, []), LOST, sql);
      }
      await assert.rejects(session.iterate('SELECT * FROM t', []), LOST);
      await assert.rejects(session.run('CREATE TEMP TABLE t AS SELECT * FROM missing', []), /no such table/);
      for (const sql of ['SELECT 1 AS t', 'UPDATE main.t SET v = t.id', 'BEGIN', recovery, 'ROLLBACK']) {
        await session.run(sql, []);
      }
      await assert.rejects(session.run('DELETE FROM t', []), LOST, recovery);
      await session.run(recovery, []);
      const { rows } = await session.rows('SELECT * FROM t', [], Infinity);
      assert.deepEqual([rows.length, await count()], [recovery.startsWith('DROP') ? 1 : 0, 1], recovery);
    }
  }));

test('an interrupted DROP of a temporary table is not retried on the permanent table of the same name', () =>
  play(async ({ world, open, count }) => {
    const session = await open('CREATE TEMP TABLE t (v)');
    await interrupt(world, session.run('DROP TABLE t', []), 0.5);
    assert.equal(await count(), 1);
    await session.run('SELECT * FROM t', []);
  }));

test('a temporary table counts as lost only if it existed after the last commit', () =>
  play(async ({ world, open }) => {
    const drop = 'DROP TABLE t';
    for (const [isLost, ...steps] of [
      [true, 'BEGIN', drop],
      [true, 'BEGIN', 'SAVEPOINT s', drop, 'RELEASE s', 'ROLLBACK'],
      [true, 'BEGIN', 'SAVEPOINT s', drop, 'ROLLBACK TO s', 'COMMIT'],
      [true, 'ALTER TABLE t RENAME TO u', 'ALTER TABLE u RENAME TO t'],
      [false, 'BEGIN', drop, 'SAVEPOINT s', 'ROLLBACK TO s', 'COMMIT'],
      [false, 'SAVEPOINT s', drop, 'RELEASE s'],
      [false, 'ALTER TABLE t RENAME TO u'],
    ] as const) {
      const session = await open('CREATE TEMP TABLE t (v)', ...steps);
      await interrupt(world, session.run('SELECT 1', []), 0.5);
      if (session.inTransaction) await session.run('ROLLBACK', []);
      const read = session.run('SELECT * FROM t', []);
      await (isLost ? assert.rejects(read, LOST, steps.join()) : read);
    }
  }));

test("after a temporary trigger is lost, the next write fails, as do all later writes to the trigger's table", () =>
  play(async ({ world, open }) => {
    const trigger = 'CREATE TEMP TRIGGER t AFTER DELETE ON t BEGIN SELECT 1; END';
    const session = await open('CREATE TABLE u (v)', trigger);
    await interrupt(world, session.run('SELECT 1', []), 0.5);
    await assert.rejects(session.run('INSERT INTO u SELECT v FROM t', []), LOST);
    await session.run('INSERT INTO u SELECT v FROM t', []);
    await assert.rejects(session.run('DELETE FROM main.t', []), LOST);
    for (const sql of ['DROP TRIGGER t', 'DELETE FROM t']) await session.run(sql, []);
  }));

test('the outermost RELEASE of a lost transaction fails, even if its savepoints share a name', () =>
  play(async ({ world, open, count }) => {
    const session = await open('SAVEPOINT s', INSERT, 'SAVEPOINT s');
    await interrupt(world, session.run(INSERT, []), 0.5);
    for (const sql of ['ROLLBACK TO s', 'RELEASE s']) await session.run(sql, []);
    await assert.rejects(session.run('RELEASE s', []), { sqliteName: 'SQLITE_ABORT_ROLLBACK' });
    assert.deepEqual([session.inTransaction, await count()], [false, 1]);
  }));

test('ROLLBACK succeeds after a local COMMIT has found that the write lock was lost', () =>
  play(async ({ open }) => {
    const session = await open();
    await session.begin(undefined);
    await session.rollBack({ lastInsertId: 0n, changes: 0, totalChanges: 0 }, true);
    await session.run('ROLLBACK', []);
    await assert.rejects(session.run('ROLLBACK', []), /no transaction is active/);
  }));

test('the commit receipt of a query that writes is not mistaken for the receipt of the next write', () =>
  play(async ({ world, open, count }) => {
    const session = await open('SELECT * FROM pragma_optimize(0x10002)');
    assert.deepEqual(await interrupt(world, session.run(INSERT, []), 0.5), INSERTED);
    assert.equal(await count(), 2);
  }));

/** Holds the write lock, without being idle. */
const hold = ({ world, other }: Scene, durationMs: number): Promise<void> =>
  other.transaction(async tx => {
    for (let ms = 0; ms < durationMs; ms += 100) await Promise.all([tx.query('SELECT 1'), world.sleep(100)]);
  });

test('a script waits for the write lock like a single statement', () =>
  play(async scene => {
    const session = await scene.open();
    const held = hold(scene, 4 * TIMEOUT_MS);
    await scene.world.sleep(100);
    await assert.rejects(session.script(`${INSERT}; ${INSERT}`), { sqliteName: 'SQLITE_BUSY', committed: false });
    session.minWaitMs = 60_000;
    await Promise.all([held, session.script(`${INSERT}; ${INSERT}`)]);
    assert.equal(await scene.count(), 3);
  }));

test('a script that loses the write lock resumes after its last committed statement', () =>
  play(async scene => {
    const session = await scene.open();
    const later = (delayMs: number, work: () => Promise<void>): Promise<void> => scene.world.sleep(delayMs).then(work);
    // The second transaction is next in the queue after the first statement of the script.
    await Promise.all([
      hold(scene, 300),
      later(100, () => session.script(`${INSERT}; ${INSERT}`)),
      later(200, () => hold(scene, 1.5 * TIMEOUT_MS)),
    ]);
    assert.equal(await scene.count(), 3);
  }));

test('run() counts the rows of a write with RETURNING that changes no page, no matter when the leader is killed', () =>
  play(async ({ world, open }) => {
    for (let delayMs = 2.5; delayMs < 7; delayMs++) {
      const outcome = await interrupt(world, (await open()).run('UPDATE t SET v = v RETURNING v', []), delayMs);
      assert.deepEqual(outcome, { ...INSERTED, lastInsertRowid: 0n }, `after ${delayMs} ms`);
    }
  }));
