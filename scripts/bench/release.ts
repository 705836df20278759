/** Compares the nodes' CPU time per call with the last release. A twin of this build shows the noise. */

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type Client } from '../../src/client/index.ts';
import { LAST_RELEASE, lastReleaseDirectory } from '../../test/support/builds/last-release.ts';
import { median } from '../../test/support/median.ts';
import { ROOT } from '../../test/support/paths.ts';
import { createObjects, listObjects } from './busy-machine.ts';
import { series } from './generators.ts';
import { interleave, repeat, type Benchmark, type Plan } from './plan.ts';
import { startCpuClocks } from './processes.ts';
import { newFolder, startOurCluster, type Server } from './servers.ts';
import { timeStart } from './start-up.ts';
import { medianCell, ratioCell, type Tables } from './tables.ts';

const ROWS = 5000;
const SCHEMA = `CREATE TABLE account (id INTEGER PRIMARY KEY, balance, name);
  CREATE TABLE event (id INTEGER PRIMARY KEY, body);
  CREATE VIRTUAL TABLE document USING fts5 (body);
  ${series(1, ROWS)} INSERT INTO account SELECT n, 0, printf('%040d', n) FROM g`;
const INSERT = 'INSERT INTO event (body) VALUES (?)';
const SELECT = 'SELECT balance FROM account WHERE id = ?';
const BLOB = randomBytes(256 * 1024);
const WARM_UP_ROUNDS = 6;
/** Lets the followers finish a turn. */
const SETTLE_MS = 30;
/** One twin can agree with this build by chance, so a smaller difference never counts. */
const MIN_NOISE = 0.05;
/** More noise than this could hide a loss that matters. */
const MAX_NOISE = 0.15;

interface Workload {
  readonly callers: number;
  /** The calls in a turn. With a fixed number, all sides have the same data. */
  readonly calls: number;
  readonly optimistic?: boolean;
  setUp?(db: Client): Promise<void>;
  call(db: Client, number: number): Promise<unknown>;
}

const idOf = (number: number): number => 1 + ((number * 7919) % ROWS);
const wordsOf = (number: number): string =>
  Array.from({ length: 20 }, (_, word) => `w${idOf(number + word ** 2)}`).join(' ');

const transfer: Workload['call'] = (db, number) =>
  db.transaction(async tx => {
    await tx.query(SELECT, [idOf(number)]);
    await tx.exec('UPDATE account SET balance = balance + 1 WHERE id = ?', [idOf(number)]);
    await tx.query(`${INSERT} RETURNING id`, [number]);
  });

const WORKLOADS: Readonly<Record<string, Workload>> = {
  read: { callers: 16, calls: 5000, call: (db, number) => db.query(SELECT, [idOf(number)]) },
  insert: { callers: 16, calls: 2000, call: (db, number) => db.exec(INSERT, [number]) },
  'lone-insert': { callers: 1, calls: 250, call: (db, number) => db.exec(INSERT, [number]) },
  transaction: { callers: 16, calls: 300, call: transfer },
  optimistic: { callers: 16, calls: 400, optimistic: true, call: transfer },
  'insert-50-rows': {
    callers: 16,
    calls: 500,
    call: db => db.exec(`${series(1, 50)} INSERT INTO event (body) SELECT n FROM g`),
  },
  'update-5000-rows': {
    callers: 1,
    calls: 20,
    call: db => db.transaction(tx => tx.exec('UPDATE account SET balance = balance + 1')),
  },
  fts5: {
    callers: 16,
    calls: 500,
    call: (db, number) => db.exec('INSERT INTO document VALUES (?)', [wordsOf(number)]),
  },
  blobs: {
    callers: 1,
    calls: 2,
    call: db => db.transaction(tx => repeat(1, { calls: 16 }, () => tx.exec(INSERT, [BLOB]))),
  },
  'list-1.5-mb': { callers: 1, calls: 10, setUp: createObjects, call: db => listObjects(db, 500) },
  'list-15-mb': { callers: 1, calls: 2, setUp: createObjects, call: db => listObjects(db, 5000) },
};

/** These workloads count the elapsed time of a new process. */
const STARTS: Readonly<Record<string, string>> = {
  'client-import': 'import the client',
  'first-row': 'first row of an embedded node',
};
const WORKLOAD_NAMES = Object.keys({ ...WORKLOADS, ...STARTS });

/** The CPU time of each round. */
export type Rounds = readonly [ours: number[], twin: number[], baseline: number[]];

/** A loss means that this build and its twin both exceed the baseline by more than they typically differ in a round. */
export function judge([ours, twin, baseline]: Rounds): { readonly noise: number; readonly isLoss: boolean } {
  if (![...ours, ...twin, ...baseline].every(us => us > 0)) throw new Error('this system reports no CPU time');
  const noise = Math.max(MIN_NOISE, median(ours.map((us, round) => Math.abs(us / twin[round]! - 1))));
  const exceeds = (side: number[]): boolean => median(side.map((us, round) => us / baseline[round]!)) > 1 + noise;
  return { noise, isLoss: exceeds(ours) && exceeds(twin) };
}

async function measureWorkload(name: string, servers: readonly Server[], rounds: number): Promise<Rounds> {
  const { callers, calls, optimistic, setUp, call } = WORKLOADS[name]!;
  const sides = [];
  for (const { address, children } of servers) {
    const db = await connect({ servers: [address], database: name, optimistic });
    await db.exec(SCHEMA);
    await setUp?.(db);
    sides.push({ db, pids: children.map(({ pid }) => pid!) });
  }
  const turns = await interleave(sides, WARM_UP_ROUNDS + rounds, async ({ db, pids }) => {
    const cpuUs = startCpuClocks(pids);
    await repeat(callers, { calls }, (_caller, number) => call(db, number));
    await sleep(SETTLE_MS);
    return cpuUs().reduce((sum, us) => sum + us) / calls;
  });
  for (const { db } of sides) await db.close();
  const [ours, twin, baseline] = turns.map(side => side.slice(WARM_UP_ROUNDS));
  return [ours!, twin!, baseline!];
}

async function measureStart(
  name: string,
  roots: readonly string[],
  directory: string,
  rounds: number,
): Promise<Rounds> {
  const sides = roots.map(root => ({ root }));
  const turns = await interleave(sides, 1 + rounds, ({ root }) => timeStart(STARTS[name]!, root, directory));
  const [ours, twin, baseline] = turns.map(side => side.slice(1).map(ms => 1000 * ms));
  return [ours!, twin!, baseline!];
}

async function measureRelease(directory: string, plan: Plan): Promise<Tables> {
  const roots = { ours: ROOT, twin: ROOT, baseline: plan.baseline || lastReleaseDirectory() };
  const servers: Server[] = [];
  for (const [name, root] of Object.entries(roots))
    servers.push(await startOurCluster(newFolder(directory, name), [], root));
  const table = [['workload', 'ours', 'baseline', 'ours : baseline', 'twin : baseline', 'noise', 'result']];
  const losses: string[] = [];
  for (const name of plan.workloads) {
    console.error(`measuring: ${name}`);
    const rounds = await (name in STARTS
      ? measureStart(name, Object.values(roots), directory, plan.rounds)
      : measureWorkload(name, servers, plan.rounds));
    const [ours, twin, baseline] = rounds;
    const { noise, isLoss } = judge(rounds);
    if (isLoss) losses.push(name);
    const verdict = noise > MAX_NOISE ? 'inconclusive' : 'ok';
    const times = [ours, baseline].map(side => medianCell(side, Number));
    const ratios = [ours, twin].map(side => ratioCell(side, baseline, 3));
    table.push([name, ...times, ...ratios, `${Math.round(100 * noise)}%`, isLoss ? 'LOSS' : verdict]);
  }
  const other = plan.baseline || LAST_RELEASE.version;
  return {
    tables: [
      [
        `CPU time of three nodes per call, or elapsed time of a start, in µs, compared with ${other}, in ${plan.rounds} rounds.`,
        table,
      ],
    ],
    failure: losses.length === 0 ? undefined : `more time than ${other}, beyond the noise: ${losses.join(', ')}`,
  };
}

export const release: Benchmark = {
  summary: 'CPU time per call, compared with the last release or --baseline; exits with 1 on a loss beyond the noise',
  defaults: { rounds: 18, workloads: WORKLOAD_NAMES, baseline: '' },
  workloads: WORKLOAD_NAMES,
  measure: measureRelease,
};
