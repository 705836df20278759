/**
 * The invariants that protect archived data (docs/internals/archive-format.md, "Invariants"). Each function throws
 * `AssertionError`, which `violations.ts` reports.
 *
 * They deliberately share no logic with the code that plans an operation, and parse the very paths that are about to be
 * removed. They send no requests, so neither another writer nor a lagging listing can make them fail.
 */

import { assert } from '../../base/lib/assert.ts';
import type { LogIndex } from '../../core/raft/index.ts';
import { DAY_MS, type ArchivedNode } from './archived-node.ts';
import { termIn, type TermRanges } from './format/merged-index.ts';
import { parseBaseSnapshotName, parseChunkName, parseMergedName } from './format/names.ts';
import type { ChunkName, MergedObjectName, SnapshotPartKind } from './format/names.ts';
import type { RetentionRecord } from './maintenance/retention-record.ts';
import type { StoredObject } from './read/sorted-listing.ts';
import type { Timeline } from './read/timeline.ts';

/** Empty if `first` is after `last`. */
interface Entries {
  readonly first: LogIndex;
  readonly last: LogIndex;
}

/** A merged object that was read back, and the terms in its content. */
export interface VerifiedObject extends StoredObject<MergedObjectName> {
  readonly terms: TermRanges;
}

/** The oldest base snapshot that retention keeps. */
export interface RetainedBase {
  readonly timeline: number;
  readonly index: LogIndex;
}

/** `skipped` are the entries between the end of the archive and the next chunk. */
export function assertSkipIsReported(node: ArchivedNode, skipped: Entries, gap: Entries | undefined): void {
  if (skipped.first > skipped.last) return;
  const isReported = gap !== undefined && covers([gap], skipped);
  assert(isReported, `no entry is skipped without a reported gap: ${textOf(skipped)}`);
  const isInLog = skipped.first >= node.log.firstIndex && node.termAt(skipped.first - 1) !== undefined;
  assert(!isInLog, `a gap begins with an entry that the log has dropped: ${textOf(skipped)}`);
}

/** Up to entry `last`, the results of a merge must hold exactly the entries of its sources, apart from unreadable ones. */
export function assertMergeIsExact(
  sources: readonly Entries[],
  unreadable: readonly Entries[],
  results: readonly Entries[],
  last: LogIndex,
): void {
  for (const result of results) {
    assert(covers(sources, result), `a merge has only the entries of its sources: ${textOf(result)}`);
  }
  const expected = { first: sources[0]!.first, last };
  assert(covers([...results, ...unreadable], expected), `a merge has all entries of its sources: ${textOf(expected)}`);
}

/** Every entry in `paths` must be in a verified object that stays. */
export function assertReplaced(
  timeline: Timeline,
  paths: readonly string[],
  verified: readonly VerifiedObject[],
): void {
  const removed = new Set(paths);
  const kept = verified.filter(({ path }) => !removed.has(path));
  for (const path of paths) {
    const object = parseLogPath(timeline, path);
    assert(object !== undefined, `a merge removes only log objects: ${path}`);
    const replacements = kept.filter(other => object.kind === 'chunk' || isGreater(other, { ...object, path }));
    assert(covers(replacements, object), `a merge removes only what a verified object replaces: ${path}`);
    const isSameHistory = replacements.some(
      ({ first, last, terms }) =>
        first <= object.last && object.last <= last && termIn(terms, object.last) === object.term,
    );
    assert(isSameHistory, `a merge removes only objects of the same history: ${path}`);
  }
}

/** The base must have existed for the retention period of every member. */
export function assertBaseHasExpired(base: RetainedBase, { sightings, runningMs, days }: RetentionRecord): void {
  const hasExpired = sightings.some(([timeline, index, seenMs]) => {
    const includesBase = timeline > base.timeline || (timeline === base.timeline && index >= base.index);
    return includesBase && Object.values(days).every(period => runningMs - seenMs >= period * DAY_MS);
  });
  assert(hasExpired, `retention removes only expired restore points: those before entry ${base.index}`);
}

/** No restore point from `base` onward may need any of `paths`. */
export function assertPrecedeBase(timeline: Timeline, paths: readonly string[], base: RetainedBase): void {
  for (const path of paths) {
    const snapshot = snapshotIndexOf(timeline, path);
    const object = parseLogPath(timeline, path);
    assert(snapshot !== undefined || object !== undefined, `retention removes only snapshots and log objects: ${path}`);
    const isEarlier = snapshot === undefined ? object!.last <= base.index : snapshot < base.index;
    assert(
      timeline.number === base.timeline ? isEarlier : timeline.number < base.timeline,
      `retention removes nothing that a retained restore point needs: ${path}`,
    );
  }
}

/** `paths` are all listed objects of one base snapshot. */
export function assertUnfinished(timeline: Timeline, paths: readonly string[]): void {
  for (const path of paths) {
    const isFinal = path.endsWith('.index') || path.endsWith('.last');
    const isPart = snapshotIndexOf(timeline, path) !== undefined;
    assert(isPart && !isFinal, `an upload removes only unfinished base snapshots: ${path}`);
  }
}

/** `stored` are the numbers of the parts that were written or read back. An index has the number of the last part. */
export function assertPartsPrecede(number: number, kind: SnapshotPartKind, stored: ReadonlySet<number>): void {
  const count = kind === 'index' ? number : number - 1;
  assert(stored.size === count, `a base snapshot has all its parts: ${stored.size} of the first ${count}`);
}

function covers(ranges: readonly Entries[], wanted: Entries): boolean {
  let next = wanted.first;
  for (const { first, last } of ranges.toSorted((a, b) => a.first - b.first)) {
    if (first <= next) next = Math.max(next, last + 1);
  }
  return next > wanted.last;
}

/** The strict order that keeps two nodes from removing each other's replacements. */
function isGreater(a: VerifiedObject, b: MergedObjectName & { readonly path: string }): boolean {
  const difference = a.last - a.first - (b.last - b.first) || a.writtenMs - b.writtenMs;
  return covers([a], b) && (difference === 0 ? a.path > b.path : difference > 0);
}

function parseLogPath(
  { chunks, chunkIndexes, merged }: Timeline,
  path: string,
): ChunkName | MergedObjectName | undefined {
  if (path.startsWith(merged.path)) return parseMergedName(path.slice(merged.path.length));
  const directory = [chunks, chunkIndexes].find(listing => path.startsWith(listing.path));
  return directory && parseChunkName(path.slice(directory.path.length));
}

function snapshotIndexOf({ snapshots }: Timeline, path: string): LogIndex | undefined {
  if (!path.startsWith(snapshots.path)) return undefined;
  const [directory] = path.slice(snapshots.path.length).split('/');
  return parseBaseSnapshotName(`${directory}/`)?.index;
}

const textOf = ({ first, last }: Entries): string => `entries ${first} to ${last}`;
