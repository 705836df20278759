/** The events of a feed, before they are encoded for a protocol. */

import { LargeValue, type DiffTable, type FieldValue } from '../row-diff/index.ts';

export type FeedValue = FieldValue | LargeValue;

export interface FeedChange {
  readonly kind: 'insert' | 'update' | 'delete';
  readonly key: readonly FieldValue[];
  /** One value for each column of `TableChanges.before`. */
  readonly before: readonly FeedValue[] | undefined;
  readonly after: readonly FeedValue[] | undefined;
}

export interface TableChanges {
  /** The table's definition in the old and the new version. Both are the same if the table exists in only one version. */
  readonly before: DiffTable;
  readonly after: DiffTable;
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

/** Yields a text or blob in slices of about `size`. Only the last slice of a blob is shorter. */
export function* slicesOfValue(
  value: string | Uint8Array | LargeValue,
  size: number,
): Generator<string | Uint8Array, void> {
  if (value instanceof LargeValue) return yield* value.slices(size);
  for (let from = 0, to; from < value.length; from = to) {
    to = from + size;
    // Keep a surrogate pair in one slice.
    if (typeof value === 'string' && (value.codePointAt(to - 1) ?? 0) > 0xffff) to++;
    yield typeof value === 'string' ? value.slice(from, to) : value.subarray(from, to);
  }
}

/** Returns a function that encodes each object only once, however many listeners receive it. */
export function memoize<Source extends object, Result>(encode: (source: Source) => Result): (source: Source) => Result {
  const encoded = new WeakMap<Source, Result>();
  return source => {
    let bytes = encoded.get(source);
    if (bytes === undefined) encoded.set(source, (bytes = encode(source)));
    return bytes;
  };
}
