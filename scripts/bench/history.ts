/**
 * Writes an archive with a base snapshot of incompressible rows and two days of scattered updates, and reads yesterday's
 * state in several ways. Requires disk space for twice the archive.
 */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { nodejsHost } from '../../src/base/host/index.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { DATABASE, writeSyntheticArchive } from '../../test/support/archive/synthetic-archive.ts';
import type { Outcome, Task } from './history-load.ts';
import type { Benchmark } from './plan.ts';
import { runScript } from './processes.ts';
import { number } from './tables.ts';

const WORKLOADS = ['row', 'scan', 'file', 'directory'];
const ROW_TARGET = { ms: 5000, mib: 256 };

export const history: Benchmark = {
  summary: 'Historical queries and restores of --size MiB. Fails if one row takes more than 5 s or 256 MiB',
  defaults: { size: 1024, 'log-percent': 10, workloads: WORKLOADS },
  workloads: WORKLOADS,
  async measure(directory, { size, 'log-percent': percent, workloads }) {
    const archive = path.join(directory, 'archive');
    const target = path.join(directory, 'output');
    const databaseBytes = size * 2 ** 20;
    const { rowCount, yesterday, versionOf } = await writeSyntheticArchive(await nodejsHost().objectsAt(archive), {
      databaseBytes,
      logBytes: (databaseBytes * percent) / 100,
      nowMs: Date.now(),
      random: randomStreamFor(1, 'history'),
    });
    let id = 1;
    let sum = 0;
    for (let row = 1; row <= rowCount; row++) {
      sum += versionOf(row);
      if (versionOf(row) > 0 && row <= rowCount / 2) id = row;
    }
    const queries: Record<string, readonly [sql: string, rows: unknown]> = {
      row: [`SELECT id, version FROM t WHERE id = ${id}`, [[id, versionOf(id)]]],
      scan: ['SELECT /*+ MAX_EXECUTION_TIME(3600000) */ count(*), sum(version) FROM t', [[rowCount, sum]]],
    };
    const table = [['task', 'time (s)', 'CPU time (s)', 'peak (MiB)']];
    for (const name of workloads) {
      const [sql, rows] = queries[name] ?? [];
      const task: Task = { name, sql, archive, target, at: yesterday.toISOString(), database: DATABASE };
      const startMs = performance.now();
      const { rows: found, cpuMs, peakMib } = await runScript<Outcome>('history-load', [JSON.stringify(task)]);
      const ms = performance.now() - startMs;
      rmSync(target, { recursive: true, force: true });
      assert.deepEqual(found, rows);
      if (name === 'row' && (ms > ROW_TARGET.ms || peakMib > ROW_TARGET.mib)) {
        throw new Error(`one row took ${number(ms)} ms and ${peakMib} MiB`);
      }
      table.push([name, ...[ms / 1000, cpuMs / 1000, peakMib].map(number)]);
    }
    return { tables: [[`${size} MiB in ${number(rowCount)} rows, and a log of ${percent}% of that.`, table]] };
  },
};
