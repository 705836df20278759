/**
 * Runs the compiled tests of one suite (`test/suites.ts`) from one queue, and prints the counts as its last line. If
 * SUMMARY_FILE is set, it appends a line "# file: test: error" for each failure, what the gate has deferred, and then
 * the counts.
 */

import { appendFileSync } from 'node:fs';
import { messageOf } from '../src/base/lib/errors.ts';
import { numberOption, UsageError } from '../src/cli/usage.ts';
// oxlint-disable-next-line import/no-unassigned-import -- rejects an invalid SEED or SEEDS before any test starts
import '../test/support/seeds.ts';
import { orUsage, scriptArguments } from './options.ts';
import { batchesOf } from './test/batches.ts';
import { longestFirst, recordDurations } from './test/durations.ts';
import { Journal } from './test/journal.ts';
import { mayReadMarkdown } from './test/markdown-readers.ts';
import { killTestsOnExit, runTestProcess, testFileArguments } from './test/process.ts';
import { Progress } from './test/progress.ts';
import { runQueue } from './test/queue.ts';
import { failUnlistedSkips } from './test/skips.ts';
import { filesOf, timeLimitSeconds } from './test/suites.ts';

const USAGE = `npm test -- [options] [part of a path]...
npm run system -- [options] [part of a path]...
npm run interop -- [options] [part of a path]...
npm run stress -- [options] [part of a path]...

Runs the suite's test files, or those whose paths contain one of the parts. With a part, npm test also searches the system
suite.

  --limit-seconds N    how long a file may run without finishing a test (default 600, or 7200 for stress and
                       differential tests)
  --strict             fail on a skip that scripts/test/skips.ts does not list
  --resume FILE        record the files that pass in FILE, and omit those that it lists. Delete it after a code change
  --docs-hash HASH     with --resume, repeat the files that read Markdown if HASH has changed
  --record-durations   update scripts/test/durations.json, by which the longest files start first

SEED=N selects the first seed of randomized tests (default 1), and SEEDS=N the number of seeds. KEEP_TEMPORARY=1 keeps the
temporary directories.`;

const SLOWEST_SHOWN = 8;
const OPTIONS = {
  'limit-seconds': { type: 'string' },
  strict: { type: 'boolean' },
  resume: { type: 'string' },
  'docs-hash': { type: 'string' },
  'record-durations': { type: 'boolean' },
} as const;

function selectFiles(suite: string, filters: readonly string[]): string[] {
  if (filters.length === 0) return filesOf(suite);
  const candidates = suite === 'unit' ? [...filesOf('unit'), ...filesOf('system')] : filesOf(suite);
  const unmatched = filters.find(filter => !candidates.some(file => file.includes(filter)));
  if (unmatched !== undefined)
    throw new UsageError(`no test file in the ${suite} suite matches "${unmatched}": check the path and the suite`);
  return candidates.filter(file => filters.some(filter => file.includes(filter)));
}

function openJournal(file: string | undefined, settingsOf: (file: string) => readonly unknown[]): Journal | undefined {
  try {
    return file === undefined ? undefined : new Journal(file, settingsOf);
  } catch (error) {
    throw new UsageError(`--resume needs a writable file: ${messageOf(error)}`);
  }
}

function summarize(line: string): void {
  const file = process.env['SUMMARY_FILE'];
  if (file !== undefined) appendFileSync(file, `${line}\n`);
}

const { values, positionals } = scriptArguments(OPTIONS, USAGE, true);
const [suite = 'unit', ...parts] = positionals;
const filters = parts.map(part => part.replace(/^\.\//, ''));
const limitSeconds = orUsage(USAGE, () => numberOption('limit-seconds', values['limit-seconds'], [1, 1_000_000]));
const selected = orUsage(USAGE, () => selectFiles(suite, filters));
const { SEED, SEEDS, ROUTE } = process.env;
const settings = [process.version, suite, values.strict, SEED, SEEDS, ROUTE];
const settingsOf = (file: string): unknown[] => (mayReadMarkdown(file) ? [...settings, values['docs-hash']] : settings);
const journal = orUsage(USAGE, () => openJournal(values.resume, settingsOf));

const env = { GATE: suite === 'gate' ? '1' : '' };
const total = { passed: 0, failed: 0, skipped: 0 };
const deferred = { tests: 0, repetitions: 0 };
const resumed = selected.flatMap(file => journal?.get(file) ?? []);
for (const { passed, skipped } of resumed) {
  total.passed += passed;
  total.skipped += skipped;
}
if (resumed.length > 0) console.log(`resuming: ${resumed.length} of ${selected.length} files have already passed`);

const files = longestFirst(selected.filter(file => journal?.get(file) === undefined));
// The journal and the durations need a result for each file.
const isolatesFiles = suite === 'full' || journal !== undefined || values['record-durations'] === true;
const batches = isolatesFiles ? files.map(file => [file]) : batchesOf(files);
const progress = new Progress(batches.length, filters.length > 0);
const durations = new Map<string, number>();

async function runBatch(batch: readonly string[]): Promise<void> {
  const label = batch.join(' ');
  progress.begin(label);
  const limitMs = 1000 * (limitSeconds ?? timeLimitSeconds(batch[0]!, suite));
  let result = await runTestProcess({ label, args: testFileArguments(...batch), env, limitMs });
  if (values.strict === true) result = failUnlistedSkips(label, result);
  progress.end(label, result);
  const { passed, failures, skips, seconds } = result;
  total.passed += passed;
  total.failed += failures.length;
  total.skipped += skips.length;
  deferred.tests += result.deferred.tests;
  deferred.repetitions += result.deferred.repetitions;
  durations.set(label, seconds);
  for (const { name, detail } of failures) summarize(`# ${label}: ${name}: ${detail.split('\n')[0]}`);
  if (failures.length === 0) journal?.add(label, { passed, skipped: skips.length });
}

killTestsOnExit();
await runQueue(batches, runBatch);
progress.close();

if (values['record-durations'] === true) recordDurations(durations);
if (durations.size > SLOWEST_SHOWN) {
  const slowest = [...durations].toSorted(([, a], [, b]) => b - a).slice(0, SLOWEST_SHOWN);
  console.log(`slowest files: ${slowest.map(([file, seconds]) => `${file} ${seconds.toFixed(1)} s`).join(', ')}`);
}
if (suite === 'gate') {
  const omitted = filesOf('full').length - filesOf('unit').length - filesOf('gate').length;
  const line = `deferred to --full: ${deferred.tests} tests, ${deferred.repetitions} seeds or rounds, and ${omitted} whole files`;
  console.log(line);
  summarize(line);
}
console.log(`${total.passed} passed, ${total.failed} failed, ${total.skipped} skipped`);
summarize(`${total.passed} ${total.failed} ${total.skipped}`);
if (total.failed > 0) process.exitCode = 1;
