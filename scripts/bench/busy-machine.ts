/** Large results and long statements on one node, on an idle machine and beside busy processes, compared with C dqlite. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import os from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type Client } from '../../src/client/index.ts';
import { median } from '../../test/support/median.ts';
import { startCluster } from './cluster.ts';
import { series } from './generators.ts';
import { interleave, selected, type Benchmark, type Plan } from './plan.ts';
import { stopProcess } from './processes.ts';
import { hasCNode, newFolder, startPeer } from './servers.ts';
import { medianCell, ratioCell, type Tables } from './tables.ts';

const SIDES = ['ours', 'C', 'baseline'] as const;
const BUSY_PROCESSES_PER_CORE = 2;
const WARM_UP_ROUNDS = 5;
/** Lets the previous server finish its background work. */
const PAUSE_MS = 50;
const SALES = 200_000;

const OBJECTS_PER_INSERT = 500;

/** Creates the table for `listObjects`, with 5,000 rows of 3 kB. */
export async function createObjects(db: Client): Promise<void> {
  await db.exec('CREATE TABLE object (id INTEGER PRIMARY KEY, value BLOB)');
  for (let inserts = 0; inserts < 10; inserts++) {
    await db.exec(`${series(1, OBJECTS_PER_INSERT)} INSERT INTO object (value) SELECT randomblob(3000) FROM g`);
  }
}

export async function listObjects(db: Client, count: number): Promise<void> {
  const { length } = await db.query(`SELECT * FROM object LIMIT ${count}`);
  if (length !== count) throw new Error(`a list has ${length} rows instead of ${count}`);
}

const STATEMENTS: Readonly<Record<string, (db: Client) => PromiseLike<unknown>>> = {
  'list of 1.5 MB': db => listObjects(db, 500),
  'list of 15 MB': db => listObjects(db, 5000),
  'GROUP BY over 200,000 rows': db => db.query('SELECT shop, sum(cents) FROM sale GROUP BY shop'),
  'CREATE and DROP INDEX': async db => {
    await db.exec('CREATE INDEX sale_shop ON sale (shop, cents)');
    await db.exec('DROP INDEX sale_shop');
  },
};

async function startSide(name: (typeof SIDES)[number], directory: string, plan: Plan): Promise<Client> {
  const folder = newFolder(directory, name);
  const root = name === 'baseline' ? plan.baseline : undefined;
  const { address } = name === 'C' ? await startPeer(folder) : (await startCluster(folder, 1, [], root))[0]!;
  const db = await connect({ servers: [address], database: 'statements' });
  await createObjects(db);
  await db.exec('CREATE TABLE sale (id INTEGER PRIMARY KEY, shop INTEGER, cents INTEGER)');
  await db.exec(`${series(1, SALES)} INSERT INTO sale SELECT n, n % 97, n % 1000 FROM g`);
  return db;
}

/** Returns the milliseconds by statement, side and round. */
async function measureStatements(sides: readonly Client[], rounds: number): Promise<number[][][]> {
  const times: number[][][] = [];
  for (const run of Object.values(STATEMENTS)) {
    const measure = async (db: Client): Promise<number> => {
      await sleep(PAUSE_MS);
      const startMs = performance.now();
      await run(db);
      return performance.now() - startMs;
    };
    times.push(await interleave(sides, rounds, measure));
  }
  return times;
}

async function besideBusyProcesses<T>(count: number, work: () => Promise<T>): Promise<T> {
  const program = 'require("node:fs").writeSync(1, "busy"); for (;;);';
  const children = Array.from({ length: count }, () => spawn(process.execPath, ['-e', program]));
  await Promise.all(children.map(({ stdout }) => once(stdout, 'data')));
  const result = await work();
  for (const child of children) await stopProcess(child);
  return result;
}

async function measureBusyMachine(directory: string, plan: Plan): Promise<Tables> {
  const names = selected(SIDES, ['ours', ...plan.sides]).filter(name => name !== 'C' || hasCNode());
  const sides: Client[] = [];
  for (const name of names) sides.push(await startSide(name, directory, plan));
  await measureStatements(sides, WARM_UP_ROUNDS);
  const idle = await measureStatements(sides, plan.rounds);
  const busyCount = BUSY_PROCESSES_PER_CORE * os.availableParallelism();
  const busy = await besideBusyProcesses(busyCount, () => measureStatements(sides, plan.rounds));
  const rows = Object.keys(STATEMENTS).flatMap((statement, index) =>
    names.map((name, side) => {
      const [idleMs, busyMs] = [idle[index]![side]!, busy[index]![side]!];
      const ratios = [idle, busy].map(times =>
        name === 'C' ? '' : ratioCell(times[index]![side], times[index]![names.indexOf('C')]),
      );
      const slowdown = (median(busyMs) / median(idleMs)).toFixed(1);
      return [statement, name, medianCell(idleMs, Number), medianCell(busyMs, Number), slowdown, ...ratios];
    }),
  );
  const headings = ['statement', 'server', 'idle ms', 'busy ms', 'slowdown', 'idle : C', 'busy : C'];
  const caption = `One node of each kind, on an idle machine and beside ${busyCount} busy processes, in ${plan.rounds} rounds after ${WARM_UP_ROUNDS} to warm up.`;
  return { tables: [[caption, [headings, ...rows]]] };
}

export const busyMachine: Benchmark = {
  summary: 'Large results and long statements, idle and beside busy processes, compared with C dqlite',
  defaults: { rounds: 11, sides: ['C'], baseline: '' },
  sides: ['C', 'baseline'],
  limitSeconds: 120,
  measure: measureBusyMachine,
};
