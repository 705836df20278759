/** The long version of test/operations. */

import { numberOption, UsageError } from '../src/cli/usage.ts';
import type { Deployment } from '../test/operations/deployment.ts';
import { Operations, PROCEDURES } from '../test/operations/operations.ts';
import type { Procedure } from '../test/operations/procedure.ts';
import { formatResults, HEADER, tally, type Result } from '../test/operations/report.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `npm run operations -- [options]

Cycles through the manual's online procedures beside a checked application, on three nodes with TLS and an archive.
Prints the errors and slowest calls of each procedure, and the memory of each node. Exits with 1 after any violation.

  --minutes N   start no procedure after this time, except to finish the first cycle (default 30)
  --rows N      size of the large table (default 1000000)
  --only TEXT   run only the procedures whose name contains one of these comma-separated strings

Set KEEP_TEMPORARY=1 to keep the data directories and the logs of the nodes.`;

const MINUTE_MS = 60_000;
const SAMPLE_MS = 30_000;
const MAX_PRINTED_VIOLATIONS = 20;

const TEXT = { type: 'string' } as const;
const { values } = scriptArguments({ minutes: TEXT, rows: TEXT, only: TEXT }, USAGE);
const minutes = orUsage(USAGE, () => numberOption('minutes', values.minutes, [0, 600])) ?? 30;
const rows = orUsage(USAGE, () => numberOption('rows', values.rows, [10_000, 10_000_000])) ?? 1_000_000;
const procedures = orUsage(USAGE, () => {
  const parts = (values.only ?? '').split(',');
  const selected = PROCEDURES.filter(({ name }) => parts.some(part => name.includes(part)));
  if (selected.length === 0) throw new UsageError(`no procedure matches "${values.only}"`);
  return selected;
});

function memoryOf(deployment: Deployment): string {
  const mib = (bytes: number): number => Math.round(bytes / 2 ** 20);
  const cells = deployment.members.map(member => {
    const node = deployment.processOf(member);
    if (node.process.exitCode !== null || node.process.signalCode !== null) return 'down';
    const { rss, peak } = node.memory();
    return `${mib(rss)} (${mib(peak)})`;
  });
  return cells.map(cell => cell.padStart(14)).join('');
}

function printResults(results: readonly Result[]): void {
  console.log(formatResults(results));
  const violations = tally(results.flatMap(result => result.violations));
  for (const violation of violations.slice(0, MAX_PRINTED_VIOLATIONS)) console.log(`  VIOLATION ${violation}`);
  if (violations.length > MAX_PRINTED_VIOLATIONS)
    console.log(`  and ${violations.length - MAX_PRINTED_VIOLATIONS} more`);
}

/** Returns the number of violations. */
async function cycle(operations: Operations): Promise<number> {
  const results: Result[] = [];
  const samples: string[] = [];
  const startMs = performance.now();
  const elapsedMinutes = (): number => (performance.now() - startMs) / MINUTE_MS;
  const current = (): Procedure => procedures[results.length % procedures.length]!;
  const sampler = setInterval(() => {
    samples.push(`${elapsedMinutes().toFixed(1).padStart(6)}${memoryOf(operations.deployment)}  ${current().name}`);
  }, SAMPLE_MS);

  console.log(HEADER);
  while (results.length < procedures.length || elapsedMinutes() < minutes) {
    const result = await operations.perform(current());
    results.push(result);
    printResults([result]);
  }
  clearInterval(sampler);

  console.log(`\nTotals of ${(results.length / procedures.length).toFixed(1)} cycles\n${HEADER}`);
  for (const { name } of procedures) printResults(results.filter(result => result.name === name));
  console.log(`\nMinute, and each node's RSS (peak since its start) in MiB\n${samples.join('\n')}`);
  return results.flatMap(({ violations }) => violations).length;
}

// A crashed node is reported as an uncaught exception, which must not leave the other nodes running.
process.on('uncaughtException', error => {
  console.error(error);
  process.exitCode = 1;
});

const cleanups: (() => void | Promise<void>)[] = [];
try {
  const operations = await Operations.start({ after: work => cleanups.unshift(work) }, rows);
  const violations = await cycle(operations).finally(() => operations.application.stop());
  const acknowledged = [...operations.application.outcomes().values()].filter(committed => committed === true);
  console.log(`\n${acknowledged.length} acknowledged writes, ${violations} violations`);
  if (violations > 0) process.exitCode = 1;
} finally {
  for (const cleanup of cleanups) await cleanup();
}
