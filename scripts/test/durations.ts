/** The durations of the slow test files, measured or estimated. They only decide the start order and the batches, so they need not be current. */

import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../test/support/paths.ts';
import { allTestFiles } from './suites.ts';

const FILE = path.join(ROOT, 'scripts/test/durations.json');
const MIN_RECORDED_SECONDS = 20;

const recorded = JSON.parse(readFileSync(FILE, 'utf8')) as Record<string, number>;

export const isSlow = (file: string): boolean => file in recorded;

/** Sorts the longest files first, so that no core is idle at the end of a run. */
export function longestFirst(files: readonly string[]): string[] {
  return files.toSorted((a, b) => (recorded[b] ?? 0) - (recorded[a] ?? 0));
}

export function recordDurations(measured: ReadonlyMap<string, number>): void {
  const entries = allTestFiles()
    .map(file => [file, Math.round(measured.get(file) ?? recorded[file] ?? 0)] as const)
    .filter(([, seconds]) => seconds >= MIN_RECORDED_SECONDS);
  writeFileSync(FILE, `${JSON.stringify(Object.fromEntries(entries), undefined, 2)}\n`);
}
