/** Lists the recent log entries that changed a database, so that users can find a restore point before a mistake. */

import { countWithNoun } from '../base/lib/counted.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import { HELPER_TABLES } from '../base/lib/helper-tables.ts';
import { listChanges, listHistory } from '../recovery/point-in-time/index.ts';
import type { Change, HistoryEntry, PastOptions } from '../recovery/point-in-time/index.ts';
import { gapBeforeChanges, missingEntriesOf, type LogGap } from '../recovery/point-in-time/internal.ts';
import { printLine, printNotice } from './print.ts';

/** The number of changes to list, chosen to fit on one screen. */
const DEFAULT_COUNT = 20;

/** Prints recent changes and returns the newest. `option` is the restore point flag to suggest, such as `--to`. */
export async function showChanges(
  options: PastOptions,
  database: string,
  option: string,
  tables?: readonly string[],
): Promise<Change | undefined> {
  const subject = tables === undefined ? database : `${tables.join(', ')} in ${database}`;
  const changes = tables === undefined ? listChanges(options, database) : listHistory(options, database, { tables });
  let count = 0;
  let newest: Change | undefined;
  try {
    for await (const change of changes) {
      if (count === 0) {
        newest = change;
        printLine(`changes to ${subject}, newest first:`);
      }
      if (count++ === DEFAULT_COUNT) {
        printLine(`For earlier changes, add ${option} ${change.isAbandoned ? isoTime(change.timeMs) : change.entry}.`);
        break;
      }
      const rows = tables === undefined ? '' : `; ${rowCountsText(change as HistoryEntry)}`;
      printLine(`  entry ${change.entry}, ${isoTime(change.timeMs)}: ${countWithNoun(change.pages, 'page')}${rows}`);
    }
  } catch (error) {
    throw withGapHint(error, option);
  }
  const gap = await gapBeforeChanges(options);
  if (gap !== undefined && count <= DEFAULT_COUNT) warnOfGap(gap, option);
  if (newest === undefined) {
    printLine(`the archive has no changes to ${subject} ${gap === undefined ? 'up to that point' : 'after that gap'}`);
    return undefined;
  }
  printLine(restorePointAdvice(newest, gap, option));
  return newest;
}

function restorePointAdvice({ entry, timeMs, isAbandoned }: Change, gap: LogGap | undefined, option: string): string {
  if (isAbandoned)
    return `These entry numbers belong to an earlier timeline, so specify a time instead: ${option} ${isoTime(timeMs - 1)} is the state before entry ${entry}.`;
  // Entries that follow a missing object are listed, but cannot be restored until the next base snapshot.
  if (gap !== undefined && entry > gap.first && entry - 1 <= gap.last)
    return `The state before entry ${entry} is in a gap of the archive: ${option} ${gap.first - 1} is the last restore point before it.`;
  return `To get the state before a change, use the previous entry: ${option} ${entry - 1} is the state before entry ${entry}.`;
}

/** If a search has failed because it began in a gap, returns an error that names the flag to use. Otherwise returns `error`. */
export function withGapHint(error: unknown, option: string): unknown {
  const gap = missingEntriesOf(error);
  if (gap === undefined) return error;
  const hint =
    `for the commits before the gap, use ${option} ${gap.first - 1}. Restore points resume at the next base snapshot. ` +
    'If there is none yet, a running cluster writes one within minutes';
  return new DqliteError('DAMAGED', messageOf(error), { hint });
}

/** `option` is the flag that sets where the search begins. */
export function warnOfGap({ first, last }: LogGap, option: string): void {
  printNotice(
    `the search ended at a gap in the archive, entries ${first} to ${last}: for earlier commits, add ${option} ${first - 1}`,
  );
}

export function rowCountsText({ tables, schema, virtualTables, otherTables = [] }: HistoryEntry): string {
  const parts = tables.map(({ table, ...counts }) => {
    const kinds = Object.entries(counts).flatMap(([kind, count]) => (count > 0 ? `${count} ${kind}` : []));
    return `${table}: ${kinds.join(', ')}`;
  });
  parts.push(...virtualTables.filter(name => !schema.includes(name)).map(name => `${name}: changed`));
  if (schema.length > 0) parts.push(`created, altered or dropped: ${schema.join(', ')}`);
  const others = otherTables.filter(name => !HELPER_TABLES.has(name));
  if (others.length > 0) parts.push(`also changed: ${others.join(', ')}`);
  return parts.length === 0 ? 'no rows changed' : parts.join('; ');
}

export const isoTime = (ms: number): string => new Date(ms).toISOString();
