/** Measures what idle nodes cost: context switches, CPU time and writes to the device. */

import { execFileSync } from 'node:child_process';
import { mkdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { MIB } from '../../src/base/lib/bytes.ts';
import type { Benchmark, Plan } from './plan.ts';
import { contextSwitches, deviceWrittenBytes, startCpuClocks } from './processes.ts';
import { hasCNode, load, startOurCluster, startPeerCluster, stop, type Server } from './servers.ts';
import { number, type Tables } from './tables.ts';

const LOAD_SECONDS = 3;
const DAY_SECONDS = 86_400;

interface IdleCluster {
  readonly name: string;
  readonly server: Server;
  /** One for each node, or none without root. */
  readonly volumes: readonly Volume[];
}

const mounted: string[] = [];

function unmountAll(): void {
  if (mounted.length > 0) execFileSync('umount', ['--lazy', ...mounted.splice(0)]);
}

/** An ext4 file system on a loop device, whose counters include the journal and exclude other processes. */
class Volume {
  readonly #directory: string;

  constructor(directory: string) {
    const image = `${directory}.img`;
    mkdirSync(directory);
    // Lazy initialization would write during the measurement.
    execFileSync('mkfs.ext4', ['-q', '-b', '4096', '-E', 'lazy_itable_init=0,lazy_journal_init=0', image, '2G']);
    execFileSync('mount', ['-o', 'loop', image, directory]);
    mounted.push(directory);
    rmSync(path.join(directory, 'lost+found'), { recursive: true });
    this.#directory = directory;
  }

  sync(): void {
    execFileSync('sync', ['--file-system', this.#directory]);
  }

  get writtenBytes(): number {
    return deviceWrittenBytes(this.#directory);
  }
}

async function measureRow({ name, server, volumes }: IdleCluster, seconds: number): Promise<string[]> {
  const pids = server.children.map(({ pid }) => pid!);
  const switches = pids.map(contextSwitches);
  const written = volumes.map(({ writtenBytes }) => writtenBytes);
  const cpuUs = startCpuClocks(pids);
  await sleep(1000 * seconds);
  const totals = [
    pids.map((pid, i) => contextSwitches(pid) - switches[i]!),
    cpuUs().map(us => us / 1000),
    volumes.map(({ writtenBytes }, i) => (DAY_SECONDS * (writtenBytes - written[i]!)) / MIB),
  ];
  return [name, ...totals.map(nodes => nodes.map(total => number(total / seconds)).join(' / '))];
}

async function measureClusters(directory: string, { seconds, settle, baseline }: Plan): Promise<Tables> {
  const sides = new Map([['dqlite-node', (folder: string) => startOurCluster(folder, [])]]);
  if (baseline !== '') sides.set('baseline', folder => startOurCluster(folder, [], baseline));
  if (hasCNode()) sides.set('C dqlite with Go', startPeerCluster);
  const clusters: IdleCluster[] = [];
  for (const [side, start] of sides) {
    for (const state of ['empty', 'after load']) {
      const folder = path.join(directory, String(clusters.length));
      mkdirSync(folder);
      const volumes = process.getuid?.() === 0 ? ['1', '2', '3'].map(id => new Volume(path.join(folder, id))) : [];
      const server = await start(folder);
      if (state !== 'empty') await load(server, 'write', 1, LOAD_SECONDS);
      clusters.push({ name: `${side}, ${state}`, server, volumes });
    }
  }
  await sleep(1000 * settle);
  for (const { volumes } of clusters) for (const volume of volumes) volume.sync();
  const rows = await Promise.all(clusters.map(cluster => measureRow(cluster, seconds)));
  for (const { server } of clusters) await stop({ ...server, stopSignal: 'SIGKILL' });
  const headings = ['cluster', 'context switches per second', 'CPU time (ms per second)', 'written (MiB per day)'];
  return { tables: [[`Three idle nodes for ${seconds} s, the leader first.`, [headings, ...rows]]] };
}

export const idle: Benchmark = {
  summary: 'the cost of idle clusters, empty and after load; disk writes require root and loop devices',
  defaults: { seconds: 60, settle: 40, baseline: '' },
  measure(directory, plan) {
    process.once('SIGINT', unmountAll);
    return measureClusters(directory, plan).finally(unmountAll);
  },
};
