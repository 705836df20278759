/**
 * Measures `notify` and `listen` on three nodes, compared with LISTEN/NOTIFY on PostgreSQL with two standbys and quorum
 * commit. Each transaction inserts a row and sends a notification, because PostgreSQL neither logs nor replicates a
 * NOTIFY on its own. The listener uses a follower here, and the primary there, because a standby cannot LISTEN.
 */

import pg from 'pg';
import { connect } from '../../src/client/index.ts';
import { ROOT } from '../../test/support/paths.ts';
import { startCluster } from './cluster.ts';
import { describeRounds, interleave, repeat, warmUpInTurns, type Benchmark, type Limit } from './plan.ts';
import { postgresPrograms, startPostgres } from './postgres.ts';
import { newFolder } from './servers.ts';
import { medianCell, percentile } from './tables.ts';

const SENDERS = [1, 32];
const TABLE = 'CREATE TABLE item (sent DOUBLE PRECISION)';

/** Sends the time at which it was called. */
type Send = (sender: number, sentMs: number) => Promise<unknown>;

interface Turn {
  /** Delivered messages per second. */
  readonly rate: number;
  /** The median time from the start of a transaction to its delivery, in microseconds. */
  readonly p50: number;
}

interface System {
  readonly name: string;
  readonly workloads: Readonly<Record<string, Send>>;
}

let received: (sentMs: number) => void = () => {};

async function startOurs(name: string, folder: string, root: string): Promise<System> {
  const nodes = await startCluster(folder, 3, [], root);
  const db = await connect({ servers: [nodes[0]!.address], database: 'bench', maxConnections: Math.max(...SENDERS) });
  const listener = await connect({ servers: [nodes[2]!.address], database: 'bench' });
  await db.exec(TABLE);
  const subscription = listener.listen<number>('bench');
  await subscription.ready;
  void (async () => {
    for await (const { missed, message } of subscription) {
      if (missed) throw new Error('the listener fell behind');
      received(message);
    }
  })();
  const transaction: Send = (_, sentMs) =>
    db.transaction(
      async tx => {
        await tx.sql`INSERT INTO item VALUES (${sentMs})`;
        await tx.notify('bench', sentMs);
      },
      { retries: 3 },
    );
  return {
    name,
    workloads: {
      'INSERT and a notification': transaction,
      'a notification alone': (_, sentMs) => db.notify('bench', sentMs),
    },
  };
}

async function startTheirs(programs: string, folder: string): Promise<System> {
  const server = await startPostgres(programs, folder);
  const port = Number(server.address.split(':')[1]);
  const settings = { host: '127.0.0.1', port, user: 'postgres', password: server.secret, database: 'postgres' };
  const clients = Array.from({ length: Math.max(...SENDERS) + 1 }, () => new pg.Client(settings));
  // The server stops before these connections are closed.
  for (const client of clients) await client.on('error', () => {}).connect();
  const listener = clients.at(-1)!;
  listener.on('notification', ({ payload }) => received(Number(payload)));
  await listener.query(`${TABLE}; LISTEN bench`);
  const notify: Send = (sender, sentMs) =>
    clients[sender]!.query({ name: 'notify', text: "SELECT pg_notify('bench', $1)", values: [sentMs] });
  const transaction: Send = async (sender, sentMs) => {
    const client = clients[sender]!;
    await client.query('BEGIN');
    await client.query({ name: 'insert', text: 'INSERT INTO item VALUES ($1)', values: [sentMs] });
    await notify(sender, sentMs);
    await client.query('COMMIT');
  };
  return {
    name: 'PostgreSQL',
    workloads: { 'INSERT and a notification': transaction, 'a notification alone': notify },
  };
}

async function measureTurn(send: Send, senders: number, limit: Limit): Promise<Turn> {
  const latencies: number[] = [];
  let arrived = (): void => {};
  received = sentMs => {
    latencies.push(performance.now() - sentMs);
    arrived();
  };
  const startMs = performance.now();
  const { calls } = await repeat(senders, limit, sender => send(sender, performance.now()));
  while (latencies.length < calls) await new Promise<void>(resolve => (arrived = resolve));
  const rate = (1000 * calls) / (performance.now() - startMs);
  latencies.sort((a, b) => a - b);
  return { rate, p50: percentile(latencies, 0.5) };
}

export const notify: Benchmark = {
  summary: 'Notifications, compared with LISTEN/NOTIFY of PostgreSQL',
  defaults: { rounds: 7, seconds: 0.25, 'warm-up': 3000, baseline: '' },
  async measure(directory, plan) {
    const systems = [await startOurs('ours', newFolder(directory, 'ours'), ROOT)];
    if (plan.baseline !== '')
      systems.push(await startOurs('baseline', newFolder(directory, 'baseline'), plan.baseline));
    const programs = postgresPrograms();
    if (programs !== undefined) systems.push(await startTheirs(programs, newFolder(directory, 'postgres')));
    await warmUpInTurns(systems, plan['warm-up'], async ({ workloads }, calls) => {
      const sends = Object.values(workloads);
      // Code that runs once per commit gets warm only with one sender, because concurrent senders share commits.
      await measureTurn(sends[0]!, 1, { calls });
      for (const send of sends) await measureTurn(send, Math.max(...SENDERS), { calls });
    });
    const table = [['transaction', 'senders', ...systems.flatMap(({ name }) => [`${name}/s`, `${name}, ms`])]];
    for (const workload of Object.keys(systems[0]!.workloads)) {
      for (const senders of SENDERS) {
        const all = await interleave(systems, plan.rounds, async ({ workloads }) => {
          // The system has been idle, and its first calls would find cold CPU caches.
          await measureTurn(workloads[workload]!, senders, { calls: 10 });
          return measureTurn(workloads[workload]!, senders, { seconds: plan.seconds });
        });
        const cells = all.flatMap(turns => [
          medianCell(turns, ({ rate }) => rate),
          medianCell(turns, ({ p50 }) => p50 / 1000),
        ]);
        table.push([workload, String(senders), ...cells]);
      }
    }
    return { tables: [[`Messages per second and median latency, in ${describeRounds(plan)}.`, table]] };
  },
};
