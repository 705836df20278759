/**
 * Names of the files in a data directory (raft and disk spec section 5.1). Only names that C dqlite itself would write
 * are accepted. `parseFileName` and `formatFileName` are inverse to each other.
 */

import { unreachable } from '../../base/lib/assert.ts';

export type FileName =
  /** A closed segment with the entries `first` to `last`. */
  | { readonly kind: 'closed'; readonly first: number; readonly last: number }
  /** An open segment. */
  | { readonly kind: 'open'; readonly counter: number }
  | ({ readonly kind: 'snapshot' } & SnapshotFileName)
  | ({ readonly kind: 'snapshotMeta' } & SnapshotFileName)
  /** A leftover of an interrupted write, which can be deleted. `of` is the final name that the file would have had. */
  | { readonly kind: 'temporary'; readonly of: string };

export interface SnapshotFileName {
  readonly term: number;
  /** The index of the last entry in the snapshot. */
  readonly index: number;
  /** Milliseconds since an arbitrary time. Used only to order snapshots with the same index. */
  readonly timestampMs: number;
}

const INDEX_DIGITS = 16;
const CLOSED_PATTERN = /^(\d{16,})-(\d{16,})$/;
const OPEN_PATTERN = /^open-(\d+)$/;
const SNAPSHOT_PATTERN = /^snapshot-(\d+)-(\d+)-(\d+)(\.meta)?$/;
const TEMPORARY_PREFIX = 'tmp-';

export function formatFileName(name: FileName): string {
  switch (name.kind) {
    case 'closed':
      return `${paddedIndex(name.first)}-${paddedIndex(name.last)}`;
    case 'open':
      return `open-${name.counter}`;
    case 'snapshot':
      return snapshotStem(name);
    case 'snapshotMeta':
      return `${snapshotStem(name)}.meta`;
    case 'temporary':
      return `${TEMPORARY_PREFIX}${name.of}`;
    default:
      return unreachable(name);
  }
}

/** Parses the name of a segment, snapshot or temporary file. Returns undefined for any other name. */
export function parseFileName(text: string): FileName | undefined {
  const name = matchFileName(text);
  // The round trip rejects names with leading zeros or with numbers that are too large.
  return name !== undefined && formatFileName(name) === text ? name : undefined;
}

function matchFileName(text: string): FileName | undefined {
  if (text.startsWith(TEMPORARY_PREFIX)) return { kind: 'temporary', of: text.slice(TEMPORARY_PREFIX.length) };
  const open = OPEN_PATTERN.exec(text);
  if (open !== null) {
    const counter = parseSafeInteger(open[1]);
    return counter >= 1 ? { kind: 'open', counter } : undefined;
  }
  const closed = CLOSED_PATTERN.exec(text);
  if (closed !== null) {
    const first = parseSafeInteger(closed[1]);
    const last = parseSafeInteger(closed[2]);
    return first >= 1 && first <= last ? { kind: 'closed', first, last } : undefined;
  }
  const snapshot = SNAPSHOT_PATTERN.exec(text);
  if (snapshot !== null) {
    return {
      kind: snapshot[4] === undefined ? 'snapshot' : 'snapshotMeta',
      term: parseSafeInteger(snapshot[1]),
      index: parseSafeInteger(snapshot[2]),
      timestampMs: parseSafeInteger(snapshot[3]),
    };
  }
  return undefined;
}

/** Returns NaN for numbers that a double cannot represent exactly. */
function parseSafeInteger(digits: string | undefined): number {
  const value = Number(digits);
  return Number.isSafeInteger(value) ? value : NaN;
}

function paddedIndex(index: number): string {
  return String(index).padStart(INDEX_DIGITS, '0');
}

function snapshotStem({ term, index, timestampMs }: SnapshotFileName): string {
  return `snapshot-${term}-${index}-${timestampMs}`;
}
