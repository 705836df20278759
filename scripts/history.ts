/** Measures the time and memory of historical queries and restores on a large archive. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { numberOption } from '../src/cli/usage.ts';
import { nodeHost } from '../src/base/host/index.ts';
import { openPast } from '../src/recovery/point-in-time/index.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `node dist/scripts/history.js [--mib N] [--log-percent N] [--only NAMES]

Writes an archive to the temporary directory: a base snapshot of incompressible rows, and two days of scattered updates.
Then reads yesterday's state in several ways, each in a new process, and prints its time and peak memory. Needs Linux, and
disk space for twice the archive. Exits with 1 if one row takes more than 5 s or 256 MiB.

  --mib N                 the size of the database (default 1024)
  --log-percent N         the size of the log, relative to the database (default 10)
  --only NAMES            a comma-separated subset of: row, scan, file, directory`;

const MIB = 1024 * 1024;
const TARGET = { ms: 5000, bytes: 256 * MIB };

interface Task {
  readonly name: string;
  readonly archive: string;
  readonly at: string;
  readonly database: string;
  readonly output: string;
  readonly sql?: string | undefined;
}

interface Outcome {
  readonly rows: unknown;
  readonly peakBytes: number;
  readonly cpuMs: number;
}

const text = { type: 'string' } as const;
const { values } = scriptArguments({ mib: text, 'log-percent': text, only: text, task: text }, USAGE);

async function perform({ name, archive, at, database, output, sql }: Task): Promise<Outcome> {
  const past = await openPast({ archive, at: new Date(at) });
  let rows: unknown;
  if (name === 'file') await past.save(database, output);
  else if (name === 'directory') await past.saveDirectory(output, '127.0.0.1:9001');
  else {
    const db = past.connect(database);
    rows = await db.query(sql!, [], { rows: 'array' });
    await db.close();
  }
  await past.close();
  // Unlike `maxRSS`, this does not include the memory of the parent process.
  const peakBytes = 1024 * Number(/VmHWM:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8'))![1]);
  const { user, system } = process.cpuUsage();
  return { rows, peakBytes, cpuMs: (user + system) / 1000 };
}

async function measure(folder: string): Promise<void> {
  // The measured processes must not load this code.
  const { DATABASE, writeSyntheticArchive } = await import('../test/support/archive/synthetic-archive.ts');
  const { streamOf } = await import('../src/base/simulation/index.ts');
  const databaseBytes = MIB * (orUsage(USAGE, () => numberOption('mib', values.mib, [1, 200_000])) ?? 1024);
  const percent = orUsage(USAGE, () => numberOption('log-percent', values['log-percent'], [1, 200])) ?? 10;
  const [archive, output] = [path.join(folder, 'archive'), path.join(folder, 'output')];
  const { rowCount, yesterday, versionOf } = await writeSyntheticArchive(await nodeHost().objectsAt(archive), {
    ...{ databaseBytes, logBytes: (databaseBytes * percent) / 100 },
    ...{ nowMs: Date.now(), random: streamOf(1, 'history') },
  });
  console.log(`${databaseBytes / MIB} MiB in ${rowCount} rows, and a log of ${percent}% of that`);
  let [id, sum] = [1, 0];
  for (let row = 1; row <= rowCount; row++) {
    sum += versionOf(row);
    if (versionOf(row) > 0 && row <= rowCount / 2) id = row;
  }
  const tasks = [
    { name: 'row', sql: `SELECT id, version FROM t WHERE id = ${id}`, rows: [[id, versionOf(id)]] },
    {
      name: 'scan',
      sql: 'SELECT /*+ MAX_EXECUTION_TIME(3600000) */ count(*), sum(version) FROM t',
      rows: [[rowCount, sum]],
    },
    { name: 'file' },
    { name: 'directory' },
  ];
  for (const { name, sql, rows } of tasks.filter(({ name }) => values.only?.split(',').includes(name) ?? true)) {
    const task: Task = { name, sql, archive, output, at: yesterday.toISOString(), database: DATABASE };
    const startMs = performance.now();
    const args = [fileURLToPath(import.meta.url), '--task', JSON.stringify(task)];
    const outcome = JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' })) as Outcome;
    const ms = performance.now() - startMs;
    rmSync(output, { recursive: true, force: true });
    assert.deepEqual(outcome.rows, rows);
    const [seconds, cpu] = [ms, outcome.cpuMs].map(value => (value / 1000).toFixed(1).padStart(6));
    console.log(
      `${name.padEnd(10)}${seconds} s ${cpu} s of CPU time ${Math.ceil(outcome.peakBytes / MIB)} MiB at peak`,
    );
    if (name === 'row' && (ms > TARGET.ms || outcome.peakBytes > TARGET.bytes)) process.exitCode = 1;
  }
}

if (values.task !== undefined) console.log(JSON.stringify(await perform(JSON.parse(values.task) as Task)));
else {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-history-'));
  await measure(folder).finally(() => rmSync(folder, { recursive: true }));
}
