/** In the gate (`.ci/run`), a few long files run only their most important cases. Every other command runs them whole. */

import { test, type TestContext, type TestOptions } from 'node:test';

export const IS_GATE: boolean = process.env['GATE'] === '1';

/** Defines a test that the gate leaves to `.ci/run --full`. */
export function fullTest(name: string, options: TestOptions, body: (t: TestContext) => Promise<void>): void {
  if (!IS_GATE) void test(name, options, body);
}
