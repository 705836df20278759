/** The events of a feed, before they are encoded for a protocol. */

import type { Table, Value } from '../row-diff/index.ts';

export interface FeedChange {
  readonly kind: 'insert' | 'update' | 'delete';
  readonly key: readonly Value[];
  /** One value for each column of `TableChanges.before`. */
  readonly before: readonly Value[] | undefined;
  readonly after: readonly Value[] | undefined;
}

export interface TableChanges {
  /** The table in the old and in the new version. Both are the same if it exists in only one. */
  readonly before: Table;
  readonly after: Table;
  readonly changes: FeedChange[];
}

export interface FeedEvent {
  readonly position: string;
  readonly reset: boolean;
  readonly partial: boolean;
  readonly merged: boolean;
  /** The names of the tables that were created, dropped or altered. */
  readonly schema: readonly string[];
  readonly tables: readonly TableChanges[];
}

export function emptyEvent(position: string, reset: boolean): FeedEvent {
  return { position, reset, partial: false, merged: false, schema: [], tables: [] };
}

/** Returns a function that encodes each object only once, however many listeners receive it. */
export function oncePer<Source extends object, Result>(encode: (source: Source) => Result): (source: Source) => Result {
  const encoded = new WeakMap<Source, Result>();
  return source => {
    let bytes = encoded.get(source);
    if (bytes === undefined) encoded.set(source, (bytes = encode(source)));
    return bytes;
  };
}
