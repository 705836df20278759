/**
 * Runs the same traffic on this client and on that of 1.0.0-rc.2, whose pool served all calls in order of arrival. No kind of call
 * may fail or wait clearly more (design rules, "Pool admission").
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Client } from '../../src/client/client.ts';
import { repetitions } from '../support/gate.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { clientOf } from './lock-world.ts';
import { randomTraffic, runTraffic, type CallKind, type Source, type Traffic } from './mixed-traffic.ts';

const REFERENCE = await clientOf('1.0.0-rc.2');

/** If calls continue for longer after the last one has started, the traffic overloads the reference. */
const MAX_DRAIN_MS = 1500;
const DEFAULT_MAX_CONNECTIONS = 16;

const maxMedianWaitMs = (referenceMs: number): number => 2 * referenceMs + 100;
/** Each of the four extra connections lets one more call reach a lock timeout. */
const maxFailures = (reference: number): number => 1.5 * reference + 4;

/** How far each kind of holder may exceed `maxConnections`. */
const EXTRA_CONNECTIONS: Partial<Record<CallKind, number>> = {
  batch: 0,
  immediate: 0,
  lazy: 0,
  optimistic: 1,
  deferred: 1,
  reserve: 2,
  loop: 2,
};

/**
 * A documented difference: holders that fill the pool overtake those that may exceed its limit less. They cannot yield, because
 * the others may be awaiting them.
 */
function mayBeOvertaken({ kind }: Source, { sources, maxConnections, roundTripMs }: Traffic): boolean {
  const extra = EXTRA_CONNECTIONS[kind] ?? Infinity;
  const holders = sources.filter(source => source.kind in EXTRA_CONNECTIONS);
  const connectionsOf = (source: Source): number =>
    'workers' in source ? source.workers : (source.perSecond * (source.pauseMs + 3 * roundTripMs)) / 1000;
  const demand = holders.reduce((sum, source) => sum + connectionsOf(source), 0);
  const isFull = demand >= (maxConnections ?? DEFAULT_MAX_CONNECTIONS);
  return isFull && holders.some(source => EXTRA_CONNECTIONS[source.kind]! > extra);
}

/** Returns false if the traffic overloads the reference. */
async function compare(traffic: Traffic): Promise<boolean> {
  const reference = await runTraffic(traffic, REFERENCE);
  if (reference.drainMs > MAX_DRAIN_MS) return false;
  const { sources, busyAtSlowCall } = await runTraffic(traffic, Client);
  // A documented difference: a lock holder that pauses in a full pool cannot be told from one that awaits a connection.
  const maySuspectDeadlock =
    traffic.slowCall?.kind === 'immediate' && busyAtSlowCall >= (traffic.maxConnections ?? DEFAULT_MAX_CONNECTIONS);
  for (const [i, source] of traffic.sources.entries()) {
    if (mayBeOvertaken(source, traffic)) continue;
    const [before, now] = [reference.sources[i]!, sources[i]!];
    const errors = now.errors.filter(({ message }) => !(maySuspectDeadlock && message.includes('may be deadlocked')));
    const context = `${source.kind} in ${JSON.stringify(traffic)}`;
    assert.ok(
      errors.length <= maxFailures(before.errors.length),
      `${errors.length} failures instead of ${before.errors.length} (${errors.at(-1)?.message}): ${context}`,
    );
    assert.ok(
      now.medianWaitMs <= maxMedianWaitMs(before.medianWaitMs),
      `a median wait of ${now.medianWaitMs} instead of ${before.medianWaitMs} ms: ${context}`,
    );
  }
  return true;
}

for (const [workers, single, maxConnections] of [
  ['optimistic', 'write', undefined],
  ['reserve', 'write', undefined],
  ['optimistic', 'timedRead', 10],
] as const) {
  test(`${workers} workers do not starve ${single} calls`, async () => {
    const sources: Source[] = [
      { kind: workers, pauseMs: 200, workers: 24 },
      { kind: single, pauseMs: 0, perSecond: 120 },
    ];
    assert.ok(await compare({ maxConnections, roundTripMs: 20, sources }));
  });
}

for (const kind of ['optimistic', 'lazy', 'reserve'] as const) {
  test(`one slow transaction does not fail ${kind} calls as deadlocked`, async () => {
    const sources: Source[] = [
      { kind, pauseMs: 0, perSecond: 10 },
      { kind: 'write', pauseMs: 0, perSecond: 5 },
    ];
    const slowCall = { kind: 'immediate', pauseMs: 8000 } as const;
    assert.ok(await compare({ maxConnections: undefined, roundTripMs: 1, sources, slowCall }));
  });
}

test('no kind of call fails or waits clearly more than with a pool that serves calls in order', async t => {
  const tested = seeds(repetitions(100, { gate: 15 }));
  let compared = 0;
  for (const seed of tested) {
    await t.test(`seed ${seed}`, async () => {
      if (await compare(randomTraffic(randomStreamFor(seed, 'traffic')))) compared++;
    });
  }
  if (USES_DEFAULT_SEEDS) assert.ok(compared > 0.7 * tested.length, `${compared} mixes were compared`);
});
