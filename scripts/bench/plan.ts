/** The benchmark interface, its options, and the order in which its sides run. */

import { number, type Tables } from './tables.ts';

/** The options of the command line. `npm run bench -- --help` describes them. */
export interface Plan {
  readonly rounds: number;
  readonly seconds: number;
  readonly 'warm-up': number;
  readonly 'warm-up-seconds': number;
  readonly callers: readonly number[];
  /** This build always runs, unless the benchmark lists it among its sides. */
  readonly sides: readonly string[];
  readonly workloads: readonly string[];
  readonly size: number;
  readonly settle: number;
  readonly 'log-percent': number;
  /** The paths are empty unless they are given. */
  readonly baseline: string;
  readonly dqbench: string;
  readonly litestream: string;
  readonly pgvector: string;
}

export const DEFAULT_PLAN: Plan = {
  rounds: 1,
  seconds: 1,
  'warm-up': 0,
  'warm-up-seconds': 0,
  callers: [],
  sides: [],
  workloads: [],
  size: 0,
  settle: 0,
  'log-percent': 0,
  baseline: '',
  dqbench: '',
  litestream: '',
  pgvector: '',
};

export interface Benchmark {
  readonly summary: string;
  /** Has a key for each option that applies. */
  readonly defaults: Partial<Plan>;
  /** The values that `--sides` and `--workloads` accept. */
  readonly sides?: readonly string[];
  readonly workloads?: readonly string[];
  /** Set if the performance page has its tables. `--update` cancels a run that takes several times as long. */
  readonly limitSeconds?: number;
  /** It models its disks. `--update` keeps its files in memory, so that the real disk adds no delay. */
  readonly modelsDisks?: boolean;
  /** It runs on the Node.js that `--node` names. */
  readonly usesSecondNode?: boolean;
  /** Returns tables, or prints its results itself. `bench.ts` stops the processes that are left, and removes `directory`. */
  readonly measure: (directory: string, plan: Plan) => Promise<Tables | void>;
}

/** A turn ends at whichever limit comes first. */
export interface Limit {
  readonly seconds?: number;
  readonly calls?: number;
}

export const MAX_CALLERS = 64;
const WARM_UP_CALLS_PER_TURN = 500;

export function describeRounds({ rounds, seconds, 'warm-up': calls }: Plan): string {
  return `${rounds} rounds of ${seconds} s${calls === 0 ? '' : ` after ${number(calls)} warm-up calls`}`;
}

export function selected<Name extends string>(all: readonly Name[], wanted: readonly string[]): Name[] {
  return all.filter(name => wanted.includes(name));
}

/** Reverses every other round and rotates, so that no side always inherits background work from the same predecessor. */
export function inTurnOrder<Side>(sides: readonly Side[], round: number): Side[] {
  const first = (round >> 1) % sides.length;
  const rotated = [...sides.slice(first), ...sides.slice(0, first)];
  return round % 2 === 0 ? rotated : rotated.reverse();
}

/** Returns the results by side and round. */
export async function interleave<Side, Turn>(
  sides: readonly Side[],
  rounds: number,
  measure: (side: Side) => Promise<Turn>,
): Promise<Turn[][]> {
  const turns = sides.map((): Turn[] => []);
  for (let round = 0; round < rounds; round++) {
    for (const side of inTurnOrder(sides, round)) turns[sides.indexOf(side)]!.push(await measure(side));
  }
  return turns;
}

/**
 * Splits `calls` into turns, so that no side is idle while the others warm up. V8 shrinks the heap of an idle process and
 * discards some optimized code, which would favor the side that warms up last.
 */
export async function warmUpInTurns<Side>(
  sides: readonly Side[],
  calls: number,
  run: (side: Side, calls: number) => Promise<unknown>,
): Promise<void> {
  const rounds = Math.ceil(calls / WARM_UP_CALLS_PER_TURN);
  await interleave(sides, rounds, side => run(side, Math.ceil(calls / rounds)));
}

/** Each caller makes one call after another. `rate` is in calls per second. */
export async function repeat(
  callers: number,
  { seconds = Infinity, calls: maxCalls = Infinity }: Limit,
  call: (caller: number, number: number) => Promise<unknown>,
): Promise<{ calls: number; rate: number }> {
  const startMs = performance.now();
  let calls = 0;
  const loop = async (_: unknown, caller: number): Promise<void> => {
    while (performance.now() < startMs + 1000 * seconds && calls < maxCalls) await call(caller, calls++);
  };
  await Promise.all(Array.from({ length: callers }, loop));
  return { calls, rate: (1000 * calls) / (performance.now() - startMs) };
}

/** Returns the elapsed milliseconds. */
export async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return Math.round(performance.now() - startMs);
}
