/**
 * Runs the compiled tests of one suite, names its slowest files and prints the counts as its last line.
 *
 *   unit     quick, with something of everything that this project does
 *   system   the other files that need no other program: clusters, processes, long simulations
 *   interop  against real peers: test/interop
 *   stress   the long versions: test/stress
 *
 * Further arguments choose files by a part of their path; with `unit` also those of `system`. SUMMARY_FILE, if set, gets the
 * counts appended, and before them a line "# file: test" for each test that failed.
 */

import { appendFileSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { run, type TestsStream } from 'node:test';
import { fileURLToPath } from 'node:url';
import { scriptArguments } from './options.ts';
import { Progress } from './test/progress.ts';
import { byLength, suiteOf } from './test/suites.ts';

const USAGE = `npm test -- [part of a file name]...
npm run system -- [part of a file name]...
npm run interop -- [part of a file name]...
npm run stress -- [part of a file name]...

Runs the files of tests whose paths have one of these parts, all of the suite if there are none. npm test finds the files of
npm run system too, if it is given a part.

FILE_TIMEOUT_MS=N is how long a file may take (default 600000). KEEP_TEMPORARY=1 keeps the folders that tests make.`;

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
/** For two cores: many test files wait for other processes, the disk or an election. */
const CONCURRENCY = 3;
/** A file that takes longer is considered hung, either in a test or because a test has leaked a handle. */
const FILE_TIMEOUT_MS = Number(process.env['FILE_TIMEOUT_MS'] ?? 600_000);

function testFiles(suite: string, filters: readonly string[]): string[] {
  const sources = ['src', 'test'].flatMap(folder =>
    readdirSync(path.join(ROOT, folder), { recursive: true, encoding: 'utf8' }).map(file => path.join(folder, file)),
  );
  return sources
    .filter(file => file.endsWith('.test.ts') && !file.includes('node_modules'))
    .filter(file => {
      const own = suiteOf(file);
      return own === suite || (suite === 'unit' && own === 'system' && filters.length > 0);
    })
    .filter(file => filters.length === 0 || filters.some(filter => file.includes(filter)))
    .sort(byLength)
    .map(file => path.join(ROOT, 'dist', file.replace(/\.ts$/, '.js')));
}

function summarize(line: string): void {
  const file = process.env['SUMMARY_FILE'];
  if (file !== undefined) appendFileSync(file, `${line}\n`);
}

let passed = 0;
let failed = 0;
let skipped = 0;

function count(events: TestsStream): void {
  events.on('test:pass', ({ skip, todo, details }) => {
    if (details.type === 'suite') return;
    if (skip !== undefined || todo !== undefined) skipped++;
    else passed++;
  });
  events.on('test:fail', ({ name, file, details }) => {
    if (details.type === 'suite') return;
    failed++;
    const { cause } = details.error as Error;
    const [reason] = (cause instanceof Error ? cause.message : String(cause)).split('\n');
    summarize(`# ${path.relative(path.join(ROOT, 'dist'), file ?? '')}: ${name}: ${reason}`);
  });
}

const { positionals } = scriptArguments({}, USAGE, true);
const [suite = 'unit', ...filters] = positionals;
const files = testFiles(suite, filters);
if (files.length === 0) {
  console.error(`no tests in suite "${suite}"${filters.length > 0 ? ` match ${filters.join(', ')}` : ''}`);
  failed = 1;
} else {
  const timeout = suite === 'stress' ? Infinity : FILE_TIMEOUT_MS;
  const progress = new Progress(files.length, path.join(ROOT, 'dist'), filters.length > 0);
  const waiting = files.values();
  // One run per file, because a run reports events in file order, so a slow file would delay the later ones.
  const worker = async (): Promise<void> => {
    for (const file of waiting) {
      const events = run({ files: [file], timeout });
      progress.watch(file, events);
      count(events);
      await new Promise(resolve => events.once('end', resolve).resume());
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  progress.close();
  process.on('exit', () => {
    if (filters.length === 0) console.log(`slowest files: ${progress.slowest()}`);
    for (const line of progress.hung(FILE_TIMEOUT_MS)) console.log(line);
  });
}
process.on('exit', () => console.log(`${passed} passed, ${failed} failed, ${skipped} skipped`));
summarize(`${passed} ${failed} ${skipped}`);
if (failed > 0) process.exitCode = 1;
