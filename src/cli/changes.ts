/** Lists the recent log entries that changed a database, so that users can find a restore point before a mistake. */

import { countWithNoun } from '../base/lib/counted.ts';
import { HELPER_TABLES } from '../base/lib/helper-tables.ts';
import { listChanges, listHistory } from '../recovery/point-in-time/index.ts';
import type { Change, HistoryEntry, PastOptions } from '../recovery/point-in-time/index.ts';
import { gapBeforeChanges } from '../recovery/point-in-time/restore-point.ts';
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
  const changes =
    tables === undefined
      ? changesUntilGap(options, database, option)
      : listHistory(options, database, { tables, onGap: gap => warnOfGap(gap, option) });
  const subject = tables === undefined ? database : `${tables.join(', ')} in ${database}`;
  let count = 0;
  let newest: Change | undefined;
  for await (const change of changes) {
    if (count === 0) {
      newest = change;
      printLine(`changes to ${subject}, newest first:`);
    }
    if (count === DEFAULT_COUNT) {
      printLine(`For earlier changes, add ${option} ${change.isAbandoned ? isoTime(change.timeMs) : change.entry}.`);
      break;
    }
    count++;
    const rows = tables === undefined ? '' : `; ${rowCountsText(change as HistoryEntry)}`;
    printLine(`  entry ${change.entry}, ${isoTime(change.timeMs)}: ${countWithNoun(change.pages, 'page')}${rows}`);
  }
  if (newest === undefined) {
    printLine(`the archive has no changes to ${subject} up to that point`);
    return undefined;
  }
  const { entry, timeMs, isAbandoned } = newest;
  printLine(
    isAbandoned
      ? `These entry numbers belong to an earlier timeline, so specify a time instead: ${option} ${isoTime(timeMs - 1)} is the state before entry ${entry}.`
      : `To get the state before a change, use the previous entry: ${option} ${entry - 1} is the state before entry ${entry}.`,
  );
  return newest;
}

async function* changesUntilGap(options: PastOptions, database: string, option: string): AsyncGenerator<Change> {
  yield* listChanges(options, database);
  const gap = await gapBeforeChanges(options);
  if (gap !== undefined) warnOfGap(gap, option);
}

/** `option` is the flag that sets where the search begins. */
export function warnOfGap({ first, last }: { readonly first: number; readonly last: number }, option: string): void {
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
