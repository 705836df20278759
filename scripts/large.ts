/** Measures nodes whose databases are much larger than their memory. */

import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { forkInstantly } from '../src/recovery/index.ts';
import { numberOption, UsageError } from '../src/cli/usage.ts';
import { administer, type Client } from '../src/client/index.ts';
import { nodeHost } from '../src/base/host/index.ts';
import { freePort, NodeProcess, startCluster } from './bench/cluster.ts';
import { median } from './bench/medians.ts';
import {
  fill,
  logGrowth,
  open,
  pageFileMib,
  readOne,
  repeat,
  residentMib,
  timed,
  updateOne,
} from './large/workload.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `npm run large -- [options]

Runs nodes with --max-memory-bytes 512MiB, and prints their peak resident memory. Linux only.

  --only NAME    serve: fills one node, reads and updates random rows, and restarts it (default)
                 maintenance: VACUUM and a table rebuild on three nodes, each once with the leader killed halfway
                 many: creates many small databases, restarts the node and leaves it idle
                 cold: point reads and scans with the synchronous driver, compared with better-sqlite3 (from NODE_PATH)
                 fork: copies a database five times on one node
  --mib N        the size of the database (default 2048; for "fork" 1024; for "cold" 480, which is 30 times the cache)
  --databases N  the number of databases for "many" (default 10000)`;

const ARGS = ['--max-memory-bytes', '512MiB'];
const DEFAULT_MIB: Readonly<Record<string, number>> = { cold: 480, fork: 1024 };
const LOAD_MS = 10_000;
const REBUILD = `BEGIN; CREATE TABLE next (id INTEGER PRIMARY KEY, n INTEGER NOT NULL, data BLOB);
  INSERT INTO next SELECT * FROM item; DROP TABLE item; ALTER TABLE next RENAME TO item; COMMIT`;

const TEXT = { type: 'string' } as const;
const { values } = scriptArguments({ only: TEXT, mib: TEXT, databases: TEXT }, USAGE);
const mib = orUsage(USAGE, () => numberOption('mib', values.mib, [8, 1e6])) ?? DEFAULT_MIB[values.only ?? ''] ?? 2048;
const databases = orUsage(USAGE, () => numberOption('databases', values.databases, [1, 1e6])) ?? 10_000;
const SCENARIOS = new Map(Object.entries({ serve, maintenance, many, fork, cold }));
const scenario = orUsage(USAGE, () => {
  const chosen = SCENARIOS.get(values.only ?? 'serve');
  if (chosen === undefined) throw new UsageError(`--only must be one of ${[...SCENARIOS.keys()].join(', ')}`);
  return chosen;
});

const base = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-large-'));
const nodes: NodeProcess[] = [];

async function startSingle(name: string): Promise<NodeProcess> {
  const node = new NodeProcess(1n, `127.0.0.1:${await freePort()}`, path.join(base, name), ARGS);
  nodes.push(node);
  await node.start();
  return node;
}

async function restartMs(node: NodeProcess): Promise<number> {
  await node.stop();
  return timed(() => node.start());
}

async function serve(): Promise<void> {
  const [node, empty] = [await startSingle('large'), await startSingle('empty')];
  const db = await open([node]);
  let rows = 0;
  const fillMs = await timed(async () => (rows = await fill(db, mib)));
  console.log(`filled ${mib} MiB in ${fillMs} ms; peak ${residentMib(node)} MiB`);
  const rate = async (work: typeof readOne): Promise<number> => {
    const endMs = performance.now() + LOAD_MS;
    const calls = await repeat(
      8,
      () => work(db, rows),
      () => performance.now() > endMs,
    );
    return Math.round((calls * 1000) / LOAD_MS);
  };
  console.log(`8 callers: ${await rate(readOne)} reads/s, ${await rate(updateOne)} updates/s`);
  const scanMs = await timed(() => db.query('SELECT /*+ MAX_EXECUTION_TIME(3600000) */ sum(n) FROM item'));
  console.log(
    `scan: ${scanMs} ms; peak ${residentMib(node)} MiB; page file ${pageFileMib(path.join(base, 'large'))} MiB`,
  );
  await db.close();
  const times = { large: [] as number[], empty: [] as number[] };
  for (let round = 0; round < 5; round++) {
    times.large.push(await restartMs(node));
    times.empty.push(await restartMs(empty));
  }
  console.log(`restart: ${median(times.large)} ms; with an empty directory ${median(times.empty)} ms`);
}

async function maintenance(): Promise<void> {
  nodes.push(...(await startCluster(base, 3, ARGS)));
  const [db, reader] = [await open(nodes), await open(nodes)];
  const rows = await fill(db, mib);
  for (const [name, sql] of Object.entries({ VACUUM: 'VACUUM', rebuild: REBUILD })) {
    let isOver = false;
    let slowestMs = 0;
    const read = async (): Promise<void> => {
      slowestMs = Math.max(slowestMs, await timed(() => readOne(reader, rows)));
      await setTimeout(10);
    };
    const reads = repeat(1, read, () => isOver);
    const ms = await timed(() => db.exec(sql).finally(() => (isOver = true)));
    console.log(`${name}: ${ms} ms; ${await reads} reads meanwhile, the slowest ${slowestMs} ms`);
    console.log(`  peaks ${nodes.map(node => residentMib(node)).join(', ')} MiB`);
    await killHalfway(db, sql, rows);
  }
  await Promise.all([db.close(), reader.close()]);
}

/** Kills the leader when half of the statement's pages are in the log, and then repeats the statement. */
async function killHalfway(db: Client, sql: string, rows: number): Promise<void> {
  const admin = administer({ servers: nodes.map(({ address }) => address) });
  const { address } = await admin.leader();
  const leader = nodes.find(node => node.address === address)!;
  const follower = path.join(base, String(nodes.find(node => node !== leader)!.id));
  const outcome = db.exec(sql).then(
    () => 'committed',
    (error: Error) => error.message,
  );
  await logGrowth(follower, mib / 2);
  const peak = residentMib(leader);
  await leader.kill();
  console.log(`  leader killed halfway, with a peak of ${peak} MiB: ${await outcome}`);
  await leader.start();
  const ms = await timed(() => db.exec(sql));
  const [found] = await db.query<{ count: number }>('SELECT count(*) count FROM item');
  if (found!.count !== rows) throw new Error(`${found!.count} of ${rows} rows are left`);
  console.log(`  repeated in ${ms} ms, all rows present; peaks ${nodes.map(node => residentMib(node)).join(', ')} MiB`);
}

async function many(): Promise<void> {
  const node = await startSingle('many');
  let next = 0;
  const create = async (): Promise<void> => {
    const db = await open([node], `tenant-${next++}.db`);
    await db.exec('BEGIN; CREATE TABLE t (data); INSERT INTO t VALUES (randomblob(8000)); COMMIT');
    await db.close();
  };
  const ms = await timed(() => repeat(8, create, () => next >= databases));
  console.log(`created ${databases} databases in ${ms} ms; peak ${residentMib(node)} MiB`);
  const startMs = await restartMs(node);
  await setTimeout(LOAD_MS);
  console.log(`restart: ${startMs} ms; idle ${residentMib(node, 'VmRSS')} MiB`);
}

async function fork(): Promise<void> {
  const node = await startSingle('fork');
  const db = await open([node], 'source.db');
  const rows = await fill(db, mib);
  await db.close();
  for (let round = 1; round <= 5; round++) {
    const target = { host: nodeHost(), servers: [node.address], database: `copy-${round}.db` };
    const ms = await timed(() => forkInstantly('source.db', target));
    const copy = await open([node], target.database);
    await updateOne(copy, rows);
    await copy.close();
    const sizes = `page file ${pageFileMib(path.join(base, 'fork'))} MiB; peak ${residentMib(node)} MiB`;
    console.log(`fork ${round} of ${mib} MiB: ${ms} ms; ${sizes}`);
  }
}

/** Uses another process, because the node of the synchronous driver stops only when its process exits. */
async function cold(): Promise<void> {
  const program = fileURLToPath(new URL('large/cold-reads.js', import.meta.url));
  process.exitCode = spawnSync(process.execPath, [program, base, String(mib)], { stdio: 'inherit' }).status ?? 1;
}

try {
  await scenario();
} finally {
  for (const node of nodes) await node.stop();
  rmSync(base, { recursive: true, force: true });
}
