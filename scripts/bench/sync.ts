/**
 * The synchronous driver on one node and on three, compared with better-sqlite3 and node:sqlite where these can be
 * loaded. Each side is a separate process, and the sides take short turns.
 */

import { createRequire } from 'node:module';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { ROOT } from '../../test/support/paths.ts';
import { freePort } from '../../test/support/ports.ts';
import { LoadProcess } from './load-process.ts';
import { describeRounds, inTurnOrder, selected, warmUpInTurns, type Benchmark, type Plan } from './plan.ts';
import { scriptPath } from './processes.ts';
import { newFolder } from './servers.ts';
import { SYNC_WORKLOADS, type SyncRequest, type SyncTurn, type SyncWorkload } from './sync-workloads.ts';
import { baselineSummary, medianCell, ratioCell, ratioDigits, type Tables } from './tables.ts';

type SyncSide = 'ours' | 'twin' | 'three' | 'baseline' | 'better-sqlite3' | 'node:sqlite';

const SYNC_SIDES: readonly SyncSide[] = ['ours', 'twin', 'three', 'baseline', 'better-sqlite3', 'node:sqlite'];
const SIDE_NAMES: Partial<Record<SyncSide, string>> = { ours: 'one node', twin: 'same build', three: 'three nodes' };

interface SyncCase {
  readonly workload: SyncWorkload;
  /** By side and round. */
  readonly turns: Partial<Record<SyncSide, SyncTurn[]>>;
}

type Application = LoadProcess<SyncRequest, SyncTurn>;

function canLoad(library: string): boolean {
  try {
    createRequire(import.meta.url)(library);
    return true;
  } catch {
    console.error(`${library} cannot be loaded here: measuring without it`);
    return false;
  }
}

/** Returns what `sync-load.js` loads, or undefined if the side cannot run. */
function libraryOf(side: SyncSide, baseline: string): string | undefined {
  if (side === 'better-sqlite3' || side === 'node:sqlite') return canLoad(side) ? side : undefined;
  const root = side === 'baseline' ? baseline : ROOT;
  // The path of the driver differs between versions.
  const manifest = createRequire(import.meta.url)(path.join(root, 'package.json')) as {
    readonly exports: { readonly './sync': { readonly default: string } };
  };
  return pathToFileURL(path.join(root, manifest.exports['./sync'].default)).href;
}

/** The first application is measured. The others only contribute their nodes. */
async function start(directory: string, side: SyncSide, library: string): Promise<Application[]> {
  const addresses: string[] = [];
  for (let i = 0; i < (side === 'three' ? 3 : 1); i++) addresses.push(`127.0.0.1:${await freePort()}`);
  const join = addresses.length === 1 ? {} : { DQLITE_JOIN: addresses.join(',') };
  return addresses.map((address, index) => {
    const cwd = newFolder(directory, `${SYNC_SIDES.indexOf(side)}-${index}`);
    return new LoadProcess(side, [scriptPath('sync-load'), library], {
      cwd,
      env: { ...process.env, DQLITE_ADDRESS: address, ...join },
    });
  });
}

/** Throws if a call fails, or if a database does not end up with what was acknowledged. */
async function measureSync(directory: string, plan: Plan): Promise<Tables> {
  const workloads = selected(Object.keys(SYNC_WORKLOADS) as SyncWorkload[], plan.workloads);
  const cases = workloads.map((workload): SyncCase => ({ workload, turns: {} }));
  const sides: (readonly [SyncSide, Application])[] = [];
  const started: Application[] = [];
  try {
    for (const side of selected(SYNC_SIDES, ['ours', ...plan.sides])) {
      const library = libraryOf(side, plan.baseline);
      if (library === undefined) continue;
      console.error(`sync: starting ${side}`);
      const applications = await start(directory, side, library);
      started.push(...applications);
      await Promise.all(applications.map(application => application.ask({ workload: 'read', calls: 0 })));
      sides.push([side, applications[0]!]);
    }
    await warmUpInTurns(sides, plan['warm-up'], async ([, application], calls) => {
      for (const workload of workloads) {
        await application.ask({ workload, calls: calls / SYNC_WORKLOADS[workload].weight });
      }
    });
    for (let round = 0; round < plan.rounds; round++) {
      console.error(`round ${round + 1}/${plan.rounds}: sync`);
      for (const { workload, turns } of cases) {
        for (const [side, application] of inTurnOrder(sides, round)) {
          // The side has been idle, and its first calls would find cold CPU caches.
          await application.ask({ workload, seconds: plan.seconds / 10 });
          (turns[side] ??= []).push(await application.ask({ workload, seconds: plan.seconds }));
        }
      }
    }
    for (const [, application] of sides) await application.ask({ workload: 'read', calls: 0, verify: true });
  } finally {
    await Promise.all(started.map(application => application.end()));
  }
  return syncTables(cases, plan);
}

function syncTables(cases: readonly SyncCase[], plan: Plan): Tables {
  const names = (sides: readonly SyncSide[]): string[] => sides.map(side => SIDE_NAMES[side] ?? side);
  const others = ['better-sqlite3', 'baseline', 'twin'] as const;
  const elapsed = [['call', ...names(SYNC_SIDES), ...names(others).map(name => `one node : ${name}`)]];
  const cpu = [['call', ...names(SYNC_SIDES)]];
  for (const { workload, turns } of cases) {
    const { label } = SYNC_WORKLOADS[workload];
    const times = (side: SyncSide): number[] | undefined => turns[side]?.map(({ us }) => us);
    const ratios = others.map(side => ratioCell(times('ours'), times(side), ratioDigits(side)));
    elapsed.push([label, ...SYNC_SIDES.map(side => medianCell(times(side), Number)), ...ratios]);
    cpu.push([label, ...SYNC_SIDES.map(side => medianCell(turns[side], ({ cpuUs }) => cpuUs))]);
  }
  const summary = baselineSummary(
    cases.map(({ turns }) => [turns.ours, turns.baseline].map(side => side?.map(({ us }) => 1 / us))),
  );
  return {
    tables: [[`Elapsed time per call in µs (lower is better), in ${describeRounds(plan)}.${summary}`, elapsed]],
    details: [['CPU time per call in µs, including the embedded node.', cpu]],
  };
}

export const sync: Benchmark = {
  summary: 'The synchronous driver, compared with better-sqlite3 (from NODE_PATH) and node:sqlite',
  defaults: {
    rounds: 3,
    seconds: 2,
    'warm-up': 5000,
    sides: ['three', 'better-sqlite3', 'node:sqlite'],
    workloads: ['read', 'range', 'insert', 'transaction', 'bulk'],
    baseline: '',
  },
  sides: SYNC_SIDES,
  workloads: Object.keys(SYNC_WORKLOADS),
  limitSeconds: 210,
  measure: measureSync,
};
