/** Measures how much one tenant's endless reports, bulk writes and live queries delay the other tenants. */

import { fork, type ChildProcess } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { connectMany, type Client, type Databases } from '../../src/client/index.ts';
import { startCluster } from './cluster.ts';
import type { NoiseCounts } from './noisy-tenant-load.ts';
import { repeat } from './plan.ts';
import { scriptPath, stopProcess } from './processes.ts';
import { number, percentile, percentileCells, type CaptionedTable } from './tables.ts';

const REQUESTS_PER_SECOND = 200;
const WARM_UP_SECONDS = 5;
const USUAL_SECONDS = 15;
/** The lifetime of a report (`maxStatementMs`). It includes the start of the reports, which delays the others most. */
const NOISY_SECONDS = 60;
const KINDS = ['read', 'write'] as const;

type Kind = (typeof KINDS)[number];
type Latencies = Record<Kind, number[]>;

const REQUESTS: Readonly<Record<Kind, (db: Client) => PromiseLike<unknown>>> = {
  read: db => db.sql`SELECT * FROM ticket ORDER BY id DESC LIMIT 10`,
  write: db => db.sql`INSERT INTO ticket (body) VALUES (${'x'.repeat(200)})`,
};

/** Sends requests at a fixed rate, so that a stall counts for every request that it delays. Any error ends the benchmark. */
async function measureOthers(tenants: Databases, count: number, seconds: number): Promise<Latencies> {
  const latencies: Latencies = { read: [], write: [] };
  const send = async (_: unknown, i: number): Promise<void> => {
    await sleep((1000 * i) / REQUESTS_PER_SECOND);
    const kind = KINDS[i % KINDS.length]!;
    const startMs = performance.now();
    await REQUESTS[kind](tenants.get(`tenant-${Math.floor(Math.random() * count)}`));
    latencies[kind].push(performance.now() - startMs);
  };
  await Promise.all(Array.from({ length: seconds * REQUESTS_PER_SECOND }, send));
  for (const kind of KINDS) latencies[kind].sort((a, b) => a - b);
  return latencies;
}

function nextCounts(child: ChildProcess): Promise<NoiseCounts> {
  return new Promise((resolve, reject) => {
    child.once('message', counts => resolve(counts as NoiseCounts));
    child.once('error', reject).once('exit', () => reject(new Error('the noisy tenant has failed')));
  });
}

function rowOf(kind: Kind, usual: readonly number[], noisy: readonly number[]): string[] {
  const goalMs = (5 * percentile(usual, 0.99)) / 1000 + 20;
  const cells = [usual, noisy].map(timesMs => percentileCells(timesMs, [0.5, 0.99, 1]).join(' / '));
  return [kind, ...cells, number(goalMs), percentile(noisy, 0.99) / 1000 <= goalMs ? 'yes' : 'no'];
}

export async function measureNoisyTenant(directory: string, count: number, nodeCount: number): Promise<CaptionedTable> {
  const nodes = await startCluster(directory, nodeCount, []);
  const { address } = nodes[0]!;
  const tenants = await connectMany({ servers: [address] });
  const others = count - 1;
  await repeat(16, { calls: others }, (_, i) =>
    tenants.get(`tenant-${i}`).exec('CREATE TABLE ticket (id INTEGER PRIMARY KEY, body TEXT)'),
  );
  await measureOthers(tenants, others, WARM_UP_SECONDS);
  const usual = await measureOthers(tenants, others, USUAL_SECONDS);
  const child = fork(scriptPath('noisy-tenant-load'), [address, `tenant-${others}`]);
  const before = await nextCounts(child);
  const noisy = await measureOthers(tenants, others, NOISY_SECONDS);
  child.send('counts');
  const after = await nextCounts(child);
  await stopProcess(child);
  await tenants.close();
  for (const node of nodes) await node.stop();
  return [
    `Median / 99th percentile / maximum in ms of ${number(others)} tenants on ${nodeCount === 1 ? 'one node' : 'three nodes'}, ` +
      `at ${REQUESTS_PER_SECOND} requests per second for ${NOISY_SECONDS} s. No request failed. The noisy tenant ran eight endless reports ` +
      `and ${after.bulkWrites - before.bulkWrites} writes of 10 MB, and its 1,000 live queries got ${number(after.liveResults)} results.`,
    [
      ['request', 'usual', 'with the noisy tenant', 'goal for the 99th percentile', 'met'],
      ...KINDS.map(kind => rowOf(kind, usual[kind], noisy[kind])),
    ],
  ];
}
