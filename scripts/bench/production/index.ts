/**
 * Three nodes compared with PostgreSQL and two standbys, as people run them: with TLS, an archive, and an aged database
 * that is larger than memory, on one modeled cloud volume per server. Each round starts from a copy of the loaded data.
 */

import { renameSync, rmSync } from 'node:fs';
import path from 'node:path';
import { median } from '../../../test/support/median.ts';
import type { Database } from '../database.ts';
import { interleave, type Benchmark, type Plan } from '../plan.ts';
import { postgresPrograms } from '../postgres.ts';
import { output } from '../processes.ts';
import { newFolder } from '../servers.ts';
import { ROWS_PER_MEGABYTE } from '../sustained-workload.ts';
import { number, ratioCell, type Table, type Tables } from '../tables.ts';
import { loadNodes } from './nodes.ts';
import { DEFAULT_MEGABYTES, PHASES, Round, type Metric, type Phase, type RoundResult } from './phases.ts';
import { loadPostgres } from './postgres.ts';
import { CALLERS, checkSize, type Start } from './system.ts';
import { VOLUME, Volumes } from './volume.ts';
import { Calls, loadAgedRows, SCAN_ROWS } from './workload.ts';

type Row = readonly [label: string, phase: Phase, metric: Metric];

const RATES: readonly Row[] = [
  ['cold reads', 'read', 'rate'],
  ['reads just after a failover', 'failover', 'rate'],
  ['cold updates', 'update', 'rate'],
  ['inserts', 'insert', 'rate'],
  ['optimistic transactions', 'optimistic', 'rate'],
  ['default transactions', 'transaction', 'rate'],
];
const TIMES: readonly Row[] = [
  [`scan of ${number(SCAN_ROWS)} rows, s`, 'scan', 'seconds'],
  ['base snapshot, s', 'backup', 'seconds'],
  ['copy to a new member, s', 'join', 'seconds'],
  ['write p99 under the steady load, ms', 'steady', 'writeP99'],
  ['write p99 during the base snapshot, ms', 'backup', 'writeP99'],
  ['write p99 during the copy, ms', 'join', 'writeP99'],
];
const DETAILS: readonly Row[] = [
  ...RATES.flatMap(([label, phase]): Row[] => [
    [`${label}: p99, ms`, phase, 'p99'],
    [`${label}: disk reads`, phase, 'reads'],
    [`${label}: disk writes`, phase, 'writes'],
    [`${label}: CPU µs`, phase, 'cpuUs'],
  ]),
  ['hot read p99 during cold reads, ms', 'read', 'hotP99'],
  ['hot read p99 during cold updates, ms', 'update', 'hotP99'],
  ['hot read p99 under the steady load, ms', 'steady', 'hotP99'],
  ['cold read p99 under the steady load, ms', 'steady', 'readP99'],
  ['cold read p99 during the base snapshot, ms', 'backup', 'readP99'],
  ['cold read p99 during the copy, ms', 'join', 'readP99'],
];

const SIDES = ['ours', 'postgres', 'baseline'] as const;

interface Side {
  readonly name: (typeof SIDES)[number];
  readonly start: Start;
  /** The number of updates in the loaded data. */
  readonly edits: number;
  readonly rounds: RoundResult[];
}

async function loadSide(name: Side['name'], directory: string, plan: Plan): Promise<Side | undefined> {
  if (!plan.sides.includes(name) && !(name === 'ours' && plan.sides.includes('baseline'))) return undefined;
  const programs = name === 'postgres' ? postgresPrograms() : undefined;
  if (name === 'postgres' && programs === undefined) return undefined;
  console.error(`loading the data: ${name}`);
  let edits = 0;
  const load = async (db: Database): Promise<void> => {
    edits = await loadAgedRows(db, name === 'postgres' ? name : 'sqlite', plan.size * ROWS_PER_MEGABYTE);
  };
  const loaded = newFolder(directory, name);
  const root = name === 'baseline' ? plan.baseline : undefined;
  const start = await (programs === undefined ? loadNodes(loaded, load, root) : loadPostgres(programs, loaded, load));
  return { name, start, edits, rounds: [] };
}

/** Throws if a call fails or an acknowledged write is missing. */
async function measureRound({ name, start, edits, rounds }: Side, directory: string, plan: Plan): Promise<void> {
  console.error(`measuring: ${name}`);
  const loaded = path.join(directory, name);
  const copy = path.join(directory, 'round');
  if (rounds.length === plan.rounds - 1) renameSync(loaded, copy);
  else await output('cp', ['-a', loaded, copy]);
  // Otherwise, the kernel would write the copy to disk during the measurement.
  await output('sync', ['-f', copy]);
  const volumes = new Volumes(copy);
  const system = await start(copy, volumes);
  const calls = new Calls(plan.size * ROWS_PER_MEGABYTE, edits);
  await calls.verify(name, system.db);
  rounds.push(await new Round(system, volumes, calls, plan).run());
  await calls.verify(name, system.db);
  await system.stop();
  volumes.close();
  rmSync(copy, { recursive: true, maxRetries: 10 });
}

function medianOf(values: readonly number[] | undefined): string {
  return values === undefined ? '' : median(values).toLocaleString('en-US', { maximumSignificantDigits: 3 });
}

async function measureProduction(directory: string, plan: Plan): Promise<Tables> {
  checkSize(plan.size);
  const sides: (Side | undefined)[] = [];
  for (const name of SIDES) sides.push(await loadSide(name, directory, plan));
  const loaded = sides.filter(side => side !== undefined);
  await interleave(loaded, plan.rounds, side => measureRound(side, directory, plan));
  const cellsOf = ([label, phase, metric]: Row): string[] => {
    const [ours, ...others] = sides.map(side => side?.rounds.map(round => round[phase]![metric]!));
    const comparisons = others.flatMap(theirs => [
      medianOf(theirs),
      theirs?.includes(0) ? '' : ratioCell(ours, theirs),
    ]);
    return [label, medianOf(ours), ...comparisons];
  };
  const tableOf = (heading: string, rows: readonly Row[]): Table => [
    [heading, 'ours', 'PostgreSQL', 'ours : PostgreSQL', 'baseline', 'ours : baseline'],
    ...rows.filter(([, phase]) => plan.workloads.includes(phase)).map(cellsOf),
  ];
  const volume = `${VOLUME.latencyMs} ms, ${number(VOLUME.iops)} IOPS and ${VOLUME.megabytesPerSecond} MB/s`;
  const setup = `${number(plan.size)} MB on modeled volumes of ${volume}, in ${plan.rounds} rounds.`;
  return {
    tables: [
      [`${setup} Throughput with ${CALLERS} callers; higher is better.`, tableOf('calls per second', RATES)],
      ['Durations and latencies; lower is better.', tableOf('time', TIMES)],
    ],
    details: [['Disk operations and CPU time are per call, on the leader.', tableOf('detail', DETAILS)]],
  };
}

export const production: Benchmark = {
  summary: 'An aged database of --size MB on modeled cloud volumes, with TLS and an archive, compared with PostgreSQL',
  defaults: {
    rounds: 3,
    seconds: 18,
    size: DEFAULT_MEGABYTES,
    sides: ['ours', 'postgres'],
    workloads: PHASES,
    baseline: '',
  },
  sides: SIDES,
  workloads: PHASES,
  limitSeconds: 900,
  modelsDisks: true,
  measure: measureProduction,
};
