/**
 * Runs the same traffic on this client and on that of the last release: steady arrivals, looping workers and one
 * transaction that pauses for up to 8 s, without nesting (design rules, "Pool admission").
 *
 * For each kind of call, the median wait may be twice as long plus 100 ms, and failures 1.5 times as many plus four.
 * Mixes that overload the last release are skipped.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Client } from '../../src/client/client.ts';
import { repetitions } from '../support/gate.ts';
import { seeds, USES_DEFAULT_SEEDS } from '../support/seeds.ts';
import { lastReleaseClient } from './lock-world.ts';
import { randomTraffic, runTraffic, type Source, type Traffic } from './mixed-traffic.ts';

const REFERENCE = await lastReleaseClient();

/** If calls continue for longer after the last one has started, the traffic overloads the reference. */
const MAX_DRAIN_MS = 1500;

const maxMedianWaitMs = (referenceMs: number): number => 2 * referenceMs + 100;
/** Each of the four extra connections lets one more call reach a lock timeout. */
const maxFailures = (reference: number): number => 1.5 * reference + 4;

/** Returns false if the traffic overloads the reference. */
async function compare(traffic: Traffic): Promise<boolean> {
  const reference = await runTraffic(traffic, REFERENCE);
  if (reference.drainMs > MAX_DRAIN_MS) return false;
  const { sources } = await runTraffic(traffic, Client);
  for (const [i, source] of traffic.sources.entries()) {
    const [before, now] = [reference.sources[i]!, sources[i]!];
    const { errors } = now;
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

test('no kind of call fails or waits clearly more than with the last release', async t => {
  const tested = seeds(repetitions(100, { gate: 15 }));
  let compared = 0;
  for (const seed of tested) {
    await t.test(`seed ${seed}`, async () => {
      if (await compare(randomTraffic(randomStreamFor(seed, 'traffic')))) compared++;
    });
  }
  if (USES_DEFAULT_SEEDS) assert.ok(compared > 0.7 * tested.length, `${compared} mixes were compared`);
});
