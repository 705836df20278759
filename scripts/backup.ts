/**
 * Measures what an archive costs a node, and compares it with Litestream's replica of the same writes. Both nodes take
 * turns, so that a change of the machine's speed meets both.
 */

import { execFileSync, spawn } from 'node:child_process';
import {
  closeSync,
  fstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  statSync,
} from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseChunk } from '../src/recovery/archive/format/names.ts';
import { numberOption, UsageError } from '../src/cli/usage.ts';
import { connect, type Client } from '../src/client/index.ts';
import { SeededRandom } from '../src/base/lib/random.ts';
import { Node } from '../src/node/index.ts';
import { listMoments, openPast } from '../src/recovery/point-in-time/index.ts';
import { SourceDatabase } from '../src/recovery/index.ts';
import { shiftedHost } from '../test/support/faults/shifted-clock.ts';
import { until } from '../test/support/wait.ts';
import { freePort, NodeProcess } from './bench/cluster.ts';
import { median } from './bench/medians.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `node dist/scripts/backup.js [--rounds N] [--litestream PROGRAM] [--workload NAME] [--rate N] [--seconds N] [--settle N]

Compares a node with an archive to one without: CPU time of the main thread for each write, and the write rate at a load that
leaves CPU time free. Then runs a workload, and shows the size of the archive before and after merging, its number of restore
points, and how long a restore takes. Needs Linux.

  --rounds N              pairs of rounds of 2 s (default 20); the median counts. 0 leaves this out
  --litestream PROGRAM    run the same workload under Litestream, with the program sqlite3
  --workload NAME         append (default): insert rows into a table without an index
                          mixed: insert rows and update random ones, in a table with two indexes
  --rate N                transactions a second (default 1000)
  --seconds N             for how long (default 10)
  --settle N              seconds that Litestream keeps running afterwards (default 3). It compacts within about 400`;

const TEXT = { type: 'string' } as const;
const { values } = scriptArguments(
  { rounds: TEXT, litestream: TEXT, workload: TEXT, rate: TEXT, seconds: TEXT, settle: TEXT },
  USAGE,
);
const option = (name: 'rounds' | 'rate' | 'seconds' | 'settle', min: number): number | undefined =>
  orUsage(USAGE, () => numberOption(name, values[name], [min, 100_000]));
const [rounds, rate, seconds, settle] = [
  option('rounds', 0) ?? 20,
  option('rate', 1) ?? 1000,
  option('seconds', 1) ?? 10,
  option('settle', 0) ?? 3,
];
const isMixed = orUsage(USAGE, () => {
  const { workload = 'append' } = values;
  if (workload !== 'append' && workload !== 'mixed') throw new UsageError('--workload is append or mixed');
  return workload === 'mixed';
});

const ROUND_MS = 2000;
const CALLERS = 16;
/** Each caller rests between two writes, so that the processor is not full. */
const REST_MS = 20;
const ROWS = rate * seconds;
const TABLE = 'CREATE TABLE visit (id INTEGER PRIMARY KEY, page TEXT, at TEXT)';
const SCHEMA = isMixed ? `${TABLE}; CREATE INDEX by_page ON visit (page); CREATE INDEX by_time ON visit (at)` : TABLE;
const MERGED_MS = 60_000;
const ARCHIVED_MS = 3000;
const TICKS_PER_SECOND = 100;

const folder = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-backup-'));
const archive = path.join(folder, 'archive');
const nodes: NodeProcess[] = [];

async function startNode(name: string, args: readonly string[]): Promise<{ node: NodeProcess; db: Client }> {
  const node = new NodeProcess(1n, `127.0.0.1:${await freePort()}`, path.join(folder, name), args);
  nodes.push(node);
  await node.start();
  const db = await connect({ servers: [node.address], database: 'app.db' });
  await db.exec(TABLE);
  return { node, db };
}

/** Processor time of the main thread, in milliseconds. */
function mainThreadMs({ child }: NodeProcess): number {
  const fields = readFileSync(`/proc/${child!.pid}/task/${child!.pid}/stat`, 'utf8').split(') ')[1]!.split(' ');
  return ((Number(fields[11]) + Number(fields[12])) * 1000) / TICKS_PER_SECOND;
}

const write = (db: Client, number: number): Promise<unknown> =>
  db.exec('INSERT INTO visit (page, at) VALUES (?, ?)', [`/page/${number % 100}`, new Date()]);

async function round({ node, db }: { node: NodeProcess; db: Client }): Promise<{ rate: number; costMs: number }> {
  const [startMs, usedMs] = [performance.now(), mainThreadMs(node)];
  let writes = 0;
  const caller = async (): Promise<void> => {
    while (performance.now() - startMs < ROUND_MS) {
      await write(db, writes++);
      await sleep(REST_MS);
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return { rate: (writes * 1000) / (performance.now() - startMs), costMs: (mainThreadMs(node) - usedMs) / writes };
}

async function compareCosts(): Promise<void> {
  const [plain, archived] = [await startNode('plain', []), await startNode('archived', ['--archive', archive])];
  const both = [plain, archived].map(side => ({ side, rates: [] as number[], costs: [] as number[] }));
  for (let number = -1; number < rounds; number++) {
    for (const { side, rates, costs } of number % 2 === 0 ? both : both.toReversed()) {
      const { rate, costMs } = await round(side);
      if (number < 0) continue; // warms up
      rates.push(rate);
      costs.push(costMs);
    }
  }
  const [without, with_] = both.map(({ rates, costs }) => ({ rate: median(rates), costMs: median(costs) }));
  const ratio = (a: number, b: number): string => (a / b).toFixed(2);
  console.log(
    `main thread for each write: ${with_!.costMs.toFixed(3)} ms with an archive, ${without!.costMs.toFixed(3)} ms without, ratio ${ratio(with_!.costMs, without!.costMs)}`,
  );
  console.log(
    `writes a second: ${with_!.rate.toFixed(0)} with an archive, ${without!.rate.toFixed(0)} without, ratio ${ratio(with_!.rate, without!.rate)}`,
  );
  for (const { db } of [plain, archived]) await db.close();
  for (const node of nodes.splice(0)) await node.stop();
}

function filesIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .map(name => path.join(directory, name))
    .filter(file => statSync(file, { throwIfNoEntry: false })?.isFile());
}

function megabytesIn(directory: string): string {
  return (filesIn(directory).reduce((sum, file) => sum + statSync(file).size, 0) / 1e6).toFixed(2);
}

async function report(name: string, directory: string, moments: number, restoreMs: number): Promise<void> {
  const restored = openSync(path.join(folder, `${name}.db`), 'r');
  const read = (target: Uint8Array, offset: number): number => readSync(restored, target, 0, target.length, offset);
  const source = await SourceDatabase.open({ main: { size: fstatSync(restored).size, read } });
  const [[rows]] = source.texts('SELECT count(*) FROM visit') as [[string]];
  source.close();
  closeSync(restored);
  const inserted = isMixed ? Math.ceil(ROWS / 2) : ROWS;
  if (Number(rows) !== inserted) throw new Error(`${name} has restored ${rows} of ${inserted} rows`);
  const time = (restoreMs / 1000).toFixed(1);
  console.log(`${name}: ${megabytesIn(directory)} MB, ${moments} restore points, restored in ${time} s`);
}

/** Runs the workload's transactions at its rate. Both programs get the same ones. */
async function paced(run: (sql: string) => unknown): Promise<void> {
  const random = new SeededRandom(1);
  const startMs = performance.now();
  for (let i = 0; i < ROWS; i++) {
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

async function measureArchive(): Promise<void> {
  const place = path.join(folder, 'workload');
  const host = shiftedHost();
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({ address, directory: path.join(folder, 'rows'), archive: place, host });
  const db = await node.connect('app.db');
  await db.exec(SCHEMA);
  await paced(sql => db.exec(sql));
  await sleep(ARCHIVED_MS);
  console.log(`archive before its last merge: ${megabytesIn(place)} MB`);
  // Skip ahead to the next hour. Each commit wakes the archiver.
  host.advance(3_600_000 + 60_000);
  const isMerged = async (): Promise<boolean> => {
    host.advance(31_000);
    await db.exec('PRAGMA user_version = ' + String(Date.now() % 1_000_000));
    await sleep(ARCHIVED_MS);
    const hourAgoMs = host.clock.wallMs() - 3_600_000;
    const old = filesIn(place).filter(file => (parseChunk(path.basename(file))?.toMs ?? Infinity) < hourAgoMs);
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
    'archive',
    place,
    spans.reduce((sum, { first, last }) => sum + last - first + 1, 0),
    restoreMs,
  );
}

async function measureLitestream(program: string): Promise<void> {
  const replica = path.join(folder, 'replica');
  mkdirSync(replica);
  const file = path.join(folder, 'plain.db');
  const shell = spawn('sqlite3', [file], { stdio: ['pipe', 'ignore', 'inherit'] });
  const run = (sql: string): void => void shell.stdin.write(`${sql};\n`);
  run(`PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA busy_timeout = 5000; ${SCHEMA}`);
  await sleep(ARCHIVED_MS);
  const replicate = spawn(program, ['replicate', '-log-level', 'error', file, `file://${replica}`], {
    stdio: 'inherit',
  });
  await sleep(ARCHIVED_MS);
  await paced(run);
  shell.stdin.end();
  await new Promise(resolve => shell.once('exit', resolve));
  await sleep(1000 * settle);
  replicate.kill('SIGINT');
  await new Promise(resolve => replicate.once('exit', resolve));
  const startMs = performance.now();
  execFileSync(program, ['restore', '-o', path.join(folder, 'Litestream.db'), `file://${replica}`], {
    stdio: 'ignore',
  });
  const restoreMs = performance.now() - startMs;
  // A file has the transactions from one number to another. One can go back to the end of each.
  const ends = filesIn(replica).flatMap(name => /-([\da-f]{16})\.ltx$/.exec(name)?.[1] ?? []);
  await report('Litestream', replica, new Set(ends).size, restoreMs);
}

try {
  if (rounds > 0) await compareCosts();
  await measureArchive();
  if (values.litestream !== undefined) await measureLitestream(values.litestream);
} finally {
  for (const node of nodes) await node.stop();
  rmSync(folder, { recursive: true });
}
