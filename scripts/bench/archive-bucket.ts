/** Real nodes and restores against a slow bucket that holds a simulated month of history. */

import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { DAY_MS } from '../../src/recovery/archive/archived-node.ts';
import { parseChunkName } from '../../src/recovery/archive/format/names.ts';
import { connect } from '../../src/client/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost, silentLogger } from '../../src/base/host/index.ts';
import { Log } from '../../src/core/log/index.ts';
import { IdFile } from '../../src/core/replica/id-file.ts';
import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { MonthsRun } from '../../test/simulation/archive-months.ts';
import { CLUSTER, type ArchiveWorld } from '../../test/simulation/archive-world.ts';
import { FakeS3 } from '../../test/support/archive/fake-s3.ts';
import { until } from '../../test/support/wait.ts';
import { median } from '../../test/support/median.ts';
import { freePort } from '../../test/support/ports.ts';
import { NodeProcess } from './cluster.ts';
import { interleave, type Benchmark, type Plan } from './plan.ts';

const LATENCY_MS = 100;
const KILLS = 3;
const WRITE_MS = 8000;

async function bucketWith({ objects }: ArchiveWorld): Promise<FakeS3> {
  const s3 = await FakeS3.start({ after: () => {} });
  s3.latencyMs = LATENCY_MS;
  for (const [name, { bytes }] of objects.stored) s3.objects.set(name, Buffer.from(bytes));
  return s3;
}

async function restoreMs(folder: string, { endpoint }: FakeS3): Promise<number> {
  const startMs = performance.now();
  const past = await openPast({ archive: { to: 's3://bucket', endpoint, keys: { id: 'restore', secret: 'x' } } });
  await past.saveAll(path.join(folder, 'restored'), { force: true });
  await past.close();
  return performance.now() - startMs;
}

/** Writes the directory of a node that has the simulated cluster's identity and databases. */
async function continueIn(
  directory: string,
  address: string,
  { workload, lastIndex: index, term }: ArchiveWorld,
): Promise<void> {
  const host = nodejsHost();
  const configuration = { servers: [{ id: 1n, address, role: 'voter' as const }] };
  const log = await Log.open({ ...host, directory, logger: silentLogger });
  await log.bootstrap(configuration);
  await log.storeTermAndVote(term, undefined);
  const content = workload.model.content();
  const snapshot = await log.receiveSnapshot({ index, term, configuration, configurationIndex: 1 }, content.length);
  await snapshot.push(content);
  await snapshot.finish();
  await log.installSnapshot(snapshot);
  await log.close();
  await (await IdFile.open(host.files, directory)).write({ id: 1n, address }, { cluster: CLUSTER });
}

async function startNodes(folder: string, s3: FakeS3, world: ArchiveWorld): Promise<NodeProcess[]> {
  const servers = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  await continueIn(path.join(folder, '1'), servers[0]!, world);
  const nodes = servers.map((address, i) => {
    // The bucket tells the nodes apart by their keys.
    const keys = path.join(folder, `keys${i + 1}`);
    writeFileSync(keys, `${i + 1}\nsecret\n`, { mode: 0o600 });
    const args = [
      '--join',
      servers.join(),
      '--archive',
      's3://bucket',
      '--s3-endpoint',
      s3.endpoint,
      '--s3-keys-file',
      keys,
    ];
    return new NodeProcess(BigInt(i + 1), address, path.join(folder, String(i + 1)), args);
  });
  for (const node of nodes) await node.start();
  return nodes;
}

async function measureNodes(s3: FakeS3, nodes: readonly NodeProcess[], idleMs: number): Promise<void> {
  const servers = nodes.map(({ address }) => address);
  const leader = async (): Promise<NodeProcess> => {
    await until(async () => (await clusterStatus(nodejsHost(), servers)).mayFail === 1, 'three voters');
    const { leader: found } = await clusterStatus(nodejsHost(), servers);
    return nodes.find(({ address }) => address === found?.address)!;
  };
  await leader();
  const db = await connect({ servers, database: 'app.db' });
  await db.exec('CREATE TABLE t (x)');
  await sleep(WRITE_MS);
  let [archived, maxLagMs, isWriting] = [0, 0, true];
  s3.intercept = ({ method, url }) => {
    const chunk = method === 'PUT' ? parseChunkName(path.basename(url.pathname)) : undefined;
    if (chunk === undefined || chunk.last <= archived) return;
    if (chunk.first > archived) maxLagMs = Math.max(maxLagMs, Date.now() - chunk.fromMs);
    archived = chunk.last;
  };
  const writing = (async (): Promise<void> => {
    for (; isWriting; await sleep(100)) await db.exec('INSERT INTO t VALUES (1)').catch(() => {});
  })();
  for (let kill = 0; kill < KILLS; kill++) {
    const old = await leader();
    await sleep(WRITE_MS);
    await old.kill();
    await sleep(WRITE_MS);
    await old.start();
  }
  isWriting = false;
  await writing;
  await db.close();
  console.log(`longest wait of an entry across ${KILLS} killed leaders: ${maxLagMs} ms`);
  const { id } = await leader();
  const start = s3.seen.length;
  await sleep(idleMs);
  const requests = s3.seen.slice(start).filter(({ keyId }) => keyId !== String(id)).length;
  console.log(`requests of each follower in the first idle minutes: ${requests / 2 / (idleMs / 60_000)} a minute`);
}

async function measure(folder: string, { size, rounds, seconds }: Plan): Promise<void> {
  const commitEveryMs = 1000 * size;
  const run = new MonthsRun({ count: 1, days: 30, commitEveryMs, startMs: Date.now() - 30 * DAY_MS - 60_000 });
  const { world } = run;
  const after = async (days: number): Promise<FakeS3> => {
    await world.run(() => run.writeUntil(days * DAY_MS).then(() => world.sleep(2000)));
    return bucketWith(world);
  };
  const [day, month] = [await after(1), await after(30)];
  console.log(`${world.lastIndex} entries in ${month.objects.size} objects`);
  const times = await interleave([day, month], rounds, s3 => restoreMs(folder, s3));
  const [dayMs, monthMs] = times.map(all => median(all).toFixed(0));
  console.log(`restore after a day: ${dayMs} ms, after a month: ${monthMs} ms`);
  await measureNodes(month, await startNodes(folder, month, world), 1000 * seconds);
}

export const archiveBucket: Benchmark = {
  summary: 'A slow mock bucket with a month of commits, one every --size seconds: restores, lag and idle requests',
  defaults: { size: 60, rounds: 5, seconds: 120 },
  measure,
};
