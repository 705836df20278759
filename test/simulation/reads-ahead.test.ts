/** Several requests in flight on one connection to the leader of three nodes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from '../../src/client/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { ClusterWorld } from './cluster-world.ts';
import { SimulatedClient } from './simulated-client.ts';

const DATABASE = 'x.db';
const LATENCY_MS = 5;
const ROWS = 64;

/** Three voters, and a table `t` with the rows 0 to 63, whose `n` are 0. */
async function withCluster(work: (world: ClusterWorld) => Promise<void>): Promise<void> {
  const world = new ClusterWorld(
    {
      ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
      ...{ fileLatencyMs: () => 0.2, latencyMs: () => LATENCY_MS },
    },
    () => {},
  );
  const live = async (): Promise<void> => {
    await world.found();
    const client = await world.connect(DATABASE);
    await client.exec(`CREATE TABLE t (id INTEGER PRIMARY KEY, n INTEGER);
      WITH RECURSIVE c (x) AS (SELECT 0 UNION ALL SELECT x + 1 FROM c WHERE x < ${ROWS - 1})
      INSERT INTO t SELECT x, 0 FROM c`);
    client.close();
    await work(world);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

const openAtLeader = (world: ClusterWorld): Promise<SimulatedClient> =>
  SimulatedClient.open(world.clientHost.net, world.leader()!.address, DATABASE);

test('pipelined queries share one leadership confirmation and are answered in order', async () => {
  await withCluster(async world => {
    const client = await openAtLeader(world);
    await client.query('SELECT 1');
    const startMs = world.scheduler.nowMs;
    const order: number[] = [];
    const ids = Array.from({ length: ROWS }, (_, id) => id);
    const answers = ids.map(async id => {
      const isWrong = id === 3 || id === 40;
      const sql = isWrong ? `SELECT nonsense${id} FROM t` : 'SELECT id FROM t WHERE id = ?';
      const answer = await client.query(sql, ...(isWrong ? [] : [BigInt(id)])).catch((error: unknown) => error);
      order.push(id);
      return answer;
    });
    for (const [id, answer] of (await Promise.all(answers)).entries()) {
      if (id === 3 || id === 40) assert.match((answer as DqliteError).message, new RegExp(`nonsense${id}$`));
      else assert.deepEqual(answer, [[BigInt(id)]]);
    }
    assert.deepEqual(order, ids);
    const ms = world.scheduler.nowMs - startMs;
    assert.ok(ms < 12 * LATENCY_MS, `${ms} ms: not one round for each query`);
  });
});

test('a pipelined query sees the writes before it but not the writes after it', async () => {
  await withCluster(async world => {
    const client = await openAtLeader(world);
    const answers = await Promise.all([
      client.query('SELECT n FROM t WHERE id = 1'),
      client.exec('UPDATE t SET n = 1 WHERE id = 1'),
      client.query('SELECT n FROM t WHERE id = 1'),
      client.query('UPDATE t SET n = 2 WHERE id = 1 RETURNING n'),
      client.query('SELECT n FROM t WHERE id = 1'),
      client.query('SELECT sum(n) FROM t'),
    ]);
    assert.deepEqual(answers, [[[0n]], 0, [[1n]], [[2n]], [[2n]], [[2n]]]);
  });
});

test('a long result pipelined behind short ones arrives complete and in order', async () => {
  await withCluster(async world => {
    const client = await openAtLeader(world);
    const long = 'SELECT a.id, hex(zeroblob(500)) FROM t a, t b';
    const [first, rows, last] = await Promise.all([
      client.query('SELECT 1'),
      client.query(long),
      client.query('SELECT 2'),
    ]);
    assert.deepEqual([first, rows.length, last], [[[1n]], ROWS * ROWS, [[2n]]]);
  });
});

test('a leader that is partitioned in the middle of a pipeline returns none of the reads that it executed in advance', async () => {
  await withCluster(async world => {
    const old = world.leader()!;
    const client = await openAtLeader(world);
    await client.query('SELECT 1');
    const others = world.members.filter(member => member !== old).map(({ machine }) => machine);
    world.network.partition([old.machine], others);
    const reading = Array.from({ length: ROWS }, (_, id) =>
      client.query('SELECT n FROM t WHERE id = ?', BigInt(id)).catch((error: unknown) => error),
    );
    for (const answer of await Promise.all(reading)) assert.ok(answer instanceof DqliteError, String(answer));
  });
});

test('callers of one client share connections and are unaffected by leader changes', async () => {
  await withCluster(async world => {
    const servers = world.members.map(({ address }) => address);
    const db = await Client.connect({ servers, database: DATABASE }, world.clientHost);
    let isOver = false;
    let acknowledged = 0;
    let reads = 0;
    let fewest = Infinity;
    const read = async (caller: number): Promise<void> => {
      while (!isOver) {
        const least = acknowledged;
        const [row] = await db.query<{ id: number; n: number }>('SELECT id, n FROM t WHERE id = ?', [caller]);
        assert.equal(row!.id, caller);
        if (caller === 0) assert.ok(row!.n >= least, `read ${row!.n} after ${least} was acknowledged`);
        reads++;
        fewest = Math.min(fewest, db.pool.busy);
      }
    };
    const write = async (): Promise<void> => {
      for (let n = 1; !isOver; n++) {
        await db.query('UPDATE t SET n = ? WHERE id = 0', [n]).run();
        acknowledged = n;
      }
    };
    const work = Promise.all([write(), ...Array.from({ length: 32 }, (_, caller) => read(caller))]);
    for (let i = 0; i < 6; i++) {
      await world.sleep(300);
      const leader = world.leader();
      await world.cluster.transfer(world.members.find(member => member !== leader)!.id);
    }
    isOver = true;
    await work;
    assert.ok(reads > 1000 && acknowledged > 20, `${reads} reads, ${acknowledged} writes`);
    assert.ok(fewest <= 2, `${fewest} connections`);
    await db.close();
  });
});
