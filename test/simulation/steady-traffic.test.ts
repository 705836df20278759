/**
 * Random programs of client calls arrive at a fixed rate, whether or not earlier ones have ended, and one pause, lock
 * wait or failover occurs (design rules, "Pool admission"). Within twice `acquireTimeoutMs`, calls on the same client
 * must stop failing and have their normal latency. Each response must belong to its call.
 *
 * A mix may fail without a fault only if it nests calls on a pool of at most three connections.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DqliteError, messageOf } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import type { Client } from '../../src/client/index.ts';
import { repetitions } from '../support/gate.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { ProgramRun, randomCall, type Step } from './client-programs.ts';
import { LockWorld } from './lock-world.ts';

/** Twice the default `acquireTimeoutMs`. */
const RECOVERY_MS = 20_000;
/** How long the traffic is observed before the fault, and again after the recovery. */
const WINDOW_MS = 3000;
const MIN_INTERVAL_MS = 50;
/** The share of the time that the calls would need if they ran one after the other. */
const UTILIZATION = 0.25;
/** Covers opening a connection, and a retry's backoff. */
const SLACK_MS = 300;
const DEFAULT_TIMEOUTS = {};

interface Scenario {
  readonly options: { readonly maxConnections?: number | undefined; readonly multiplex: boolean };
  readonly mix: readonly Step[];
  readonly fault: keyof typeof FAULTS;
  readonly faultMs: number;
}

/** Each resolves when the fault has ended. */
const FAULTS = {
  async pause(world: LockWorld, _: Client, ms: number): Promise<void> {
    world.leader()!.host.processor.pause(ms);
    await world.sleep(ms);
  },
  async lockWait(world: LockWorld, operator: Client, ms: number): Promise<void> {
    await world.behindLock(operator, ms, () => []);
  },
  async failover(world: LockWorld, _: Client, ms: number): Promise<void> {
    // Only a killed process closes its sockets.
    world.leader()!.end(ms < 4000 ? 'kill' : 'crash');
    while (world.leader() === undefined) await world.sleep(10);
  },
};

function randomScenario(random: SeededRandom): Scenario {
  return {
    options: { maxConnections: random.pick([undefined, undefined, 1, 2, 3, 5, 10]), multiplex: random.chance(0.7) },
    mix: Array.from({ length: 1 + random.below(4) }, () => randomCall(random)),
    fault: random.pick(['pause', 'lockWait', 'failover'] as const),
    faultMs: random.pick([1500, 2500, 7000]),
  };
}

interface Call {
  readonly startMs: number;
  readonly endMs: number;
  readonly error: unknown;
}

async function timed(world: LockWorld, run: ProgramRun, step: Step): Promise<Call> {
  const startMs = world.scheduler.nowMs;
  let error: unknown;
  await run.step(step).catch((thrown: unknown) => {
    if (thrown instanceof DqliteError && thrown.code !== 'PROTOCOL') error = thrown;
    else world.violated(thrown as Error);
  });
  return { startMs, endMs: world.scheduler.nowMs, error };
}

const latencyOf = ({ startMs, endMs }: Call): number => endMs - startMs;
const hasFailed = ({ error }: Call): boolean => error !== undefined;

/** Whether a holder awaits a call that needs a connection. */
function nestsCalls(step: Step, isInHolder = false): boolean {
  if (typeof step !== 'object') return isInHolder && typeof step === 'string' && !step.startsWith('tx');
  if ('all' in step) return step.all.some(part => nestsCalls(part, isInHolder));
  return isInHolder || step.body.some(part => nestsCalls(part, true));
}

/** Returns whether calls have failed without a fault, which only nested calls on the smallest pools may do. */
function failsWithoutFault(calls: readonly Call[], { options, mix }: Scenario): boolean {
  const errors = calls.filter(hasFailed).map(({ error }) => messageOf(error));
  if (errors.length === 0) return false;
  const isTooSmall = (options.maxConnections ?? Infinity) <= 3 && mix.some(step => nestsCalls(step));
  const hasWaitedForPool = errors.some(message => /no connection became available|may be deadlocked/.test(message));
  assert.ok(isTooSmall && hasWaitedForPool, `calls failed without a fault: ${errors[0]}`);
  return true;
}

/** Returns false if the mix fails even without a fault. */
async function checkRecovery(world: LockWorld, operator: Client, scenario: Scenario): Promise<boolean> {
  const { options, mix, fault, faultMs } = scenario;
  await using db = await world.client(options);
  const run = new ProgramRun(world, db);
  const alone: Call[] = [];
  for (const step of mix) alone.push(await timed(world, run, step));
  if (failsWithoutFault(alone, scenario)) return false;
  const meanMs = alone.reduce((sum, call) => sum + latencyOf(call), 0) / mix.length;
  const intervalMs = Math.max(MIN_INTERVAL_MS, meanMs / UTILIZATION);

  const calls: Promise<Call>[] = [];
  const sendUntil = async (isOver: () => boolean): Promise<void> => {
    for (; !isOver(); await world.sleep(intervalMs)) calls.push(timed(world, run, mix[calls.length % mix.length]!));
  };
  const sendFor = (ms: number): Promise<void> => {
    const endMs = world.scheduler.nowMs + ms;
    return sendUntil(() => world.scheduler.nowMs >= endMs);
  };
  await sendFor(Math.max(WINDOW_MS, mix.length * intervalMs));
  const before = await Promise.all(calls);
  if (failsWithoutFault(before, scenario)) return false;
  const normalMs = Math.max(...before.map(latencyOf));

  let hasFaultEnded = false;
  const faulting = world.sleep(1000).then(() => FAULTS[fault](world, operator, faultMs));
  await Promise.all([faulting.then(() => (hasFaultEnded = true)), sendUntil(() => hasFaultEnded)]);
  const recoveredMs = world.scheduler.nowMs + RECOVERY_MS;
  await sendFor(RECOVERY_MS + WINDOW_MS);
  const all = await world.answered(Promise.all(calls), 'the last calls');
  for (const call of all.filter(({ endMs }) => endMs > recoveredMs)) {
    assert.ok(!hasFailed(call), `a call failed long after the fault: ${messageOf(call.error)}`);
    assert.ok(latencyOf(call) <= 2 * normalMs + SLACK_MS, `a call took ${latencyOf(call)} instead of ${normalMs} ms`);
  }
  assert.ok(run.peakConnections <= (options.maxConnections ?? 32) + 4, `${run.peakConnections} connections`);
  return true;
}

async function recovers(scenario: Scenario, seed = 1): Promise<boolean> {
  let isKept = false;
  const check = async (world: LockWorld, operator: Client): Promise<void> => {
    isKept = await checkRecovery(world, operator, scenario);
  };
  await LockWorld.run(check, DEFAULT_TIMEOUTS, { seed, nodes: scenario.fault === 'failover' ? 3 : 1 });
  return isKept;
}

test('callers that take a lock at a fixed rate do not starve one that has had to wait', async () => {
  const mix: Step[] = [
    { scope: 'largeLoop', body: ['txRead', { scope: 'lock', body: ['txRead'] }, { all: ['txRead', 'batch'] }] },
  ];
  const scenario: Scenario = { options: { maxConnections: 5, multiplex: true }, mix, fault: 'pause', faultMs: 2500 };
  assert.ok(await recovers(scenario, 455_660_232));
});

const tested = seeds(repetitions(100, { gate: 15 }));

test('a client under steady traffic recovers from one fault', async t => {
  let kept = 0;
  for (const seed of tested) {
    const scenario = randomScenario(randomStreamFor(seed, 'traffic'));
    await t.test(`seed ${seed}`, async subtest => {
      const isKept = await recovers(scenario, seed).catch((error: unknown) => {
        subtest.diagnostic(JSON.stringify(scenario));
        throw error;
      });
      if (isKept) kept++;
    });
  }
  if (USES_DEFAULT_SEEDS) assert.ok(kept > 0.7 * tested.length, `${kept} mixes pass without a fault`);
});
