/**
 * Measures how long a client cannot write when the leader of three local nodes is killed (SIGKILL) or transfers leadership. The
 * client writes rows sequentially. An interruption is the longest gap between two acknowledgements around the event.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { connect, DqliteError } from '../../src/client/index.ts';
import { median } from '../../test/support/median.ts';
import { startCluster, type NodeProcess } from './cluster.ts';
import type { Benchmark, Plan } from './plan.ts';
import { number, type Tables } from './tables.ts';

/** The pause before each event, in which the cluster settles and the killed node rejoins. */
const SETTLE_MS = 1000;
const POLL_MS = 5;
const ROWS_AFTER = 20;

async function measureFailover(folder: string, { rounds }: Plan): Promise<Tables> {
  const nodes = await startCluster(folder, 3, []);
  const servers = nodes.map(({ address }) => address);
  const db = await connect({ servers, database: 'failover.db', acquireTimeoutMs: 30_000 });
  await db.exec('CREATE TABLE t (x)');

  let isOver = false;
  let lastMs = performance.now();
  let longestMs = 0;
  let rows = 0;
  const failures: Record<string, number> = {};
  const writing = (async (): Promise<void> => {
    while (!isOver) {
      try {
        await db.exec('INSERT INTO t VALUES (1)');
        rows++;
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        const what = `${error.code}, committed: ${error.committed}`;
        failures[what] = (failures[what] ?? 0) + 1;
        continue;
      }
      const nowMs = performance.now();
      longestMs = Math.max(longestMs, nowMs - lastMs);
      lastMs = nowMs;
    }
  })();

  async function leader(): Promise<NodeProcess> {
    const { id } = await db.cluster.leader();
    return nodes.find(node => node.id === id)!;
  }

  async function interruption(event: () => Promise<void>): Promise<number> {
    await sleep(SETTLE_MS);
    longestMs = 0;
    await event();
    const before = rows;
    while (rows < before + ROWS_AFTER) await sleep(POLL_MS);
    return longestMs;
  }

  const kills: number[] = [];
  const handovers: number[] = [];
  for (let trial = 0; trial < rounds; trial++) {
    const killed = await leader();
    kills.push(await interruption(() => killed.kill()));
    await killed.start();
    handovers.push(await interruption(() => db.cluster.transfer()));
  }
  isOver = true;
  await writing;
  const [count] = await db.sql<{ n: number }>`SELECT count(*) AS n FROM t`;
  if (count!.n < rows) throw new Error(`${rows} rows were acknowledged, but only ${count!.n} exist`);
  const table = Object.entries({ 'leader crash': kills, 'leadership transfer': handovers }).map(([event, times]) => [
    event,
    ...[median(times), Math.max(...times)].map(ms => number(Math.round(ms))),
  ]);
  console.error(`${rows} rows acknowledged, ${count!.n} found; calls that failed: ${JSON.stringify(failures)}`);
  return {
    tables: [
      [`The pause of writes, in ${rounds} runs of each event.`, [['event', 'median ms', 'maximum ms'], ...table]],
    ],
  };
}

export const failover: Benchmark = {
  summary: 'How long writes pause when the leader is killed or transfers leadership',
  defaults: { rounds: 15 },
  limitSeconds: 100,
  measure: measureFailover,
};
