/** Lists the commits of some databases with their row counts, newest first. */

import { isDate } from '../../base/host/realm.ts';
import type {
  Archive,
  Change,
  LogGap,
  RestoreTarget,
  RestorePoint,
  DatabaseSelector,
  SpoolOptions,
  CommitVersions,
} from '../archive/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { byPrimaryKey } from '../../core/row-diff/index.ts';
import { virtualTableNameOf, CommitDiffer, tableOf } from './commit-differ.ts';

export interface TableCounts {
  readonly table: string;
  readonly inserted: number;
  readonly updated: number;
  readonly deleted: number;
}

export interface HistoryEntry extends Change {
  /** The tables whose rows changed. */
  readonly tables: readonly TableCounts[];
  /** The tables that were created, dropped or altered. */
  readonly schema: readonly string[];
  /** The FTS5 and R-Tree tables that changed. Their rows are not counted. */
  readonly virtualTables: readonly string[];
  /** Set if the commit also changed rows of tables that the filter `tables` leaves out. */
  readonly otherTables?: readonly string[];
}

export interface HistoryFilter {
  /** List only these tables, and only the entries that changed them. Names are case-insensitive. */
  readonly tables?: readonly string[] | undefined;
  /** List only the entries that changed at least this many rows. */
  readonly minRows?: number | undefined;
  /** Called if the search ends at missing entries, although the archive has earlier ones. @internal */
  readonly onGap?: ((gap: LogGap) => void) | undefined;
}

/** A window of consecutive commits. `entries` are the commits that match the filter, newest first. */
export interface HistoryWindow {
  readonly entries: readonly HistoryEntry[];
  readonly oldestCommit: Change;
  readonly examinedCount: number;
  /** The tables named in the filter that do not exist after the window's newest commit. */
  readonly absentTables: readonly string[];
  /** The commit before `oldestCommit`, if it is large. A caller with enough entries can stop and avoid reading it. */
  readonly nextLarge?: Change | undefined;
}

/**
 * The history is listed newest first, but versions can only be computed oldest first, so it is read in windows of commits. Each
 * window opens a separate restore point. The first window is small to fill a screen quickly, and later windows grow to amortize
 * that cost.
 */
const FIRST_WINDOW_COMMITS = 256;
const MAX_WINDOW_COMMITS = 32_768;
const WINDOW_GROWTH = 8;
/** A window holds at most this many pages times its commit limit. Further commits go to the next window, read on demand. */
const PAGES_PER_COMMIT = 16;
/** A window also ends before a commit of more than this many pages (16 MiB) that would triple the window's page count. */
const LARGE_COMMIT_PAGES = FIRST_WINDOW_COMMITS * PAGES_PER_COMMIT;
/** Progress counts each written page three times: read from the log, fetched in its earlier version, and compared. */
const PROGRESS_STEPS_PER_PAGE = 3;
const MAX_CACHED_DIFFERS = 1000;

export interface HistorySource<Databases extends DatabaseSelector = string> {
  readonly archive: Archive;
  readonly database: Databases;
  readonly spool: SpoolOptions;
  /** Reports an estimate from 0 to 1 of how much of the current window is done. `largest` is its largest commit. */
  readonly onProgress?: ((share: number, largest: Change) => void) | undefined;
}

/** Yields the commits from `since` to `until`, both inclusive, in windows, newest first. Rejects with DqliteError. */
export async function* readHistory(
  source: HistorySource<DatabaseSelector>,
  { since, until }: { readonly since: RestoreTarget; readonly until: RestoreTarget },
  filter: HistoryFilter,
): AsyncGenerator<HistoryWindow> {
  const { minRows = 0 } = filter;
  tableFilter(filter.tables);
  if (!Number.isSafeInteger(minRows) || minRows < 0) {
    throw new DqliteError('USAGE', `"minRows" must be a whole number, not ${String(minRows)}`);
  }
  let [changes, pages, limit] = [[] as Change[], 0, FIRST_WINDOW_COMMITS];
  let current: RestorePoint['timeline'] | undefined;
  let hasReachedSince = false;
  const reportGap = async (): Promise<void> => {
    const gap = filter.onGap && (await source.archive.gapBefore(until));
    if (gap && (isDate(since) ? gap.untilMs > since.getTime() : gap.last >= (since ?? 0))) filter.onGap(gap);
  };
  for await (const [timeline, change] of source.archive.changesUpTo(until, source.database)) {
    hasReachedSince = isDate(since) ? change.timeMs < since.getTime() : change.entry < (since ?? 0);
    if (hasReachedSince) break;
    const isFull = changes.length === limit || pages + change.pages > limit * PAGES_PER_COMMIT;
    const isLarge = change.pages > LARGE_COMMIT_PAGES;
    if (current !== undefined && (isFull || (isLarge && change.pages > 2 * pages) || timeline !== current)) {
      const window = await readWindow(source, current, changes, filter);
      yield isLarge && window.examinedCount === changes.length ? { ...window, nextLarge: change } : window;
      // Stop if retention has removed the state before some of these commits.
      if (window.examinedCount < changes.length) return reportGap();
      [changes, pages, limit] = [[], 0, Math.min(MAX_WINDOW_COMMITS, limit * WINDOW_GROWTH)];
    }
    current = timeline;
    changes.push(change);
    pages += change.pages;
  }
  if (current !== undefined) yield readWindow(source, current, changes, filter);
  if (!hasReachedSince) await reportGap();
}

/** Returns a case-insensitive predicate on table names. Throws DqliteError USAGE. */
export function tableFilter(tables: readonly string[] | undefined): (name: string) => boolean {
  if (tables === undefined) return () => true;
  if (!Array.isArray(tables) || tables.some(name => typeof name !== 'string')) {
    throw new DqliteError('USAGE', '"tables" must be an array of table names');
  }
  const names = new Set(tables.map(foldCase));
  return name => names.has(foldCase(name));
}

/** Summarizes one window of commits. `changes` are ordered newest first. */
async function readWindow(
  { archive, database, spool, onProgress }: HistorySource<DatabaseSelector>,
  timeline: RestorePoint['timeline'],
  changes: readonly Change[],
  { tables, minRows = 0 }: HistoryFilter,
): Promise<HistoryWindow> {
  const [oldestCommit, byEntry] = [changes.at(-1)!, new Map(changes.map(change => [change.entry, change]))];
  const [differs, isWanted] = [new Map<string, CommitDiffer>(), tableFilter(tables)];
  const entries: HistoryEntry[] = [];
  let [examinedCount, absentTables] = [0, [] as string[]];
  const largest = changes.reduce((a, b) => (b.pages > a.pages ? b : a));
  const total = PROGRESS_STEPS_PER_PAGE * changes.reduce((sum, { pages }) => sum + pages, 0);
  let done = 0;
  const onPages = (count: number): void => onProgress?.(Math.min(1, (done += count) / total), largest);
  const point = { timeline, lastIndex: oldestCommit.entry - 1 };
  for await (const step of archive.commitsIn(point, changes[0]!.entry, database, spool, onPages)) {
    const page: CommitVersions['after']['page'] = number => (onPages(1), step.after.page(number));
    const differ = differs.get(step.database) ?? new CommitDiffer();
    // A differ holds a parsed schema, so keep only those of the databases that changed last.
    differs.delete(step.database);
    if (differs.set(step.database, differ).size > MAX_CACHED_DIFFERS) differs.delete(differs.keys().next().value!);
    const { names, findOthers, ...summary } = await summarizeCommit(
      differ,
      { ...step, after: { ...step.after, page } },
      isWanted,
    );
    const rows = summary.tables.reduce((sum, { inserted, updated, deleted }) => sum + inserted + updated + deleted, 0);
    const isRelevant = tables === undefined || Object.values(summary).some(({ length }) => length > 0);
    if (isRelevant && rows >= minRows) {
      const otherTables = tables === undefined ? [] : await findOthers();
      entries.push({ ...byEntry.get(step.entry)!, ...summary, ...(otherTables.length > 0 && { otherTables }) });
    }
    examinedCount++;
    if (step.entry === changes[0]!.entry)
      absentTables = tables?.filter(name => !names().some(tableFilter([name]))) ?? [];
  }
  return { entries: entries.reverse(), oldestCommit, examinedCount, absentTables };
}

const COUNT_FIELD_BY_KIND = { insert: 'inserted', update: 'updated', delete: 'deleted' } as const;

async function summarizeCommit(
  differ: CommitDiffer,
  step: CommitVersions,
  isWanted: (name: string) => boolean,
): Promise<Omit<HistoryEntry, keyof Change> & { names: () => string[]; findOthers: () => Promise<string[]> }> {
  const diff = await differ.diff(step);
  const nameOf = (table: Parameters<typeof virtualTableNameOf>[0]): string =>
    table.kind === 'shadow' ? virtualTableNameOf(table) : table.name;
  const counts = new Map<string, { -readonly [Field in keyof TableCounts]: TableCounts[Field] }>();
  const virtualTables = new Set<string>();
  for await (const batch of diff.rows(table => table.kind !== 'internal' && isWanted(nameOf(table)))) {
    if (tableOf(batch[0]!).kind === 'shadow') virtualTables.add(nameOf(tableOf(batch[0]!)));
    else {
      for (const { table, kind } of byPrimaryKey(batch)) {
        if (!counts.has(table)) counts.set(table, { table, inserted: 0, updated: 0, deleted: 0 });
        counts.get(table)![COUNT_FIELD_BY_KIND[kind]]++;
      }
    }
  }
  const defined = diff.schema.map(name => diff.after.schema.tables.get(name) ?? diff.before.schema.tables.get(name)!);
  return {
    tables: [...counts.values()],
    schema: [...new Set(defined.filter(({ kind }) => kind !== 'internal').map(nameOf))].filter(isWanted),
    virtualTables: [...virtualTables],
    names: () => [...diff.after.schema.tables.values()].map(nameOf),
    async findOthers() {
      const others = new Set<string>();
      for await (const batch of diff.rows(table => table.kind !== 'internal' && !isWanted(nameOf(table))))
        others.add(nameOf(tableOf(batch[0]!)));
      return [...others];
    },
  };
}
