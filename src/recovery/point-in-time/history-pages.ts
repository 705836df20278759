/** Paginated JSON responses for the HTTP API: a database's history, and the rows that one entry changed. */

import type { StoredValue } from '../../base/lib/value-text.ts';
import type { Change } from '../archive/index.ts';
import { valueJson, type EntryRow, type HistoryEntry } from '../index.ts';
import type { HistoryTask, RowsTask } from './restore-point-tasks.ts';
import type { HistoryGuard } from './history-guard.ts';
import { historyWindows, type HistoryOptions, type PastEntry } from './history.ts';
import type { PastOptions } from './locate.ts';
import type { EntryJson, HistoryPageJson } from './results.ts';

/** A page ends after this many commits even if none has matched, so that no request reads the whole archive. */
const MAX_EXAMINED_COMMITS = 15_000;
/** A page of rows ends after about this much JSON. */
const MAX_PAGE_CHARACTERS = 8 * 1024 * 1024;

export const entryJson = ({ entry, timeMs, ...rest }: HistoryEntry): EntryJson => ({
  ...{ entry, at: new Date(timeMs).toISOString() },
  ...rest,
});

/** Returns the JSON of a `RowJson` for one of `storedRows`. */
export function rowJson({ table, kind, key, before, after }: EntryRow): string {
  const member = ([name, value]: [string, unknown]): string =>
    `${JSON.stringify(name)}:${valueJson(value as StoredValue)}`;
  const object = (values: EntryRow['before']): string =>
    values === undefined ? 'null' : `{${Object.entries(values).map(member).join()}}`;
  return `{"table":${JSON.stringify(table)},"kind":"${kind}","key":${object(key)},"before":${object(before)},"after":${object(after)}}`;
}

export async function historyPage(options: PastOptions, task: HistoryTask, guard: HistoryGuard): Promise<string> {
  const { database, before, since, limit } = task;
  let gap: HistoryPageJson['gap'];
  const onGap: HistoryOptions['onGap'] = ({ first, last }) => (gap = { first, last });
  const filter = { ...task, since: typeof since === 'string' ? new Date(since) : since, onGap };
  const found: HistoryEntry[] = [];
  const page = (end: Omit<HistoryPageJson, 'entries'>): string =>
    JSON.stringify({ entries: found.map(entryJson), ...end } satisfies HistoryPageJson);
  // An abandoned entry ends the pagination, because its entry number cannot be used as a cursor.
  const pageBefore = ({ isAbandoned, timeMs }: Change, next: number): string =>
    page(isAbandoned ? { next: null, stoppedAt: new Date(timeMs).toISOString() } : { next });
  let examined = 0;
  for await (const window of historyWindows({ ...options, at: before && before - 1 }, database, filter)) {
    const isOpen = await guard.filterFrom(window.oldestCommit);
    for (const entry of window.entries.filter(isOpen)) {
      if (found.length === limit) return pageBefore(entry, entry.entry + 1);
      found.push(entry);
    }
    if (!isOpen(window.oldestCommit)) break;
    const isDone = found.length === limit && window.nextLarge !== undefined;
    if (isDone || (examined += window.examinedCount) >= MAX_EXAMINED_COMMITS)
      return pageBefore(window.oldestCommit, window.oldestCommit.entry);
  }
  return page({ next: gap?.first ?? null, gap });
}

export async function rowsPage(entry: PastEntry, { tables, offset, limit }: RowsTask): Promise<string> {
  const rows: string[] = [];
  const page = (next: number | null): string => `{"entry":${entry.entry},"rows":[${rows.join(',')}],"next":${next}}`;
  let [position, characters] = [0, 0];
  for await (const row of entry.storedRows(tables)) {
    if (rows.length === limit || characters >= MAX_PAGE_CHARACTERS) return page(position);
    if (position++ < offset) continue;
    rows.push(rowJson(row));
    characters += rows.at(-1)!.length;
  }
  return page(null);
}
