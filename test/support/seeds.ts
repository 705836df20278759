/**
 * The seeds of randomized tests. `SEED` selects the first seed, and `SEEDS` the number of consecutive seeds. Without them,
 * every run tests the same cases. `npm run search` runs each test file that imports this module on fresh seeds.
 */

import { randomInt } from 'node:crypto';

/** Leaves room for the following seeds, because `SeededRandom` uses 32 bits. */
const MAX_VALUE = 4_000_000_000;

function variable(name: string, min: number): number | undefined {
  const text = process.env[name];
  if (text === undefined || text === '') return undefined;
  if (/^\d+$/.test(text) && Number(text) >= min && Number(text) <= MAX_VALUE) return Number(text);
  // This runs during an import, where no script could catch an error.
  console.error(`the environment variable ${name} must be an integer from ${min} to ${MAX_VALUE}, not "${text}"`);
  return process.exit(2);
}

const selectedSeed = variable('SEED', 0);
const selectedCount = variable('SEEDS', 1);

export const FIRST_SEED: number = selectedSeed ?? 1;

/** A test can require that its default seeds reach certain cases. Other seeds may miss them by chance. */
export const USES_DEFAULT_SEEDS: boolean = selectedSeed === undefined && selectedCount === undefined;

export function seedCount(defaultCount: number): number {
  return selectedCount ?? defaultCount;
}

export function seeds(defaultCount: number): number[] {
  return Array.from({ length: seedCount(defaultCount) }, (_, i) => FIRST_SEED + i);
}

/** Returns `SEED`, or else a random seed. Only for commands that explore: tests use `FIRST_SEED`. */
export function freshSeed(): number {
  return selectedSeed ?? randomInt(1_000_000, 1_000_000_000);
}
