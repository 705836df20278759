/** Measures the change feed: its latency, and the CPU time that listeners cost their node. */

import { once } from 'node:events';
import net from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { encodeUtf8, ByteWriter } from '../../src/base/lib/bytes.ts';
import { connect } from '../../src/client/index.ts';
import { encodeRequest, protocolVersion } from '../../src/protocol/wire/index.ts';
import { startCluster } from './cluster.ts';
import { repeat, type Benchmark } from './plan.ts';
import { mainThreadUs } from './processes.ts';
import { number, percentile, type Table } from './tables.ts';

const PAUSE_MS = 3;

/** A listener that discards its events, so that this process can keep up with many. */
async function listen(address: string, table: string): Promise<net.Socket> {
  const writer = new ByteWriter();
  writer.uint64(protocolVersion.current);
  encodeRequest(writer, { kind: 'watch', name: encodeUtf8('bench'), notBefore: 0, json: `{"tables":["${table}"]}` });
  const socket = net.connect(Number(address.split(':')[1]), '127.0.0.1');
  socket.write(writer.written());
  await once(socket, 'data');
  return socket.resume();
}

async function measureLatency(address: string, commits: number, write: () => Promise<unknown>): Promise<Table> {
  const client = await connect({ servers: [address], database: 'bench' });
  const feed = client.changes();
  await feed.next();
  const times = { sent: [] as number[], acknowledged: [] as number[] };
  for (let i = 0; i < commits; i++) {
    await sleep(PAUSE_MS);
    const startMs = performance.now();
    const [writtenMs, arrivedMs] = await Promise.all(
      [write(), feed.next()].map(work => work.then(() => performance.now())),
    );
    times.sent.push(arrivedMs! - startMs);
    times.acknowledged.push(arrivedMs! - writtenMs!);
  }
  await client.close();
  const rows = Object.entries(times).map(([event, all]) => {
    all.sort((a, b) => a - b);
    return [event, ...[0.5, 0.99].map(part => number(percentile(all, part) / 1000))];
  });
  return [['since the write was', 'median ms', '99th percentile ms'], ...rows];
}

export const changes: Benchmark = {
  summary: 'The latency of the change feed over --rounds commits, and the CPU time of --size listeners',
  defaults: { rounds: 500, size: 1000, 'warm-up': 2000 },
  async measure(directory, { rounds: commits, size, 'warm-up': warmUp }) {
    const nodes = await startCluster(directory, 3, []);
    const db = await connect({ servers: nodes.map(({ address }) => address), database: 'bench' });
    const follower = nodes.find(({ address }) => address !== db.server)!;
    const write = (): Promise<unknown> => db.exec('INSERT INTO item (name) VALUES (hex(randomblob(20)))');
    const cpu = [['listeners', 'of which receive events', 'µs per commit']];
    const measureCpu = async (listeners: number, receiving: number): Promise<void> => {
      const sockets: net.Socket[] = [];
      for (let i = 0; i < listeners; i++)
        sockets.push(await listen(follower.address, i < receiving ? 'item' : 'other'));
      const startUs = mainThreadUs(follower);
      await repeat(1, { calls: commits }, () => Promise.all([write(), sleep(PAUSE_MS)]));
      await sleep(100);
      cpu.push([listeners, receiving, (mainThreadUs(follower) - startUs) / commits].map(number));
      for (const socket of sockets) socket.destroy();
    };
    await db.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)');
    await repeat(1, { calls: warmUp }, write);
    await measureCpu(0, 0);
    const latency = await measureLatency(follower.address, commits, write);
    await measureCpu(1, 1);
    await measureCpu(size, 1);
    await measureCpu(size, size);
    return {
      tables: [
        [`Time until an event arrives, over ${commits} commits.`, latency],
        ["Mean CPU time of the follower's main thread.", cpu],
      ],
    };
  },
};
