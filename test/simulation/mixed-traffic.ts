/** Random traffic of several kinds of calls on one client, in simulated time. No call awaits another. */

import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import type { Client } from '../../src/client/client.ts';
import type { Transaction } from '../../src/client/index.ts';
import { median } from '../support/median.ts';
import { LockWorld } from './lock-world.ts';

const DURATION_MS = 14_000;
const SLOW_CALL_START_MS = 1000;
const DEFAULT_TIMEOUTS = {};

const READ = 'SELECT 1';
const INSERT = 'INSERT INTO t VALUES (1)';
/** More than the client buffers, so that the loop keeps its connection. */
const LARGE = 'WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 9) SELECT zeroblob(100000) FROM c';

export type CallKind =
  | 'read'
  | 'timedRead'
  | 'write'
  | 'batch'
  | 'immediate'
  | 'lazy'
  | 'optimistic'
  | 'deferred'
  | 'reserve'
  | 'loop';

const SINGLE_KINDS: readonly CallKind[] = ['read', 'timedRead', 'write'];

/** Stands for a call to another service. */
type Pause = () => Promise<void>;

async function readThenWrite(tx: Transaction, pause: Pause): Promise<void> {
  await tx.query(READ);
  await pause();
  await tx.exec(INSERT);
}

const CALLS: Record<CallKind, (db: Client, pause: Pause) => PromiseLike<unknown>> = {
  read: db => db.query(READ),
  // A read with a time limit cannot share its connection.
  timedRead: db => db.query(READ, [], { timeoutMs: 60_000 }),
  write: db => db.exec(INSERT),
  batch: db => db.batch([{ sql: INSERT }]),
  immediate: (db, pause) => db.transaction(tx => tx.exec(INSERT).then(pause)),
  lazy: (db, pause) => db.transaction(tx => pause().then(() => tx.exec(INSERT)), { mode: 'lazy' }),
  optimistic: (db, pause) => db.transaction(tx => readThenWrite(tx, pause), { retries: 3 }),
  deferred: (db, pause) => db.transaction(tx => tx.query(READ).then(pause), { mode: 'deferred' }),
  async reserve(db, pause) {
    await using connection = await db.reserve();
    await readThenWrite(connection, pause);
  },
  async loop(db, pause) {
    for await (const _ of db.query(LARGE)) {
      await pause();
      break;
    }
  },
};

/** Calls either arrive at a fixed rate, or come from workers that each start a call when their previous one has ended. */
export type Source = { readonly kind: CallKind; readonly pauseMs: number } & (
  | { readonly perSecond: number }
  | { readonly workers: number }
);

export interface Traffic {
  readonly maxConnections: number | undefined;
  readonly roundTripMs: number;
  /** Each has a different kind. */
  readonly sources: readonly Source[];
  /** One additional transaction, which is not measured. */
  readonly slowCall?: { readonly kind: CallKind; readonly pauseMs: number } | undefined;
}

interface SourceResult {
  readonly errors: readonly DqliteError[];
  /** The median duration of a call, without its pause. A failed call counts until its failure. */
  readonly medianWaitMs: number;
}

interface TrafficResult {
  readonly sources: readonly SourceResult[];
  /** How long calls continued after the last one had started. */
  readonly drainMs: number;
}

function randomSource(random: SeededRandom, kind: CallKind): Source {
  if (SINGLE_KINDS.includes(kind)) return { kind, pauseMs: 0, perSecond: random.pick([5, 40, 120, 170]) };
  // A row loop transfers a large result, which is slow to simulate.
  if (kind === 'loop') return { kind, pauseMs: 1000, workers: random.pick([2, 12, 24]) };
  const takesLock = kind === 'batch' || kind === 'immediate';
  const pauseMs = takesLock ? 0 : random.pick([0, 100, 200]);
  if (pauseMs === 0 || random.chance(0.4)) return { kind, pauseMs, perSecond: random.pick([2, 10, 20]) };
  return { kind, pauseMs, workers: random.pick([2, 8, 16, 24]) };
}

export function randomTraffic(random: SeededRandom): Traffic {
  const kinds = new Set<CallKind>([random.pick(SINGLE_KINDS)]);
  for (const count = 2 + random.below(3); kinds.size < count;) kinds.add(random.pick(Object.keys(CALLS) as CallKind[]));
  const slowCall = {
    kind: random.pick(['immediate', 'immediate', 'optimistic'] as const),
    pauseMs: random.pick([1000, 3000, 6000, 8000]),
  };
  return {
    maxConnections: random.pick([undefined, undefined, undefined, 1, 2, 5, 10, 20]),
    roundTripMs: random.pick([1, 4, 10, 20]),
    sources: [...kinds].map(kind => randomSource(random, kind)),
    slowCall: random.chance(0.5) ? slowCall : undefined,
  };
}

async function runSource(world: LockWorld, db: Client, source: Source): Promise<SourceResult> {
  const { scheduler } = world;
  const endMs = scheduler.nowMs + DURATION_MS;
  // Without jitter, workers would move in lockstep.
  const random = randomStreamFor(1, source.kind);
  const waitsMs: number[] = [];
  const errors: DqliteError[] = [];
  async function call(): Promise<void> {
    const startMs = scheduler.nowMs;
    const pauseMs = source.pauseMs * (0.5 + random.float() / 2);
    try {
      await CALLS[source.kind](db, () => world.sleep(pauseMs));
    } catch (error) {
      // An earlier release has its own error class.
      if ((error as Error).name !== DqliteError.name) throw error;
      errors.push(error as DqliteError);
    }
    waitsMs.push(Math.max(0, scheduler.nowMs - startMs - pauseMs));
  }
  async function work(): Promise<void> {
    while (scheduler.nowMs < endMs) await call();
  }
  const running: Promise<void>[] = [];
  if ('workers' in source) running.push(...Array.from({ length: source.workers }, work));
  else for (; scheduler.nowMs < endMs; await world.sleep(1000 / source.perSecond)) running.push(call());
  await Promise.all(running);
  return { errors, medianWaitMs: median(waitsMs) };
}

/** Runs the traffic on a new cluster, with the client class of a release. */
export async function runTraffic(traffic: Traffic, release: typeof Client): Promise<TrafficResult> {
  const { maxConnections, roundTripMs, slowCall } = traffic;
  let result!: TrafficResult;
  async function scenario(world: LockWorld): Promise<void> {
    await using db = await world.client({ maxConnections }, release);
    const endMs = world.scheduler.nowMs + DURATION_MS;
    const pause = (): Promise<void> => world.sleep(slowCall!.pauseMs);
    const slow = world.sleep(SLOW_CALL_START_MS).then(() => slowCall && CALLS[slowCall.kind](db, pause));
    const [sources] = await Promise.all([
      Promise.all(traffic.sources.map(source => runSource(world, db, source))),
      Promise.allSettled([slow]),
    ]);
    result = { sources, drainMs: world.scheduler.nowMs - endMs };
  }
  await LockWorld.run(scenario, DEFAULT_TIMEOUTS, { roundTripMs });
  return result;
}
