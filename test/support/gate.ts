/** In the gate (`.ci/run`), a few long files run only their most important cases. Every other command runs them whole. */

import { test } from 'node:test';

export const IS_GATE: boolean = process.env['GATE'] === '1';

/** Defines a test that the gate leaves to `.ci/run --full`. */
export const fullTest = (IS_GATE ? async () => {} : test) as typeof test;
