/** Measures the change feed: its latency, and the CPU time that listeners cost their node. */

import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import net from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { numberOption } from '../src/cli/usage.ts';
import { connect } from '../src/client/index.ts';
import { encodeUtf8, Writer } from '../src/base/lib/bytes.ts';
import { encodeRequest, protocolVersion } from '../src/protocol/wire/index.ts';
import { startCluster } from './bench/cluster.ts';
import { percentile } from './bench/percentile.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `npm run changes -- [--commits N] [--listeners N]

Starts three nodes. Measures how long a commit takes to reach a listener on a follower, and that follower's CPU time
for each commit without a listener, with one, and with many. Linux only.

  --commits N     commits in each measurement (default 500)
  --listeners N   the number of listeners in the last measurements (default 1000)`;

const { values } = scriptArguments({ commits: { type: 'string' }, listeners: { type: 'string' } }, USAGE);
const commits = orUsage(USAGE, () => numberOption('commits', values.commits, [1, 100_000])) ?? 500;
const many = orUsage(USAGE, () => numberOption('listeners', values.listeners, [2, 5000])) ?? 1000;

const PAUSE_MS = 3;
const folder = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-changes-'));
const nodes = await startCluster(folder, 3, []);
const db = await connect({ servers: nodes.map(({ address }) => address), database: 'bench' });
const follower = nodes.find(({ address }) => address !== db.server)!;
const write = (): Promise<unknown> => db.exec('INSERT INTO item (name) VALUES (hex(randomblob(20)))');

/** The CPU time of the follower's main thread, in microseconds. */
const cpuUs = (): number =>
  Number.parseInt(readFileSync(`/proc/${follower.child!.pid}/schedstat`, 'latin1'), 10) / 1000;

async function cpuPerCommit(title: string): Promise<number> {
  const startUs = cpuUs();
  for (let i = 0; i < commits; i++) await Promise.all([write(), setTimeout(PAUSE_MS)]);
  await setTimeout(100);
  const us = (cpuUs() - startUs) / commits;
  console.log(`${title}: ${us.toFixed(0)} µs of the follower's CPU time per commit`);
  return us;
}

/** A listener that discards its events, so that this process can keep up with many. */
async function listen(table: string): Promise<net.Socket> {
  const writer = new Writer();
  writer.uint64(protocolVersion.current);
  encodeRequest(writer, { kind: 'watch', name: encodeUtf8('bench'), notBefore: 0, json: `{"tables":["${table}"]}` });
  const socket = net.connect(Number(follower.address.split(':')[1]), '127.0.0.1');
  socket.write(writer.written());
  await once(socket, 'data');
  return socket.resume();
}

async function withListeners(count: number, table: string, title: string): Promise<number> {
  const sockets: net.Socket[] = [];
  while (sockets.length < count) sockets.push(await listen(table));
  return cpuPerCommit(title).finally(() => sockets.forEach(socket => socket.destroy()));
}

async function measureLatency(): Promise<void> {
  const client = await connect({ servers: [follower.address], database: 'bench' });
  const feed = client.changes();
  await feed.next();
  const [sent, acknowledged]: [number[], number[]] = [[], []];
  for (let i = 0; i < commits; i++) {
    await setTimeout(PAUSE_MS);
    const startMs = performance.now();
    const [writtenMs, arrivedMs] = await Promise.all(
      [write(), feed.next()].map(work => work.then(() => performance.now())),
    );
    sent.push(arrivedMs! - startMs);
    acknowledged.push(arrivedMs! - writtenMs!);
  }
  for (const [title, times] of [
    ['sent', sent],
    ['acknowledged', acknowledged],
  ] as const) {
    const [median, high] = [0.5, 0.99].map(part =>
      percentile(
        times.toSorted((a, b) => a - b),
        part,
      ),
    );
    console.log(`from when the write is ${title} to its event: median ${median} µs, 99th percentile ${high} µs`);
  }
  await client.close();
}

try {
  await db.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)');
  for (let i = 0; i < 4 * commits; i++) await write();
  await cpuPerCommit('no listener');
  await measureLatency();
  const one = await withListeners(1, 'item', '1 listener');
  // These do everything but send, which leaves the cost of the sockets out.
  const receiving = await listen('item');
  const quiet = await withListeners(many - 1, 'other', `${many} listeners, of which 1 receives events`);
  receiving.destroy();
  const all = await withListeners(many, 'item', `${many} listeners`);
  const socketUs = ((all - quiet) / many).toFixed(1);
  console.log(
    `${many} listeners cost ${(quiet / one).toFixed(2)} times as much as one, plus ${socketUs} µs for each socket`,
  );
} finally {
  await db.close();
  await Promise.all(nodes.map(node => node.kill()));
  rmSync(folder, { recursive: true });
}
