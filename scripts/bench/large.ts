/** Measures nodes whose databases are much larger than their memory. The operating system does not enforce their limit. */

import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { nodejsHost } from '../../src/base/host/index.ts';
import { administer, type Client } from '../../src/client/index.ts';
import { forkInstantly } from '../../src/recovery/index.ts';
import { median } from '../../test/support/median.ts';
import { startCluster, startNode, type NodeProcess } from './cluster.ts';
import { fill, logGrowth, open, pageFileMib, readOne, ROWS_PER_MIB, updateOne } from './large-data.ts';
import { interleave, repeat, timed, type Benchmark, type Plan } from './plan.ts';
import { output, residentMib, scriptPath } from './processes.ts';

const ARGS = ['--max-memory-bytes', '512MiB'];
const IDLE_MS = 10_000;
const REBUILD = `BEGIN; CREATE TABLE next (id INTEGER PRIMARY KEY, n INTEGER NOT NULL, data BLOB);
  INSERT INTO next SELECT * FROM item; DROP TABLE item; ALTER TABLE next RENAME TO item; COMMIT`;

async function restartMs(node: NodeProcess): Promise<number> {
  await node.stop();
  return timed(() => node.start());
}

async function serve(base: string, { size: mib, seconds, rounds }: Plan): Promise<void> {
  const node = await startNode(path.join(base, 'large'), ARGS);
  const empty = await startNode(path.join(base, 'empty'), ARGS);
  const db = await open([node]);
  let rows = 0;
  const fillMs = await timed(async () => (rows = await fill(db, mib)));
  console.log(`filled ${mib} MiB in ${fillMs} ms; peak ${residentMib(node)} MiB`);
  const rate = async (work: typeof readOne): Promise<number> =>
    Math.round((await repeat(8, { seconds }, () => work(db, rows))).rate);
  console.log(`8 callers: ${await rate(readOne)} reads/s, ${await rate(updateOne)} updates/s`);
  const scanMs = await timed(() => db.query('SELECT /*+ MAX_EXECUTION_TIME(3600000) */ sum(n) FROM item'));
  console.log(
    `scan: ${scanMs} ms; peak ${residentMib(node)} MiB; page file ${pageFileMib(path.join(base, 'large'))} MiB`,
  );
  await db.close();
  const [full, without] = (await interleave([node, empty], rounds, restartMs)).map(median);
  console.log(`restart: ${full} ms; with an empty directory ${without} ms`);
}

async function maintain(base: string, { size: mib }: Plan): Promise<void> {
  const nodes = await startCluster(base, 3, ARGS);
  const [db, reader] = [await open(nodes), await open(nodes)];
  const rows = await fill(db, mib);
  for (const [name, sql] of Object.entries({ VACUUM: 'VACUUM', rebuild: REBUILD })) {
    let isOver = false;
    let slowestMs = 0;
    const reads = (async (): Promise<number> => {
      let count = 0;
      for (; !isOver; count++, await setTimeout(10))
        slowestMs = Math.max(slowestMs, await timed(() => readOne(reader, rows)));
      return count;
    })();
    const ms = await timed(() => db.exec(sql).finally(() => (isOver = true)));
    console.log(`${name}: ${ms} ms; ${await reads} reads meanwhile, the slowest ${slowestMs} ms`);
    console.log(`  peaks ${nodes.map(node => residentMib(node)).join(', ')} MiB`);
    await killHalfway(base, nodes, db, sql, rows);
  }
}

/** Kills the leader when half of the statement's pages are in the log, and then repeats the statement. */
async function killHalfway(
  base: string,
  nodes: readonly NodeProcess[],
  db: Client,
  sql: string,
  rows: number,
): Promise<void> {
  const admin = administer({ servers: nodes.map(({ address }) => address) });
  const { address } = await admin.leader();
  const leader = nodes.find(node => node.address === address)!;
  const follower = path.join(base, String(nodes.find(node => node !== leader)!.id));
  const outcome = db.exec(sql).then(
    () => 'committed',
    (error: Error) => error.message,
  );
  await logGrowth(follower, rows / ROWS_PER_MIB / 2);
  const peak = residentMib(leader);
  await leader.kill();
  console.log(`  leader killed halfway, with a peak of ${peak} MiB: ${await outcome}`);
  await leader.start();
  const ms = await timed(() => db.exec(sql));
  const [found] = await db.query<{ count: number }>('SELECT count(*) count FROM item');
  if (found!.count !== rows) throw new Error(`${found!.count} of ${rows} rows are left`);
  console.log(`  repeated in ${ms} ms, all rows present; peaks ${nodes.map(node => residentMib(node)).join(', ')} MiB`);
}

async function createMany(base: string, { size: databases }: Plan): Promise<void> {
  const node = await startNode(base, ARGS);
  const create = async (_: number, next: number): Promise<void> => {
    const db = await open([node], `tenant-${next}.db`);
    await db.exec('BEGIN; CREATE TABLE t (data); INSERT INTO t VALUES (randomblob(8000)); COMMIT');
    await db.close();
  };
  const ms = await timed(() => repeat(8, { calls: databases }, create));
  console.log(`created ${databases} databases in ${ms} ms; peak ${residentMib(node)} MiB`);
  const startMs = await restartMs(node);
  await setTimeout(IDLE_MS);
  console.log(`restart: ${startMs} ms; idle ${residentMib(node, 'VmRSS')} MiB`);
}

async function fork(base: string, { size: mib, rounds }: Plan): Promise<void> {
  const node = await startNode(base, ARGS);
  const db = await open([node], 'source.db');
  const rows = await fill(db, mib);
  await db.close();
  for (let round = 1; round <= rounds; round++) {
    const target = { host: nodejsHost(), servers: [node.address], database: `copy-${round}.db` };
    const ms = await timed(() => forkInstantly('source.db', target));
    const copy = await open([node], target.database);
    await updateOne(copy, rows);
    await copy.close();
    const sizes = `page file ${pageFileMib(base)} MiB; peak ${residentMib(node)} MiB`;
    console.log(`fork ${round} of ${mib} MiB: ${ms} ms; ${sizes}`);
  }
}

export const large: Benchmark = {
  summary: 'Peak memory of a node with a limit of 512 MiB that stores, reads and updates --size MiB',
  defaults: { size: 2048, seconds: 10, rounds: 5 },
  measure: serve,
};

export const maintenance: Benchmark = {
  summary: 'Peak memory of VACUUM and a table rebuild of --size MiB, also with the leader killed halfway',
  defaults: { size: 2048 },
  measure: maintain,
};

export const many: Benchmark = {
  summary: 'Memory of a node with --size small databases, also after a restart',
  defaults: { size: 10_000 },
  measure: createMany,
};

export const forks: Benchmark = {
  summary: 'The time to fork a database of --size MiB',
  defaults: { size: 1024, rounds: 5 },
  measure: fork,
};

export const cold: Benchmark = {
  summary: 'The synchronous driver on --size MiB with a cache of 16 MiB, compared with better-sqlite3 (from NODE_PATH)',
  defaults: { size: 480 },
  // The node of the synchronous driver stops only when its process exits.
  measure: async (directory, { size }) =>
    console.log(await output(process.execPath, [scriptPath('cold-reads'), directory, String(size)])),
};
