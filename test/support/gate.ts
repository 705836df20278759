/** The gate (`.ci/run`) defers some tests and repetitions to `.ci/run --full`, and counts them. Other commands run them all. */

import { test } from 'node:test';
import { formatEvent, type Deferred } from '../../scripts/test/events.ts';

export const IS_GATE: boolean = process.env['GATE'] === '1';

function defer(name: keyof Deferred, count: number): void {
  process.stdout.write(formatEvent({ type: 'defer', name, detail: String(count) }));
}

/** Defines a test that the gate defers. */
export const fullTest = (IS_GATE ? async () => defer('tests', 1) : test) as typeof test;

/** Selects the cases of a parameterized test that the gate runs. */
export const gateTestIf = (isInGate: boolean): typeof test => (isInGate ? test : fullTest);

/** Returns the number of seeds or rounds to run. */
export function repetitions(full: number, { gate }: { readonly gate: number }): number {
  if (!IS_GATE) return full;
  defer('repetitions', full - gate);
  return gate;
}
