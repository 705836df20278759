/**
 * Measures how long a client cannot write when the leader of three local nodes is killed (SIGKILL), transfers leadership, or
 * has a faulty disk. The client writes rows sequentially. A pause is the longest gap between two acknowledgements around the event.
 */

import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type Client } from '../../src/client/index.ts';
import { SteadyWriter } from '../../test/support/cluster/steady-writer.ts';
import { FaultyDisk } from '../../test/support/faults/faulty-disk.ts';
import { median } from '../../test/support/median.ts';
import { until } from '../../test/support/wait.ts';
import { startCluster, type NodeProcess } from './cluster.ts';
import { timed, type Benchmark, type Plan } from './plan.ts';
import { number, type Tables } from './tables.ts';

/** The wait before each event, in which the cluster settles and the killed node rejoins. */
const SETTLE_MS = 1000;
const ROWS_AFTER = 20;
/** A run with a faulty disk takes up to half a minute. */
const MAX_DISK_ROUNDS = 3;
const SLOW_SYNC_MS = 500;

/** Milliseconds of each run, by row of the table. */
type Times = Record<string, number[]>;

/** Runs `work` while a client writes, verifies the rows, and stops the nodes. */
async function whileWriting(
  nodes: readonly NodeProcess[],
  work: (db: Client, writer: SteadyWriter) => Promise<void>,
): Promise<void> {
  const servers = nodes.map(({ address }) => address);
  const db = await connect({ servers, database: 'failover.db', acquireTimeoutMs: 30_000 });
  const writer = await SteadyWriter.start(db);
  await work(db, writer);
  await writer.stop();
  const { acknowledged, refused, doubtful } = writer;
  console.error(`${acknowledged.length} rows acknowledged, ${refused.size} rejected, ${doubtful.size} in doubt`);
  await db.close();
  for (const node of nodes) await node.kill();
}

async function leaderOf(nodes: readonly NodeProcess[], db: Client): Promise<NodeProcess> {
  const { id } = await db.cluster.leader();
  return nodes.find(node => node.id === id)!;
}

async function pauseAround(writer: SteadyWriter, event: () => unknown): Promise<number> {
  await sleep(SETTLE_MS);
  writer.longestGapMs = 0;
  await event();
  await writer.more(ROWS_AFTER);
  return writer.longestGapMs;
}

async function measureCrashes(folder: string, rounds: number): Promise<Times> {
  const nodes = await startCluster(folder, 3, []);
  const kills: number[] = [];
  const transfers: number[] = [];
  await whileWriting(nodes, async (db, writer) => {
    for (let round = 0; round < rounds; round++) {
      const killed = await leaderOf(nodes, db);
      kills.push(await pauseAround(writer, () => killed.kill()));
      await killed.start();
      transfers.push(await pauseAround(writer, () => db.cluster.transfer()));
    }
  });
  return { 'leader crash': kills, 'leadership transfer': transfers };
}

/** Each run has a new cluster, because a node avoids leadership for 30 s after a disk fault. */
async function measureDiskFault(
  folder: string,
  rounds: number,
  inject: (disk: FaultyDisk) => unknown,
): Promise<{ pauses: number[]; handovers: number[] }> {
  const pauses: number[] = [];
  const handovers: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const nodes = await startCluster(path.join(folder, String(round)), 3, []);
    const faulty = nodes.at(-1)!;
    const disk = new FaultyDisk(faulty.directory, folder);
    await faulty.stop();
    await faulty.start(disk.env);
    await whileWriting(nodes, async (db, writer) => {
      await db.cluster.transfer(faulty.id);
      const isReplaced = async (): Promise<boolean> => (await leaderOf(nodes, db)) !== faulty;
      const event = async (): Promise<void> => {
        await inject(disk);
        handovers.push(await timed(() => until(isReplaced, 'another node leads')));
      };
      pauses.push(await pauseAround(writer, event));
    });
  }
  return { pauses, handovers };
}

async function measureFailover(folder: string, { rounds }: Plan): Promise<Tables> {
  const diskRounds = Math.min(rounds, MAX_DISK_ROUNDS);
  const crashes = await measureCrashes(folder, rounds);
  const hung = await measureDiskFault(path.join(folder, 'hung'), diskRounds, disk => disk.hangGradually());
  const slow = await measureDiskFault(path.join(folder, 'slow'), diskRounds, disk => disk.slowDown(SLOW_SYNC_MS));
  const times: Times = {
    ...crashes,
    'hung leader disk': hung.pauses,
    [`slow leader disk (${SLOW_SYNC_MS} ms per sync)`]: slow.pauses,
    'slow leader disk: time until another node leads': slow.handovers,
  };
  const rows = Object.entries(times).map(([event, runs]) => [
    event,
    ...[median(runs), Math.max(...runs)].map(ms => number(Math.round(ms))),
  ]);
  const caption = `The pause of writes, in ${diskRounds} runs of each disk fault and ${rounds} runs of the other events.`;
  return { tables: [[caption, [['event', 'median ms', 'maximum ms'], ...rows]]] };
}

export const failover: Benchmark = {
  summary:
    'How long writes pause when the leader is killed, transfers leadership, or has a hung or slow disk (needs gcc)',
  defaults: { rounds: 15 },
  limitSeconds: 240,
  measure: measureFailover,
};
