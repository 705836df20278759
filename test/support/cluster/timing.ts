/**
 * The timing of test nodes. By default they have the product's election timeout, and a stall of a busy machine does not move
 * their statements to a runner. Tests about timing select shorter limits.
 */

import { defaultEngineOptions } from '../../../src/core/engine/index.ts';

/** For tests that wait for an election timeout, which is then 750 ms. */
export const LATENCY_MS = 50;
export const SHORT_ELECTIONS: { readonly latencyMs: number } = { latencyMs: LATENCY_MS };
export const SHORT_ELECTION_ARGS: readonly string[] = ['--latency-ms', String(LATENCY_MS)];

/** Only a statement that is meant to be slow moves to a runner. In a transaction, it does so before `maxStepMs`. */
export const STEADY_PATHS = { maxFastMs: 250, maxFastWriteMs: 250 } as const;

/** The product's limits, for tests of statements that move after a few milliseconds. */
export const TIMED_PATHS: Readonly<Record<keyof typeof STEADY_PATHS, number>> = {
  maxFastMs: defaultEngineOptions.maxFastMs,
  maxFastWriteMs: defaultEngineOptions.maxFastWriteMs,
};
