/**
 * Chooses which object to read for each entry. Objects overlap, because several nodes may write and because merged
 * objects coexist with their sources. The choice uses names only; readers check the terms in the content again.
 */

import type { LogIndex, Term } from '../../../core/raft/index.ts';
import type { ChunkName, LogRange, MergedObjectName } from '../format/names.ts';
import type { StoredObject } from './sorted-listing.ts';

export type LogObject = StoredObject<ChunkName> | StoredObject<MergedObjectName>;

/** The range of entries to read from one object. */
export interface LogObjectSlice {
  readonly object: LogObject;
  readonly first: LogIndex;
  readonly last: LogIndex;
}

export interface LogGap {
  readonly first: LogIndex;
  readonly last: LogIndex;
}

/** Returns ascending slices that cover each entry exactly once. Objects in `avoided` are used only as a last resort. */
export function buildChain(objects: readonly LogObject[], avoided?: { has(path: string): boolean }): LogObjectSlice[] {
  const waiting = withoutAbandonedEntries(objects);
  const rank = ({ object, last }: LogObjectSlice): number[] => [
    avoided?.has(object.path) === true ? 0 : 1,
    object.kind === 'merged' ? 2 : Number(!object.isLate),
    last,
    -object.first,
    object.kind === 'merged' ? object.writtenMs : 0,
  ];
  const chain: LogObjectSlice[] = [];
  let open: LogObjectSlice[] = [];
  for (let next = 0, first = 0; next < waiting.length || open.length > 0;) {
    if (open.length === 0) first = Math.max(first, waiting[next]!.first);
    while ((waiting[next]?.first ?? Infinity) <= first) open.push(waiting[next++]!);
    open = open.filter(({ last }) => last >= first);
    if (open.length === 0) continue;
    const best = open.reduce((a, b) => (outranks(rank(b), rank(a)) ? b : a));
    chain.push({ ...best, first });
    first = best.last + 1;
  }
  return chain;
}

function outranks(a: readonly number[], b: readonly number[]): boolean {
  const position = a.findIndex((value, i) => value !== b[i]);
  return position !== -1 && a[position]! > b[position]!;
}

/**
 * Returns the objects sorted by first entry, excluding entries of abandoned histories. Version 0.3.0 had no timelines,
 * so one directory can hold two histories. If object names conflict, the later commit wins.
 */
function withoutAbandonedEntries(objects: readonly LogObject[]): LogObjectSlice[] {
  const sorted = objects.toSorted((a, b) => a.first - b.first || b.toMs - a.toMs);
  // Several objects can hold the same range. Compare each distinct range only once.
  const ranges = new Map<string, LogRange>();
  for (const object of sorted) if (!ranges.has(rangeKey(object))) ranges.set(rangeKey(object), object);
  const winners = new Map<LogRange, LogRange>();
  let touching: LogRange[] = [];
  for (const range of ranges.values()) {
    touching = touching.filter(({ last }) => last >= range.first - 1);
    for (const other of touching.filter(candidate => termsConflict(candidate, range))) {
      const [winner, loser] = outranks([range.toMs, range.term], [other.toMs, other.term])
        ? [range, other]
        : [other, range];
      if (!winners.has(loser)) winners.set(loser, winner);
    }
    touching.push(range);
  }
  const abandonedEnds = new Map<string, LogRange>();
  return sorted.flatMap(object => {
    const { first, last, previousTerm, term, toMs } = object;
    const inherited = abandonedEnds.get(`${first - 1} ${previousTerm}`);
    const continuesLoser = inherited !== undefined && toMs <= inherited.toMs;
    const winner = continuesLoser ? inherited : winners.get(ranges.get(rangeKey(object))!);
    if (winner === undefined) return [{ object, first, last }];
    abandonedEnds.set(`${last} ${term}`, winner);
    const shared = continuesLoser ? 0 : Math.min(last, winner.first - 1);
    return shared < first ? [] : [{ object, first, last: shared }];
  });
}

const rangeKey = ({ first, last, previousTerm, term }: LogRange): string => `${first} ${last} ${previousTerm} ${term}`;

function termsConflict(a: LogRange, b: LogRange): boolean {
  return [a.first - 1, a.last, b.first - 1, b.last].some(index => {
    const [termOfA, termOfB] = [termFromObjectName(a, index), termFromObjectName(b, index)];
    return termOfA !== undefined && termOfB !== undefined && termOfA !== termOfB;
  });
}

/** Returns the term of an entry if it can be derived from the object's name. */
export function termFromObjectName({ first, last, previousTerm, term }: LogRange, index: LogIndex): Term | undefined {
  if (index === first - 1) return previousTerm;
  return index === last || (index >= first && index < last && previousTerm === term) ? term : undefined;
}

export function clipChain(chain: readonly LogObjectSlice[], first: LogIndex, last: LogIndex): LogObjectSlice[] {
  return chain
    .map(slice => ({ ...slice, first: Math.max(slice.first, first), last: Math.min(slice.last, last) }))
    .filter(slice => slice.first <= slice.last);
}

/** Returns the ranges between `first` and `last` that are missing from a chain. */
export function gapsIn(chain: readonly LogObjectSlice[], first: LogIndex, last: LogIndex): LogGap[] {
  const gaps: LogGap[] = [];
  let next = first;
  for (const slice of clipChain(chain, first, last)) {
    if (slice.first > next) gaps.push({ first: next, last: slice.first - 1 });
    next = slice.last + 1;
  }
  return next > last ? gaps : [...gaps, { first: next, last }];
}
