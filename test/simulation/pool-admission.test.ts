/**
 * Runs random programs of nested calls on small pools, in simulated time (design rules, "Pool admission"). If a program
 * fails, the client of the last release must fail it too, at one of 40 timings.
 *
 * After every event, no call may wait while there is an idle connection that it could take. `pool-fairness.test.ts` and
 * `steady-traffic.test.ts` check that too.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, messageOf } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Client } from '../../src/client/client.ts';
import { repetitions } from '../support/gate.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { ProgramRun, randomCall, type Step } from './client-programs.ts';
import { lastReleaseClient, LockWorld } from './lock-world.ts';

const REFERENCE = await lastReleaseClient();

const PROGRAMS_PER_SEED = 10;

/** `pace` is a factor on a program's pauses, and `delaysMs` delays the start of its groups of callers. */
interface Timing {
  readonly pace: number;
  readonly delaysMs: readonly number[];
}

const TIMINGS: readonly Timing[] = [1, 0.3, 3, 0].map(pace => ({ pace, delaysMs: [] }));
/** With any pool, some programs deadlock only at certain timings. The reference must not complete one by such luck. */
const REFERENCE_TIMINGS = TIMINGS.flatMap(({ pace }) => [
  { pace, delaysMs: [] },
  ...[2, 10, 40].flatMap(ms => [[ms], [0, ms], [0, 0, ms]].map(delaysMs => ({ pace, delaysMs }))),
]);
const DEFAULT_TIMEOUTS = {};

interface Program {
  readonly maxConnections: number | undefined;
  /** How long another client holds the write lock at the start. */
  readonly lockedMs: number;
  readonly callers: readonly { readonly count: number; readonly intervalMs: number; readonly step: Step }[];
}

function randomProgram(random: SeededRandom): Program {
  const maxConnections = random.pick([1, 2, 2, 3, 3, 4, 5, 10, undefined]);
  const callers = Array.from({ length: 1 + random.below(3) }, () => ({
    count: random.pick([1, 1, 2, 5, maxConnections === undefined ? 40 : 12]),
    intervalMs: random.pick([0, 0, 3, 20]),
    step: randomCall(random),
  }));
  return { maxConnections, lockedMs: random.pick([0, 0, 700]), callers };
}

/** Returns the first error of the program, or undefined if it completes. */
async function failureOf(
  world: LockWorld,
  operator: Client,
  release: typeof Client,
  program: Program,
  { pace, delaysMs }: Timing,
) {
  const { maxConnections, lockedMs, callers } = program;
  const db = await world.client({ maxConnections }, release);
  const run = new ProgramRun(world, db, pace);
  const start = () =>
    callers.flatMap(({ count, intervalMs, step }, group) =>
      Array.from({ length: count }, (_, i) =>
        run.pause((delaysMs[group] ?? 0) + i * intervalMs * pace).then(() => run.step(step)),
      ),
    );
  const errors = await world.behindLock(operator, lockedMs, start);
  await db.close();
  if (release === Client) {
    const limit = maxConnections === 1 ? 1 : (maxConnections ?? 32) + 4;
    assert.ok(run.peakConnections <= limit, `${run.peakConnections} connections: ${JSON.stringify(program)}`);
    for (const error of errors) if (!(error instanceof DqliteError)) throw error;
  }
  return errors[0] && messageOf(errors[0]);
}

async function firstFailure(world: LockWorld, operator: Client, release: typeof Client, program: Program) {
  for (const timing of release === Client ? TIMINGS : REFERENCE_TIMINGS) {
    const failure = await failureOf(world, operator, release, program, timing);
    if (failure !== undefined) return `${failure} (pace ${timing.pace})`;
  }
  return undefined;
}

test('a program that the last release completes still completes, with at most four extra connections', async () => {
  const tested = seeds(repetitions(30, { gate: 6 }));
  let completed = 0;
  for (const seed of tested) {
    const random = randomStreamFor(seed, 'programs');
    await LockWorld.run(async (world, operator) => {
      for (let i = 0; i < PROGRAMS_PER_SEED; i++) {
        const program = randomProgram(random);
        const failure = await firstFailure(world, operator, Client, program);
        if (failure === undefined) completed++;
        else if ((await firstFailure(world, operator, REFERENCE, program)) === undefined)
          assert.fail(`seed ${seed}: the last release completes it: ${failure}: ${JSON.stringify(program)}`);
      }
    }, DEFAULT_TIMEOUTS);
  }
  if (USES_DEFAULT_SEEDS) assert.ok(completed > (tested.length * PROGRAMS_PER_SEED) / 2, `${completed} completed`);
});

test('a lock holder that awaits a transaction behind optimistic ones ends within the lock timeout', async () => {
  const nested: Step = { scope: 'lazy', body: ['txWrite', { scope: 'deferred', body: ['txRead', 'read'] }, 'read'] };
  const callers: Program['callers'] = [
    { count: 5, intervalMs: 0, step: { scope: 'concurrent', body: ['txWrite'] } },
    { count: 1, intervalMs: 0, step: nested },
  ];
  const program = { maxConnections: 4, lockedMs: 0, callers };
  await LockWorld.run(async (world, operator) => {
    const startMs = world.scheduler.nowMs;
    const failure = await failureOf(world, operator, Client, program, TIMINGS[0]!);
    assert.match(failure!, /database is locked/);
    const elapsedMs = world.scheduler.nowMs - startMs;
    assert.ok(elapsedMs < 5500, `all calls ended after ${elapsedMs} ms`);
  }, DEFAULT_TIMEOUTS);
});
