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
import { startCluster } from './bench/cluster.ts';
import { percentile } from './bench/percentile.ts';
import { postgresPrograms, startPostgres } from './bench/postgres.ts';
import { newFolder, stop } from './bench/servers.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `Usage: npm run notify -- [--seconds N]

  --seconds N   the duration of each measurement (default 3)`;

const SENDERS = [1, 32];
const TABLE = 'CREATE TABLE item (sent DOUBLE PRECISION)';

/** Sends the time at which it was called. */
type Send = (sender: number, sentMs: number) => Promise<unknown>;

interface System {
  readonly workloads: Readonly<Record<string, Send>>;
  readonly close: () => Promise<void>;
}

const { values } = scriptArguments({ seconds: { type: 'string' } }, USAGE);
const seconds = orUsage(USAGE, () => numberOption('seconds', values.seconds, [1, 600]) ?? 3);
let received: (sentMs: number) => void = () => {};

async function startOurs(folder: string): Promise<System> {
  const nodes = await startCluster(folder, 3, []);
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
    workloads: { 'INSERT and notify': transaction, 'notify alone (not durable)': notify },
    close: async () => {
      await Promise.all(clients.map(client => client.end()));
      await stop(server);
    },
  };
}

/** Returns the delivered messages per second, and the time from the start of a transaction to its delivery. */
async function measure(send: Send, senders: number, durationMs: number): Promise<string> {
  const latencies: number[] = [];
  let sent = 0;
  let arrived = (): void => {};
  received = sentMs => {
    latencies.push(performance.now() - sentMs);
    arrived();
  };
  const startMs = performance.now();
  const loop = async (_: unknown, sender: number): Promise<void> => {
    for (; performance.now() - startMs < durationMs; sent++) await send(sender, performance.now());
  };
  await Promise.all(Array.from({ length: senders }, loop));
  while (latencies.length < sent) await new Promise<void>(resolve => (arrived = resolve));
  const rate = Math.round((1000 * sent) / (performance.now() - startMs));
  latencies.sort((a, b) => a - b);
  return [rate, ...[0.5, 0.99].map(part => (percentile(latencies, part) / 1000).toFixed(2))].join(' | ');
}

async function report(name: string, { workloads, close }: System): Promise<void> {
  try {
    for (const [workload, send] of Object.entries(workloads)) {
      await measure(send, Math.max(...SENDERS), 500 * seconds);
      for (const senders of SENDERS) {
        console.log(`| ${name} | ${workload} | ${senders} | ${await measure(send, senders, 1000 * seconds)} |`);
      }
    }
  } finally {
    await close();
  }
}

const base = mkdtempSync(path.join(os.tmpdir(), 'dqlite-notify-'));
// PostgreSQL may run as another user.
chmodSync(base, 0o755);
try {
  console.log('| System | Transaction | Senders | Messages/s | Median ms | 99th percentile ms |');
  console.log('| --- | --- | --- | --- | --- | --- |');
  await report('dqlite-node', await startOurs(newFolder(base, 'ours')));
  const programs = postgresPrograms();
  if (programs === undefined) console.log('PostgreSQL is not installed.');
  else await report('PostgreSQL', await startTheirs(programs, newFolder(base, 'postgres')));
} finally {
  rmSync(base, { recursive: true, force: true });
}
