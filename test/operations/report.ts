/** Formats what the application saw during a procedure. */

import type { Access, Call } from './application.ts';

export interface Result {
  readonly name: string;
  readonly durationMs: number;
  readonly calls: readonly Call[];
  /** Unlisted errors, wrong rows, stuck callers, and a failure of the procedure itself. */
  readonly violations: readonly string[];
}

export function describeFailure({ access, failure }: Call): string {
  const isUnknown = access === 'write' && failure!.committed === 'unknown';
  return `${access} ${failure!.code}${isUnknown ? ' (outcome unknown)' : ''}`;
}

/** Returns each distinct line once, with its count. */
export function tally(lines: readonly string[]): string[] {
  const counts = new Map<string, number>();
  for (const line of lines) counts.set(line, (counts.get(line) ?? 0) + 1);
  return [...counts].map(([line, count]) => `${count} × ${line}`);
}

function formatRow(name: string, numbers: readonly (string | number)[], errors: string): string {
  return `${name.padEnd(26)}${numbers.map(number => String(number).padStart(13)).join('')}  ${errors}`;
}

export const HEADER: string = formatRow('procedure', ['seconds', 'calls', 'max read ms', 'max write ms'], 'errors');

/** Returns one row for one or more runs of the same procedure, with their total time. */
export function formatResults(results: readonly Result[]): string {
  const calls = results.flatMap(result => result.calls);
  const seconds = results.reduce((sum, { durationMs }) => sum + durationMs, 0) / 1000;
  const slowestMs = (access: Access): number =>
    calls.filter(call => call.access === access).reduce((max, call) => Math.max(max, Math.round(call.durationMs)), 0);
  const errors = tally(calls.filter(({ failure }) => failure !== undefined).map(describeFailure));
  const numbers = [seconds.toFixed(1), calls.length, slowestMs('read'), slowestMs('write')];
  return formatRow(results[0]!.name, numbers, errors.join(', ') || 'none');
}
