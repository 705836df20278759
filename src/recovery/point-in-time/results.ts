/** The JSON results of the point-in-time tasks (`POST /DATABASE/past`). */

import type { TableCounts } from '../history/history.ts';
import type { JsonValue } from '../restore/first-rows.ts';
import type { TableDifference } from '../undo/difference.ts';
import type { UndoPreview } from '../undo/undo.ts';
import type { RestorePointText } from './restore-point-tasks.ts';

export interface ChangeJson {
  readonly entry: number;
  readonly at: string;
  readonly pages: number;
}

export interface EntryJson extends ChangeJson {
  readonly tables: readonly TableCounts[];
  readonly schema: readonly string[];
  readonly virtualTables: readonly string[];
  readonly otherTables?: readonly string[];
}

export interface HistoryPageJson {
  readonly entries: readonly EntryJson[];
  readonly next: number | null;
  /** Set if the page ends at entries that the archive is missing. `next` then leads to the commits before them. */
  readonly gap?: { readonly first: number; readonly last: number } | undefined;
  /** Set if the page ends in an earlier timeline, in which no cursor is valid. The search got back to this time. */
  readonly stoppedAt?: string | undefined;
}

export type ValuesJson = Readonly<Record<string, JsonValue>>;

export interface RowJson {
  readonly table: string;
  readonly kind: 'insert' | 'update' | 'delete';
  readonly key: ValuesJson;
  readonly before: ValuesJson | null;
  readonly after: ValuesJson | null;
}

export interface RowsPageJson {
  readonly rows: readonly RowJson[];
  readonly next: number | null;
}

/** The result of `compare`, for a restore point or for one entry. */
export interface PreviewJson {
  readonly entry: number;
  /** Set if the entry's number does not identify the restore point. */
  readonly at?: RestorePointText;
  /** The number of entries since the restore point. */
  readonly changes?: number;
  readonly tables: readonly TableDifference[];
  readonly notes?: readonly string[];
  readonly warnings?: readonly string[];
  readonly refusal: UndoPreview['refusal'];
  readonly helpfulOptions?: UndoPreview['helpfulOptions'];
}

export interface UndoJson {
  readonly entry: number;
  readonly notes: readonly string[];
}
