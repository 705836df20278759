/**
 * The latency of reading a cached row beside the loads of the production benchmark. One stall decides the 99th percentile
 * of a short run, so the systems alternate in short windows, and the percentiles cover all windows.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Database } from '../database.ts';
import { interleave, repeat, selected, type Benchmark, type Plan } from '../plan.ts';
import { postgresPrograms } from '../postgres.ts';
import { output } from '../processes.ts';
import { newFolder } from '../servers.ts';
import { ROWS_PER_MEGABYTE } from '../sustained-workload.ts';
import { number, percentileCells, type Tables } from '../tables.ts';
import { loadNodes } from './nodes.ts';
import { DEFAULT_MEGABYTES, offerDuring, STEADY_RATES, warmUp } from './phases.ts';
import { loadPostgres } from './postgres.ts';
import { CALLERS, checkSize, type System } from './system.ts';
import { Volumes } from './volume.ts';
import { Calls, loadAgedRows } from './workload.ts';

const LABELS = { ours: 'ours', leases: 'ours with `--leases`', postgres: 'PostgreSQL' } as const;
type SideName = keyof typeof LABELS;
const SIDES = Object.keys(LABELS) as SideName[];
const WARM_UP_SECONDS = 2;

interface Side {
  readonly name: SideName;
  readonly system: System;
  readonly volumes: Volumes;
  readonly calls: Calls;
}

const LOADS: Readonly<Record<string, (calls: Calls, db: Database, seconds: number) => Promise<unknown>>> = {
  'the steady load'(calls, db, seconds) {
    const window = sleep(1000 * seconds);
    return Promise.all([
      offerDuring(window, STEADY_RATES.transactions, () => calls.transaction(db)),
      offerDuring(window, STEADY_RATES.coldReads, () => calls.coldRead(db)),
    ]);
  },
  'cold reads': (calls, db, seconds) => repeat(CALLERS, { seconds }, () => calls.coldRead(db)),
  'cold updates': (calls, db, seconds) => repeat(CALLERS, { seconds }, () => calls.update(db)),
};

async function startSide(name: SideName, directory: string, megabytes: number): Promise<Side> {
  console.error(`loading the data: ${name}`);
  const folder = newFolder(directory, name);
  const rows = megabytes * ROWS_PER_MEGABYTE;
  let edits = 0;
  const load = async (db: Database): Promise<void> => {
    edits = await loadAgedRows(db, name === 'postgres' ? name : 'sqlite', rows);
  };
  const start = await (name === 'postgres'
    ? loadPostgres(postgresPrograms()!, folder, load)
    : loadNodes(folder, load, undefined, name === 'leases' ? ['--leases'] : []));
  await output('sync', ['-f', folder]);
  const volumes = new Volumes(folder);
  const system = await start(folder, volumes);
  const calls = new Calls(rows, edits);
  await warmUp(system, calls, WARM_UP_SECONDS);
  // A node would otherwise write its first base snapshot during the windows.
  await (system.settle?.('calls') ?? system.backUp());
  return { name, system, volumes, calls };
}

async function measureHotReader(directory: string, plan: Plan): Promise<Tables> {
  checkSize(plan.size);
  const names = selected(SIDES, ['ours', ...plan.sides]).filter(name => name !== 'postgres' || postgresPrograms());
  const sides: Side[] = [];
  for (const name of names) sides.push(await startSide(name, directory, plan.size));
  const table = [['beside', ...names.map(name => LABELS[name])]];
  for (const [label, load] of Object.entries(LOADS)) {
    const windows = await interleave(sides, plan.rounds, ({ system: { db }, volumes, calls }) =>
      volumes.limited(() => offerDuring(load(calls, db, plan.seconds), STEADY_RATES.hotReads, () => calls.hotRead(db))),
    );
    table.push([label, ...windows.map(timesMs => percentileCells(timesMs.flat(), [0.5, 0.99]).join(' / '))]);
  }
  for (const { name, system, calls } of sides) {
    await calls.verify(name, system.db);
    await system.stop();
  }
  const reads = `${STEADY_RATES.hotReads} hot reads per second on ${number(plan.size)} MB`;
  return {
    tables: [[`Median / p99 in ms of ${reads}, pooled over ${plan.rounds} windows of ${plan.seconds} s.`, table]],
  };
}

export const hotReader: Benchmark = {
  summary: 'Reads of cached rows beside the loads of production, with and without leases, compared with PostgreSQL',
  defaults: { rounds: 8, seconds: 2, size: DEFAULT_MEGABYTES, sides: ['leases', 'postgres'] },
  sides: ['leases', 'postgres'],
  limitSeconds: 420,
  modelsDisks: true,
  measure: measureHotReader,
};
