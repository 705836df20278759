/** Runs a command on the databases that `--match` selects. Shows progress, handles Ctrl-C and lists the failures. */

import { countWithNoun } from '../base/lib/counted.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import { DatabasesError, type EachOptions } from '../client/index.ts';
import { integer, text, type OptionValues, type OptionTable } from './options.ts';
import { printLine, printNotice } from './print.ts';
import { PROGRESS_LINE_INTERVAL_MS, withProgress } from './progress.ts';
import { UsageError } from './usage.ts';

export const MATCH_OPTIONS: OptionTable<{ match: string; concurrency: number }> = {
  match: text('PATTERN')`all databases whose name matches, such as 'tenant-*' (* is any text, ? is one character)`,
  concurrency: integer(1, 1000)`with --match, the number of databases in progress at once (default: 8)`,
};

const INTERRUPTED_EXIT_CODE = 130;

interface PerDatabaseTask<T> {
  readonly title: string;
  /** Tells the user how to finish an incomplete run. */
  readonly resumeHint: string;
  readonly run: (options: EachOptions<T>) => Promise<Map<string, T>>;
  /** Formats the result for one database as lines for standard output. */
  readonly formatResult: (result: T) => readonly string[];
  readonly summary: (results: readonly T[]) => string;
}

/** Returns the `--match` pattern, if given. Throws UsageError. */
export function matchOption({ match, concurrency }: OptionValues<typeof MATCH_OPTIONS>): string | undefined {
  if (match === '') throw new UsageError('--match requires a pattern');
  if (match === undefined && concurrency !== undefined) throw new UsageError('--concurrency requires --match');
  return match;
}

/** Erases the progress bar, then prints a line. */
export function printAboveProgress(print: (line: string) => void, line: string): void {
  if (process.stderr.isTTY) process.stderr.write('\r\u001B[K');
  print(line);
}

/** Runs a task on all matching databases, and returns the exit code. */
export async function runOnMatchingDatabases<T>(
  values: OptionValues<typeof MATCH_OPTIONS>,
  task: PerDatabaseTask<T>,
): Promise<number> {
  const { match = '', concurrency } = values;
  const controller = new AbortController();
  const interrupt = (): void => controller.abort();
  // Use `once`, so that a second signal terminates the process immediately.
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
  let lineMs = performance.now();
  try {
    const results = await withProgress(task.title, update =>
      task.run({
        match,
        concurrency,
        signal: controller.signal,
        onProgress: ({ database, result, done, total }) => {
          for (const line of result === undefined ? [] : task.formatResult(result))
            printAboveProgress(printLine, `${database}: ${line}`);
          update(done, total, `${done} of ${total}`);
          if (process.stderr.isTTY || performance.now() - lineMs < PROGRESS_LINE_INTERVAL_MS) return;
          lineMs = performance.now();
          printNotice(`${task.title}: ${done} of ${total}`);
        },
      }),
    );
    if (results.size === 0) {
      const hint = 'names are case-sensitive: "dqlite-node cluster databases" lists those that you may read';
      throw new DqliteError('CONFIGURATION', `no database matches "${match}"`, { hint });
    }
    printNotice(task.summary([...results.values()]));
    return 0;
  } catch (error) {
    if (error instanceof DatabasesError) printFailures(error, task.resumeHint);
    else if (!controller.signal.aborted) throw error;
    return controller.signal.aborted ? INTERRUPTED_EXIT_CODE : 1;
  } finally {
    process.off('SIGINT', interrupt).off('SIGTERM', interrupt);
  }
}

function printFailures({ failed, remaining }: DatabasesError, resume: string): void {
  for (const { database, error } of failed) printNotice(`failed: ${database}: ${messageOf(error)}`);
  const hints = new Set(failed.flatMap(({ error }) => (error instanceof DqliteError && error.hint) || []));
  for (const hint of hints) printNotice(`  hint: ${hint}`);
  const counts = [
    ...(failed.length > 0 ? [`${countWithNoun(failed.length, 'database')} failed`] : []),
    ...(remaining.length > 0 ? [`${countWithNoun(remaining.length, 'database')} did not finish`] : []),
  ];
  printNotice(`dqlite-node: ${counts.join(', and ')}: ${resume}`);
}
