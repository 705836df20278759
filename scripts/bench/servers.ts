/** Starts and stops the measured servers: single nodes and clusters, of dqlite-node and of Debian's C dqlite. */

import { spawn, spawnSync, type ChildProcess } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { administer } from '../../src/client/index.ts';
import { createSecret } from '../../src/base/host/index.ts';
import { freePort } from '../../test/support/ports.ts';
import { startCluster, startNode, type Route } from './cluster.ts';
import type { LoadResult } from './load.ts';
import { runScript, stopProcess } from './processes.ts';
import type { WorkloadName } from './workloads.ts';

const START_MS = 20_000;
const POLL_MS = 100;
const CLUSTER_SIZE = 3;

/** A single node or a cluster's leader, and all server processes. */
export interface Server {
  readonly address: string;
  readonly children: readonly ChildProcess[];
  /** The secret that encrypts its connections, or the PostgreSQL password. */
  readonly secret?: string;
  /** It rejects a write while another one is running. */
  readonly hasOneWriter?: boolean;
  /** The signal that stops it. Default: SIGTERM. */
  readonly stopSignal?: NodeJS.Signals;
}

export const portOf = ({ address }: Server): number => Number(address.split(':')[1]);

export function newFolder(base: string, name: string): string {
  const folder = path.join(base, name);
  mkdirSync(folder, { recursive: true });
  return folder;
}

export function hasCNode(): boolean {
  const isInstalled = spawnSync('dqlite-demo', ['--help']).error === undefined;
  if (!isInstalled) console.error('dqlite-demo is not installed (Debian: apt-get install go-dqlite): left out');
  return isInstalled;
}

/** Runs the load generator of `load.ts`. */
export function load(
  { address, secret, hasOneWriter }: Omit<Server, 'children'>,
  workload: WorkloadName,
  connections: number,
  seconds: number,
): Promise<LoadResult> {
  const args = [address, workload, String(connections), String(seconds), hasOneWriter ? 'one-writer' : ''];
  return runScript('load', args, { DQLITE_SECRET: secret });
}

export async function startOurs(folder: string): Promise<Server> {
  const node = await startNode(folder, []);
  return { address: node.address, children: [node.child!] };
}

export async function startEncrypted(folder: string): Promise<Server> {
  const secret = createSecret();
  const file = path.join(folder, 'cluster.secret');
  writeFileSync(file, secret, { mode: 0o600 });
  const node = await startNode(path.join(folder, 'data'), ['--secret-file', file]);
  return { address: node.address, children: [node.child!], secret };
}

/** Starts three voters. The first is the leader. */
export async function startOurCluster(
  folder: string,
  args: readonly string[],
  root?: string,
  route?: Route,
): Promise<Server> {
  const nodes = await startCluster(folder, CLUSTER_SIZE, args, root, route);
  return { address: nodes[0]!.bindAddress, children: nodes.map(({ child }) => child!) };
}

/** Returns the process id of the current leader of a cluster from `startOurCluster`. */
export async function leaderPid({ address, children }: Server): Promise<number> {
  const { id } = await administer({ servers: [address] }).leader();
  return children[Number(id) - 1]!.pid!;
}

async function startPeerNode(folder: string, join: readonly string[]): Promise<Server> {
  const address = `127.0.0.1:${await freePort()}`;
  const api = ['--api', `127.0.0.1:${await freePort()}`];
  const joins = join.flatMap(member => ['--join', member]);
  const child = spawn('dqlite-demo', [...api, '--db', address, '--dir', folder, ...joins], { stdio: 'ignore' });
  return { address, children: [child], hasOneWriter: true };
}

/** Starts Debian's C node, and waits until it is the leader and a setup statement succeeds. */
export async function startPeer(folder: string): Promise<Server> {
  const server = await startPeerNode(folder, []);
  await eventually(() => load(server, 'read', 1, 0.01));
  return server;
}

/** Starts three C nodes as voters. The first is the leader. */
export async function startPeerCluster(folder: string): Promise<Server> {
  const first = await startPeer(newFolder(folder, '1'));
  const children = [...first.children];
  const admin = administer({ servers: [first.address] });
  for (let number = 2; number <= CLUSTER_SIZE; number++) {
    const { address, children: more } = await startPeerNode(newFolder(folder, String(number)), [first.address]);
    children.push(...more);
    // In a cluster of two, it stays a spare unless it is promoted.
    await eventually(async () => {
      const server = (await admin.servers()).find(one => one.address === address);
      if (server === undefined) throw new Error(`${address} has not joined`);
      if (server.role !== 'voter') await admin.assign(server.id, 'voter');
    });
  }
  return { ...first, children };
}

export async function stop({ children, stopSignal }: Server): Promise<void> {
  for (const child of children) await stopProcess(child, stopSignal);
}

export async function eventually(attempt: () => Promise<unknown>): Promise<void> {
  const endMs = performance.now() + START_MS;
  for (;;) {
    try {
      await attempt();
      return;
    } catch (error) {
      if (performance.now() > endMs) throw error;
      await new Promise(resolve => setTimeout(resolve, POLL_MS));
    }
  }
}
