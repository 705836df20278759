/**
 * Measures what an archive costs a node, and compares it with Litestream's replica of the same writes. The two nodes alternate,
 * so that a change in the machine's speed affects both.
 */

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, fstatSync, mkdirSync, openSync, readdirSync, readSync, statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseChunkName } from '../../src/recovery/archive/format/names.ts';
import { connect } from '../../src/client/index.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { Node } from '../../src/node/index.ts';
import { listMoments, openPast } from '../../src/recovery/point-in-time/index.ts';
import { SourceDatabase } from '../../src/recovery/index.ts';
import { shiftedHost } from '../../test/support/faults/shifted-clock.ts';
import { until } from '../../test/support/wait.ts';
import { freePort } from '../../test/support/ports.ts';
import { startNode } from './cluster.ts';
import { interleave, repeat, type Benchmark } from './plan.ts';
import { mainThreadUs, stopProcess } from './processes.ts';
import { newFolder } from './servers.ts';
import { medianCell, ratioCell, type Table } from './tables.ts';

const ROUND_SECONDS = 2;
const CALLERS = 16;
/** Each caller pauses between writes, so that the CPU is not saturated. */
const REST_MS = 20;
const TABLE = 'CREATE TABLE visit (id INTEGER PRIMARY KEY, page TEXT, at TEXT)';
const INDEXED = `${TABLE}; CREATE INDEX by_page ON visit (page); CREATE INDEX by_time ON visit (at)`;
const MERGED_MS = 60_000;
const ARCHIVED_MS = 3000;

/** Inserts into a table without an index, or, if mixed, inserts and updates in a table with two indexes. */
interface Workload {
  readonly folder: string;
  readonly isMixed: boolean;
  /** Transactions per second. */
  readonly rate: number;
  readonly transactions: number;
}

async function compareCosts(folder: string, rounds: number): Promise<Table> {
  const sides = [];
  for (const args of [['--archive', path.join(folder, 'archive')], []]) {
    const node = await startNode(path.join(folder, String(sides.length)), args);
    const db = await connect({ servers: [node.address], database: 'app.db' });
    await db.exec(TABLE);
    sides.push({ node, db });
  }
  const all = await interleave(sides, 1 + rounds, async ({ node, db }) => {
    const startUs = mainThreadUs(node);
    const { calls, rate } = await repeat(CALLERS, { seconds: ROUND_SECONDS }, async (_, number) => {
      await db.exec('INSERT INTO visit (page, at) VALUES (?, ?)', [`/page/${number % 100}`, new Date()]);
      await sleep(REST_MS);
    });
    return [rate, (mainThreadUs(node) - startUs) / calls];
  });
  for (const { node } of sides) await node.stop();
  const rows = ['writes per second', 'main thread per write, µs'].map((label, field) => {
    // The first round warms up.
    const [archived, plain] = all.map(turns => turns.slice(1).map(turn => turn[field]!));
    return [label, medianCell(archived, Number), medianCell(plain, Number), ratioCell(archived, plain)];
  });
  return [['', 'with', 'without', 'with : without'], ...rows];
}

function filesIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .map(name => path.join(directory, name))
    .filter(file => statSync(file, { throwIfNoEntry: false })?.isFile());
}

function megabytesIn(directory: string): string {
  return (filesIn(directory).reduce((sum, file) => sum + statSync(file).size, 0) / 1e6).toFixed(2);
}

async function report(
  { folder, isMixed, transactions }: Workload,
  name: string,
  directory: string,
  moments: number,
  restoreMs: number,
): Promise<void> {
  const restored = openSync(path.join(folder, `${name}.db`), 'r');
  const read = (target: Uint8Array, offset: number): number => readSync(restored, target, 0, target.length, offset);
  const source = await SourceDatabase.open({ main: { size: fstatSync(restored).size, read } });
  const [[rows]] = source.queryStrings('SELECT count(*) FROM visit') as [[string]];
  source.close();
  closeSync(restored);
  const inserted = isMixed ? Math.ceil(transactions / 2) : transactions;
  if (Number(rows) !== inserted) throw new Error(`${name} has restored ${rows} of ${inserted} rows`);
  const time = (restoreMs / 1000).toFixed(1);
  console.log(`${name}: ${megabytesIn(directory)} MB, ${moments} restore points, restored in ${time} s`);
}

/** Runs the workload's transactions at its rate. Both programs get the same ones. */
async function paced({ isMixed, rate, transactions }: Workload, run: (sql: string) => unknown): Promise<void> {
  const random = new SeededRandom(1);
  const startMs = performance.now();
  for (let i = 0; i < transactions; i++) {
    const page = `'/page/${isMixed ? random.below(100_000) : i % 100}'`;
    const at = `'${new Date(Date.UTC(2026, 0) + Math.floor((i * 1000) / rate)).toISOString()}'`;
    await run(
      isMixed && i % 2 === 1
        ? `UPDATE visit SET page = ${page} WHERE id = ${1 + random.below(Math.ceil(i / 2))}`
        : `INSERT INTO visit (page, at) VALUES (${page}, ${at})`,
    );
    const earlyMs = startMs + (i * 1000) / rate - performance.now();
    if (earlyMs > 1) await sleep(earlyMs);
  }
}

async function measureArchive(workload: Workload): Promise<void> {
  const { folder, isMixed } = workload;
  const place = path.join(folder, 'workload');
  const host = shiftedHost();
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory: path.join(folder, 'rows'), archive: place, host });
  const db = await node.connect('app.db');
  await db.exec(isMixed ? INDEXED : TABLE);
  await paced(workload, sql => db.exec(sql));
  await sleep(ARCHIVED_MS);
  console.log(`archive before its last merge: ${megabytesIn(place)} MB`);
  // Skip ahead to the next hour. Each commit wakes the archiver.
  host.advance(3_600_000 + 60_000);
  const isMerged = async (): Promise<boolean> => {
    host.advance(31_000);
    await db.exec('PRAGMA user_version = ' + String(Date.now() % 1_000_000));
    await sleep(ARCHIVED_MS);
    const hourAgoMs = host.clock.wallMs() - 3_600_000;
    const old = filesIn(place).filter(file => (parseChunkName(path.basename(file))?.toMs ?? Infinity) < hourAgoMs);
    return old.length <= 1;
  };
  await until(isMerged, 'the merge', MERGED_MS);
  await db.close();
  await node.close();
  const { spans } = await listMoments({ archive: place });
  const startMs = performance.now();
  const past = await openPast({ archive: place });
  await past.save('app.db', path.join(folder, 'archive.db'));
  const restoreMs = performance.now() - startMs;
  await past.close();
  await report(
    workload,
    'archive',
    place,
    spans.reduce((sum, { first, last }) => sum + last - first + 1, 0),
    restoreMs,
  );
}

async function measureLitestream(workload: Workload, program: string, settle: number): Promise<void> {
  const { folder, isMixed } = workload;
  const replica = path.join(folder, 'replica');
  mkdirSync(replica);
  const file = path.join(folder, 'plain.db');
  const shell = spawn('sqlite3', [file], { stdio: ['pipe', 'ignore', 'inherit'] });
  const run = (sql: string): void => void shell.stdin.write(`${sql};\n`);
  run(
    `PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA busy_timeout = 5000; ${isMixed ? INDEXED : TABLE}`,
  );
  await sleep(ARCHIVED_MS);
  const replicate = spawn(program, ['replicate', '-log-level', 'error', file, `file://${replica}`], {
    stdio: 'inherit',
  });
  await sleep(ARCHIVED_MS);
  await paced(workload, run);
  shell.stdin.end();
  await once(shell, 'exit');
  await sleep(1000 * settle);
  await stopProcess(replicate, 'SIGINT');
  const startMs = performance.now();
  execFileSync(program, ['restore', '-o', path.join(folder, 'Litestream.db'), `file://${replica}`], {
    stdio: 'ignore',
  });
  const restoreMs = performance.now() - startMs;
  // Each file holds a range of transactions, and the end of each range is a restore point.
  const ends = filesIn(replica).flatMap(name => /-([\da-f]{16})\.ltx$/.exec(name)?.[1] ?? []);
  await report(workload, 'Litestream', replica, new Set(ends).size, restoreMs);
}

export const backup: Benchmark = {
  summary:
    'What an archive costs a node, and its size and restore time after --seconds of --size transactions per second',
  defaults: { rounds: 20, size: 1000, seconds: 10, workloads: ['cost', 'append'], litestream: '', settle: 3 },
  workloads: ['cost', 'append', 'mixed'],
  async measure(directory, { rounds, size: rate, seconds, workloads, litestream, settle }) {
    for (const name of workloads.filter(name => name !== 'cost')) {
      const workload = {
        folder: newFolder(directory, name),
        isMixed: name === 'mixed',
        rate,
        transactions: Math.ceil(rate * seconds),
      };
      await measureArchive(workload);
      if (litestream !== '') await measureLitestream(workload, litestream, settle);
    }
    if (!workloads.includes('cost')) return { tables: [] };
    return { tables: [['A node with and without an archive.', await compareCosts(directory, rounds)]] };
  },
};
