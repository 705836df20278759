/** The row-level history of a database, read from the archive. */

import {
  entryRows,
  withNumbers,
  readHistory,
  openCommit,
  previewRevert,
  revert,
  createSpoolOptions,
  type EntryRow,
  type HistoryEntry,
  type HistoryFilter,
  type OpenedCommit,
  type RevertOptions,
  type RevertPreview,
  type UndoTarget,
} from '../index.ts';
import type { SpoolOptions } from '../archive/index.ts';
import { nodejsHost } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { nameMatcher, patternError } from '../../base/lib/name-pattern.ts';
import { locateCurrentArchive, restoreTargetOf, undoTarget, type PastOptions } from './locate.ts';
import { defaultScratch } from './scratch.ts';

/** A database name, or a pattern in which `*` matches any number of characters and `?` matches one. */
export type HistoryDatabases = string | { readonly match: string };

export interface HistoryOptions extends HistoryFilter {
  /** The oldest entry to list: a time, a log index, or any string that `--at` accepts. Default: the oldest one. */
  readonly since?: Date | number | string | undefined;
}

/**
 * Yields the log entries that changed a database, with their tables and row counts, newest first, starting from `at`.
 * With a pattern, each entry has its `database`, which may have been deleted since. Rejects with DqliteError.
 */
export async function* listHistory(
  options: PastOptions,
  database: HistoryDatabases,
  filter: HistoryOptions = {},
): AsyncGenerator<HistoryEntry> {
  for await (const { entries } of historyWindows(options, database, filter)) yield* entries;
}

/** Like `listHistory`, but yields whole windows of commits, so that callers can show progress or end the search early. */
export async function* historyWindows(
  options: PastOptions,
  databases: HistoryDatabases,
  filter: HistoryOptions,
  onProgress?: Parameters<typeof readHistory>[0]['onProgress'],
): ReturnType<typeof readHistory> {
  const invalidPattern = typeof databases === 'string' ? undefined : patternError(databases?.match);
  if (invalidPattern !== undefined) throw new DqliteError('USAGE', invalidPattern);
  const database = typeof databases === 'string' ? databases : nameMatcher(databases.match);
  const range = { since: restoreTargetOf({ at: filter.since }, 'since'), until: restoreTargetOf(options) };
  const { archive } = await locateCurrentArchive(options);
  yield* readHistory({ archive, database, spool: spoolOptionsFor(options), onProgress }, range, filter);
}

/** Opens one commit of a database. Rejects with DqliteError CONFIGURATION if that entry did not change the database. */
export async function openEntry(options: Omit<PastOptions, 'at'>, database: string, entry: number): Promise<PastEntry> {
  if (!Number.isSafeInteger(entry) || entry < 1) {
    throw new DqliteError('USAGE', `"entry" must be a log entry number, not ${String(entry)}`);
  }
  const { access, archive } = await locateCurrentArchive({ ...options, at: entry });
  const spool = spoolOptionsFor(options);
  const opened = await openCommit({ archive, database, spool }, entry);
  return new PastEntry(opened, () => undoTarget(access, { archive, point: opened.point, spool }, database));
}

export const spoolOptionsFor = ({ scratch }: PastOptions): SpoolOptions =>
  createSpoolOptions(nodejsHost(), scratch ?? defaultScratch());

/** One commit of a database. Call `close` to free its memory and temporary files. */
export class PastEntry implements AsyncDisposable {
  /** The log index. Writes from several clients can share an entry. */
  readonly entry: number;
  /** The commit time, in milliseconds since the Unix epoch. */
  readonly timeMs: number;
  readonly #opened: OpenedCommit;
  readonly #target: () => UndoTarget;

  /** Use `openEntry`. @internal */
  constructor(opened: OpenedCommit, target: () => UndoTarget) {
    this.entry = opened.step.entry;
    this.timeMs = opened.step.timeMs;
    this.#opened = opened;
    this.#target = target;
  }

  /** Yields the changed rows with their values before and after the commit. Rows of virtual tables are left out. */
  async *rows({ tables }: { readonly tables?: readonly string[] | undefined } = {}): AsyncGenerator<EntryRow> {
    for await (const row of this.storedRows(tables)) yield withNumbers(row);
  }

  /** Like `rows`, but only a REAL is a number. @internal */
  storedRows(tables: readonly string[] | undefined): AsyncGenerator<EntryRow> {
    return entryRows(this.#opened.step, tables);
  }

  /** Reports what `revert` would change, which rows are conflicts, and whether it would fail. Takes no write lock. */
  async preview(options: RevertOptions = {}): Promise<RevertPreview> {
    return previewRevert(this.#opened.step, this.#target(), options);
  }

  /**
   * Reverts the rows of this commit in the running cluster, in one transaction (docs/operations/undo.md). If a row was
   * changed since, or its reversal would violate a constraint, it changes nothing and rejects with DqliteError CONFIGURATION.
   * With `allOrNothing: false`, such rows stay as they are, and the notes with which it resolves name them.
   */
  async revert(options: RevertOptions = {}): Promise<readonly string[]> {
    return revert(this.#opened.step, this.#target(), options);
  }

  close(): Promise<void> {
    return this.#opened.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
