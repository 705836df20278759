/**
 * Measures `notify` and `listen` on three nodes, compared with LISTEN/NOTIFY on PostgreSQL with two standbys and quorum
 * commit. Each transaction inserts a row and sends a notification, because PostgreSQL neither logs nor replicates a
 * NOTIFY on its own. The listener uses a follower here, and the primary there, because a standby cannot LISTEN.
 */

import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import pg from 'pg';
import { numberOption } from '../src/cli/usage.ts';
import { connect } from '../src/client/index.ts';
import { ROOT, startCluster } from './bench/cluster.ts';
import { median } from './bench/medians.ts';
import { percentile } from './bench/percentile.ts';
import { inTurnOrder, type Limit } from './bench/plan.ts';
import { postgresPrograms, startPostgres } from './bench/postgres.ts';
import { newFolder, stop } from './bench/servers.ts';
import { orUsage, scriptArguments, secondsOption } from './options.ts';

const USAGE = `Usage: npm run notify -- [options]

  --rounds N       rounds in which the systems take turns, of which the median counts (default 9)
  --seconds N      the length of each turn, such as 1 or 0.5 (default 0.25)
  --warm-up N      transactions before the first round (default 10000)
  --baseline DIR   also measure the nodes of the build in DIR`;

const SENDERS = [1, 32];
const TABLE = 'CREATE TABLE item (sent DOUBLE PRECISION)';

/** Sends the time at which it was called. */
type Send = (sender: number, sentMs: number) => Promise<unknown>;

interface Turn {
  /** Delivered messages per second. */
  readonly rate: number;
  /** The time from the start of a transaction to its delivery, in microseconds. */
  readonly p50: number;
  readonly p99: number;
}

interface System {
  readonly name: string;
  readonly workloads: Readonly<Record<string, Send>>;
  readonly close: () => Promise<void>;
}

const TEXT = { type: 'string' } as const;
const { values } = scriptArguments({ rounds: TEXT, seconds: TEXT, 'warm-up': TEXT, baseline: TEXT }, USAGE);
const rounds = orUsage(USAGE, () => numberOption('rounds', values.rounds, [1, 1000]) ?? 9);
const seconds = orUsage(USAGE, () => secondsOption(values.seconds, 0.25));
const warmUpCalls = orUsage(USAGE, () => numberOption('warm-up', values['warm-up'], [0, 1_000_000]) ?? 10_000);
let received: (sentMs: number) => void = () => {};

async function startOurs(name: string, folder: string, root: string): Promise<System> {
  const nodes = await startCluster(folder, 3, [], root);
  const db = await connect({ servers: [nodes[0]!.address], database: 'bench', maxConnections: Math.max(...SENDERS) });
  const listener = await connect({ servers: [nodes[2]!.address], database: 'bench' });
  await db.exec(TABLE);
  const subscription = listener.listen<number>('bench');
  await subscription.ready;
  const listening = (async () => {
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
    workloads: { 'INSERT and notify': transaction, 'notify alone': (_, sentMs) => db.notify('bench', sentMs) },
    close: async () => {
      await Promise.all([db.close(), listener.close(), listening]);
      for (const node of nodes) await node.stop();
    },
  };
}

async function startTheirs(programs: string, folder: string): Promise<System> {
  const server = await startPostgres(programs, folder);
  const port = Number(server.address.split(':')[1]);
  const settings = { host: '127.0.0.1', port, user: 'postgres', password: server.secret, database: 'postgres' };
  const clients = Array.from({ length: Math.max(...SENDERS) + 1 }, () => new pg.Client(settings));
  for (const client of clients) await client.connect();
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
    workloads: { 'INSERT and notify': transaction, 'notify alone': notify },
    close: async () => {
      await Promise.all(clients.map(client => client.end()));
      await stop(server);
    },
  };
}

async function measure(
  send: Send,
  senders: number,
  { seconds: duration = Infinity, calls = Infinity }: Limit,
): Promise<Turn> {
  const latencies: number[] = [];
  let sent = 0;
  let arrived = (): void => {};
  received = sentMs => {
    latencies.push(performance.now() - sentMs);
    arrived();
  };
  const startMs = performance.now();
  const loop = async (_: unknown, sender: number): Promise<void> => {
    for (; performance.now() - startMs < 1000 * duration && sent < calls; sent++) await send(sender, performance.now());
  };
  await Promise.all(Array.from({ length: senders }, loop));
  while (latencies.length < sent) await new Promise<void>(resolve => (arrived = resolve));
  const rate = (1000 * sent) / (performance.now() - startMs);
  latencies.sort((a, b) => a - b);
  return { rate, p50: percentile(latencies, 0.5), p99: percentile(latencies, 0.99) };
}

/** Code that runs once per commit gets warm only with one sender, because concurrent senders share commits. */
async function warmUp({ workloads }: System): Promise<void> {
  const sends = Object.values(workloads);
  await measure(sends[0]!, 1, { calls: warmUpCalls });
  for (const send of sends) await measure(send, Math.max(...SENDERS), { calls: warmUpCalls });
}

async function compare(systems: readonly System[], workload: string, senders: number): Promise<void> {
  const turns = new Map(systems.map(system => [system, [] as Turn[]]));
  for (let round = 0; round < rounds; round++) {
    for (const system of inTurnOrder(systems, round)) {
      const send = system.workloads[workload]!;
      // The system has been idle, and its first calls would find cold CPU caches.
      await measure(send, senders, { calls: 10 });
      turns.get(system)!.push(await measure(send, senders, { seconds }));
    }
  }
  for (const [{ name }, own] of turns) {
    const of = (field: keyof Turn): number => median(own.map(turn => turn[field]));
    const latencies = [of('p50'), of('p99')].map(us => (us / 1000).toFixed(2));
    console.log(`| ${[name, workload, senders, Math.round(of('rate')), ...latencies].join(' | ')} |`);
  }
}

const base = mkdtempSync(path.join(os.tmpdir(), 'dqlite-notify-'));
// PostgreSQL may run as another user.
chmodSync(base, 0o755);
const systems: System[] = [];
try {
  systems.push(await startOurs('dqlite-node', newFolder(base, 'ours'), ROOT));
  if (values.baseline !== undefined) {
    systems.push(await startOurs('baseline', newFolder(base, 'baseline'), path.resolve(values.baseline)));
  }
  const programs = postgresPrograms();
  if (programs === undefined) console.error('PostgreSQL is not installed.');
  else systems.push(await startTheirs(programs, newFolder(base, 'postgres')));
  for (const system of systems) await warmUp(system);
  console.log('| System | Transaction | Senders | Messages/s | Median ms | 99th percentile ms |');
  console.log('| --- | --- | --- | --- | --- | --- |');
  for (const workload of Object.keys(systems[0]!.workloads)) {
    for (const senders of SENDERS) await compare(systems, workload, senders);
  }
} finally {
  for (const system of systems) await system.close();
  rmSync(base, { recursive: true, force: true });
}
