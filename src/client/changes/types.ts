/** The public types of the change feed. */

import type { Row, RowOptions, Value } from '../types.ts';

export interface ChangesOptions extends Omit<RowOptions, 'rows'> {
  /** The tables to receive. They need not exist yet. By default, all of the application's tables. */
  readonly tables?: readonly string[] | undefined;
  /** The position of the last event that was processed, or a read token. By default the feed starts now. */
  readonly after?: string | undefined;
  /** Whether to deliver all current rows as inserts when there is no `after`, and again with each reset. */
  readonly initial?: boolean | undefined;
  /** Ends the feed with DqliteError ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

/** A changed row. `key` has the values of the primary key, or the rowid if the table has no primary key. */
export type RowChange<T = Row> = { readonly table: string; readonly key: Value[] } & (
  | { readonly kind: 'insert'; readonly before: undefined; readonly after: T }
  | { readonly kind: 'update'; readonly before: T; readonly after: T }
  | { readonly kind: 'delete'; readonly before: T; readonly after: undefined }
);

export interface ChangeEvent<T = Row> {
  /** Pass it as `after` to continue after this event, on any node. */
  readonly position: string;
  /** Apply them in this order. */
  readonly changes: RowChange<T>[];
  /** Discard everything derived from earlier events: changes were missed, or the initial rows begin. */
  readonly reset: boolean;
  /** Further events of the same commit, or of the initial rows, follow. */
  readonly partial: boolean;
  /** The event has the net effect of several log entries, because the listener or its node had fallen behind. */
  readonly merged: boolean;
  /** The names of the tables that were created, dropped or altered. */
  readonly schema: string[];
}
