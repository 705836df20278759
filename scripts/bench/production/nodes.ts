/** Three nodes for the production benchmark. */

import { existsSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createSecret } from '../../../src/base/host/index.ts';
import { administer, connect } from '../../../src/client/index.ts';
import { MERGE_DELAY_MS, SHORTEST_PERIOD_MS } from '../../../src/recovery/archive/maintenance/merge-plan.ts';
import { freePort } from '../../../test/support/ports.ts';
import { NodeProcess, startCluster } from '../cluster.ts';
import { dqliteDatabase, type Database } from '../database.ts';
import { stopProcess } from '../processes.ts';
import { newFolder } from '../servers.ts';
import { CONNECTIONS, until, type Start, type System } from './system.ts';
import type { Volumes } from './volume.ts';

/** This budget gives a cache of 64 MiB. Changed pages can take as much again. */
const MEMORY = ['--max-memory-bytes', '640MiB'];
const CLIENT = {
  database: 'bench.db',
  maxConnections: CONNECTIONS,
  idleTimeoutMs: 3_600_000,
  acquireTimeoutMs: 60_000,
  busyTimeoutMs: 60_000,
};

/**
 * Returns a script that makes the archive's work start at the same point in every round. It sets the clock to just after a
 * merge, and holds the first part of the base snapshot until SIGUSR2, so that the nodes can warm up before it.
 */
function timingScript(): string {
  const shiftMs = SHORTEST_PERIOD_MS - ((Date.now() - MERGE_DELAY_MS) % SHORTEST_PERIOD_MS);
  return `const { now } = Date;
    Date.now = () => now() + ${shiftMs};
    const { prototype } = require('node:worker_threads').MessagePort;
    const { postMessage } = prototype;
    const released = new Promise(resolve => process.on('SIGUSR2', resolve));
    released.then(() => (prototype.postMessage = postMessage));
    prototype.postMessage = function (...args) {
      if (Object.values(args[0] ?? {}).includes('packPart')) released.then(() => this.postMessage(...args));
      else postMessage.apply(this, args);
    };`;
}

/** Returns the names of the parts of each base snapshot. */
function listUploads(archive: string): string[][] {
  return readdirSync(archive)
    .map(cluster => path.join(archive, cluster, 'state'))
    .filter(state => existsSync(state))
    .flatMap(state => readdirSync(state).map(snapshot => readdirSync(path.join(state, snapshot))));
}

async function backUp(archive: string, nodes: readonly NodeProcess[]): Promise<void> {
  if (listUploads(archive).length > 0) throw new Error('the base snapshot began early: update timingScript');
  for (const { child } of nodes) child!.kill('SIGUSR2');
  await until('the base snapshot', () => {
    const uploads = listUploads(archive);
    return uploads.length > 0 && uploads.every(parts => parts.some(part => part.endsWith('.index')));
  });
}

function hasSnapshot({ directory }: NodeProcess): boolean {
  const names = readdirSync(directory);
  return names.some(name => name.startsWith('snapshot-') && names.includes(`${name}.meta`));
}

async function startNodes(
  directory: string,
  volumes: Volumes,
  servers: readonly string[],
  root: string | undefined,
  flags: readonly string[],
): Promise<System> {
  const secretFile = path.join(directory, 'cluster.secret');
  writeFileSync(secretFile, createSecret(), { mode: 0o600 });
  const script = path.join(directory, 'timing.cjs');
  writeFileSync(script, timingScript());
  const archive = newFolder(directory, 'archive');
  const args = [...MEMORY, ...flags, '--join', servers.join(), '--secret-file', secretFile, '--archive', archive];
  const start = async (address: string, position: number): Promise<NodeProcess> => {
    const id = position + 1;
    const node = new NodeProcess(BigInt(id), address, path.join(directory, String(id)), args, root);
    const options = `${process.env['NODE_OPTIONS'] ?? ''} --require ${JSON.stringify(script)}`;
    await node.start({ ...volumes.attach(node.directory), NODE_OPTIONS: options });
    return node;
  };
  const nodes = await Promise.all(servers.map(start));
  const client = await connect({ ...CLIENT, servers, secretFile });
  const optimistic = await connect({ ...CLIENT, servers, secretFile, optimistic: true });
  const findLeader = async (): Promise<NodeProcess> => {
    const { id } = await administer({ servers, secretFile }).leader();
    return nodes.find(node => node.id === id)!;
  };
  return {
    db: dqliteDatabase(client),
    optimistic: dqliteDatabase(optimistic),
    leader: () => findLeader().then(node => ({ directory: node.directory, pid: node.child!.pid! })),
    backUp: () => backUp(archive, nodes),
    async copyToNewMember() {
      const node = await start(`127.0.0.1:${await freePort()}`, nodes.length);
      await until('the new member to receive a snapshot', () => hasSnapshot(node));
      await node.kill();
    },
    failOver: async () => stopProcess((await findLeader()).child, 'SIGKILL'),
    async stop() {
      await Promise.all([client.close(), optimistic.close()]);
      await Promise.all(nodes.map(({ child }) => stopProcess(child, 'SIGKILL')));
    },
  };
}

export async function loadNodes(
  directory: string,
  load: (db: Database) => Promise<void>,
  root?: string,
  flags: readonly string[] = [],
): Promise<Start> {
  const nodes = await startCluster(directory, 3, MEMORY, root);
  const servers = nodes.map(({ address }) => address);
  const client = await connect({ ...CLIENT, servers });
  await load(dqliteDatabase(client));
  await client.close();
  await Promise.all(nodes.map(node => node.stop()));
  return (copy, volumes) => startNodes(copy, volumes, servers, root, flags);
}
