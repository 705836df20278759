/**
 * Merges chunks into large objects and removes the sources. It needs no persistent state: each pass lists the chunks
 * and the recent merged objects, so any node can resume after a crash at any point.
 *
 * A source is removed only when its replacement appears in a listing, is `REMOVAL_GRACE_MS` old, and has been read back and
 * decoded completely.
 */

import { freeBuffers, findLargeBuffers } from '../../../base/host/index.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { DAY_MS, type ArchiverOptions } from '../archived-node.ts';
import type { BuiltMergedObject } from '../format/merged-builder.ts';
import { termIn, type TermRanges } from '../format/merged-index.ts';
import { formatMergedName, type MergedObjectName } from '../format/names.ts';
import { assertMergeIsExact, assertReplaced } from '../invariants.ts';
import { buildChain, type LogObject, type LogObjectSlice } from '../read/chain.ts';
import { isDamageError, isMissingObjectError, isUnreadableError, type ArchiveReader } from '../read/reader.ts';
import type { StoredObject } from '../read/sorted-listing.ts';
import type { Timeline } from '../read/timeline.ts';
import { planMerges, findReplacedObjects } from './merge-plan.ts';
import { ObjectRemover } from './remover.ts';

/** Gives listings on other machines time to catch up, and most running restores time to finish reading the sources. */
export const REMOVAL_GRACE_MS = 30_000;
/** The maximum number of chunk names that a pass keeps in memory. */
const MAX_WINDOW_CHUNKS = 5000;
/** Merged objects older than this have already been merged into daily objects. */
const RECENT_MS = 2 * DAY_MS;

export interface MergePass {
  readonly reader: ArchiveReader;
  readonly key: Uint8Array | undefined;
  readonly shouldYield: () => boolean;
}

/** `waiting`: some sources are still in their grace period. `interrupted`: the pass yielded before it finished. */
export type MergeOutcome = 'done' | 'waiting' | 'interrupted';

export class Merger {
  readonly timeline: Timeline;
  readonly #options: ArchiverOptions;
  readonly #remover: ObjectRemover;
  /** The position in the chunk listing at which an interrupted pass continues, or 0 for the beginning. */
  #resumeAt: string | 0 = 0;
  #firstRecentIndex: LogIndex = 0;
  /** Objects whose entries differ from those of the merged object that covers them. */
  readonly #divergentPaths = new Set<string>();

  constructor(options: ArchiverOptions, timeline: Timeline) {
    this.timeline = timeline;
    this.#options = options;
    this.#remover = new ObjectRemover(options.objects);
  }

  async run(pass: MergePass): Promise<MergeOutcome> {
    await this.#remover.retry();
    let firstWaiting: string | 0 | undefined;
    for (let start = this.#resumeAt; ;) {
      const { items: chunks, next } = await this.timeline.chunks.listPage(start, MAX_WINDOW_CHUNKS);
      const usable = chunks.filter(({ path }) => !pass.reader.unreadable.has(path));
      const first = Math.min(
        usable[0]?.first ?? Infinity,
        next === undefined ? await this.#findFirstRecentIndex() : Infinity,
      );
      const last = next === undefined ? Infinity : chunks.reduce((highest, chunk) => Math.max(highest, chunk.last), 0);
      const outcome = await this.#processWindow(pass, chunks, first, last);
      if (outcome === 'waiting') firstWaiting ??= start;
      if (pass.shouldYield()) {
        this.#resumeAt = firstWaiting ?? next ?? 0;
        return 'interrupted';
      }
      if (next === undefined) break;
      start = next;
    }
    this.#resumeAt = 0;
    return firstWaiting === undefined ? 'done' : 'waiting';
  }

  async #findFirstRecentIndex(): Promise<LogIndex> {
    const sinceMs = this.#options.clock.wallMs() - RECENT_MS;
    const near = await this.timeline.merged.listAround(({ toMs }) => toMs < sinceMs, this.#firstRecentIndex);
    const recent = near.find(({ toMs }) => toMs >= sinceMs);
    this.#firstRecentIndex = recent?.first ?? near.at(-1)?.last ?? 0;
    return recent?.first ?? Infinity;
  }

  /** Processes `chunks` and the merged objects from `first` to `last`. */
  async #processWindow(
    pass: MergePass,
    chunks: readonly LogObject[],
    first: LogIndex,
    last: LogIndex,
  ): Promise<'done' | 'waiting'> {
    if (first === Infinity) return 'done';
    const { clock } = this.#options;
    const isWanted = (object: MergedObjectName): boolean => object.first <= last;
    const isReadable = ({ path }: LogObject): boolean => !pass.reader.unreadable.has(path);
    const merged = (await this.timeline.merged.listFrom(first, isWanted)).filter(isWanted);
    const objects = [...chunks, ...merged];
    const pastGracePeriod = merged.filter(({ writtenMs }) => Math.abs(clock.wallMs() - writtenMs) >= REMOVAL_GRACE_MS);
    await this.#removeReplaced(pass, objects, pastGracePeriod.filter(isReadable));
    const chain = buildChain(objects.filter(isReadable));
    let isWaiting = pastGracePeriod.length < merged.length;
    if (planMerges(chain, [], clock.wallMs()).length === 0) return isWaiting ? 'waiting' : 'done';
    const snapshots = await this.timeline.snapshots.listFrom(first, ({ index }) => index <= last);
    for (const slices of planMerges(
      chain,
      snapshots.map(({ index }) => index),
      clock.wallMs(),
    )) {
      if (pass.shouldYield()) return 'waiting';
      if (await this.#merge(pass, slices)) isWaiting = true;
    }
    return isWaiting ? 'waiting' : 'done';
  }

  /** Returns whether it wrote anything. */
  async #merge({ reader, key, shouldYield }: MergePass, slices: readonly LogObjectSlice[]): Promise<boolean> {
    const { objects, node, clock } = this.#options;
    let hasWritten = false;
    const unreadable: LogObjectSlice[] = [];
    const results: BuiltMergedObject['name'][] = [];
    const maySkip = (slice: LogObjectSlice, error: unknown): boolean => {
      const isSkipped = this.#skipUnreadable(reader, slice.object, error);
      if (isSkipped) unreadable.push(slice);
      return isSkipped;
    };
    for await (const built of mergeSlices(reader, slices, key, maySkip)) {
      const { first, last } = built.name;
      results.push(built.name);
      assertMergeIsExact(slices, unreadable, results, last);
      // Sources separated by a gap produce separate objects. Skip a result that an existing merged object already covers.
      if (slices.some(({ object }) => object.kind === 'merged' && object.first <= first && object.last >= last))
        continue;
      const name = formatMergedName({ ...built.name, node: node.id, writtenMs: Math.floor(clock.wallMs()) });
      await objects.write(this.timeline.merged.path + name, built.bytes, { mayUseReserve: true });
      freeBuffers(findLargeBuffers(built.bytes));
      hasWritten = true;
      if (shouldYield()) return true;
    }
    assertMergeIsExact(slices, unreadable, results, slices.at(-1)!.last);
    return hasWritten;
  }

  /** If the error is specific to this object, marks it unreadable and returns true. Only retention then removes it. */
  #skipUnreadable(reader: ArchiveReader, { path }: LogObject, error: unknown): boolean {
    if (!isUnreadableError(error)) return false;
    reader.markUnreadable(path);
    // If the object is missing, another node may have merged and removed it.
    if (!isMissingObjectError(error))
      this.#options.logger.error({ error: messageOf(error) }, 'an object in the archive is unreadable');
    return true;
  }

  async #removeReplaced(
    pass: MergePass,
    objects: readonly LogObject[],
    merged: readonly StoredObject<MergedObjectName>[],
  ): Promise<void> {
    const { reader } = pass;
    const verified = new Map<string, TermRanges | undefined>();
    const removable: LogObject[] = [];
    for (const { object, replacedBy } of findReplacedObjects(objects, merged)) {
      if (this.#divergentPaths.has(object.path)) continue;
      for (const replacement of replacedBy) {
        if (!verified.has(replacement.path)) verified.set(replacement.path, await this.#verify(reader, replacement));
      }
      if (replacedBy.some(({ path }) => verified.get(path) === undefined)) continue;
      // Compare the terms, because an object from an abandoned history has the same indexes but different entries.
      if (termIn(verified.get(replacedBy.at(-1)!.path)!, object.last) === object.term) removable.push(object);
      else if (this.#divergentPaths.size < MAX_WINDOW_CHUNKS) this.#divergentPaths.add(object.path);
    }
    if (removable.length === 0) return;
    const indexes = await this.timeline.chunkIndexesOf(removable);
    const replacements = merged.flatMap(object => {
      const terms = verified.get(object.path);
      return terms === undefined ? [] : [{ ...object, terms }];
    });
    await this.#remover.remove(
      removable.flatMap(({ path }) => [indexes.get(path)?.path ?? [], path].flat()),
      paths => assertReplaced(this.timeline, paths, replacements),
    );
  }

  async #verify(reader: ArchiveReader, object: StoredObject<MergedObjectName>): Promise<TermRanges | undefined> {
    try {
      return await reader.withDamageTracking(object.path, async () =>
        reader.run('verify', await reader.fetch(object.path), object),
      );
    } catch (error) {
      // On damage, fail the pass to back off, in case the store corrupts every object. The next pass redoes the merge.
      if (!this.#skipUnreadable(reader, object, error) || (isDamageError(error) && !isMissingObjectError(error)))
        throw error;
      return undefined;
    }
  }
}

/** Merging is slower than fetching, so prefetching more than this would only use memory. */
const PREFETCH_BYTES = 8 * 1024 * 1024;

const objectSizeOf = ({ object }: LogObjectSlice): number => object.size;

/**
 * Yields the slices as merged objects, starting a new one when the current one is full or after a gap. An error ends the
 * merge unless `maySkip` accepts it, but entries merged before it are still yielded, so a long merge makes progress on an
 * unreliable store. Only one merge at a time may use the reader's job runner.
 */
export async function* mergeSlices(
  reader: ArchiveReader,
  slices: readonly LogObjectSlice[],
  key: Uint8Array | undefined,
  maySkip: (slice: LogObjectSlice, error: unknown) => boolean = () => false,
): AsyncGenerator<BuiltMergedObject> {
  if (slices.length === 0) return;
  // Discard any leftovers from an interrupted merge.
  await reader.run('finishMerge', undefined);
  let failure: { error: unknown } | undefined;
  const fetch = ({ object }: LogObjectSlice): ReturnType<ArchiveReader['fetch']> => reader.fetch(object.path);
  for (const [slice, prefetch] of reader.prefetched(slices, objectSizeOf, fetch, PREFETCH_BYTES)) {
    try {
      // A job may take ownership of the bytes, so fetch the object again to merge the rest of the slice.
      for (let { first } = slice, fetched = prefetch; ; fetched = fetch(slice)) {
        const wanted = { ...slice, first };
        first =
          1 +
          (await reader.withDamageTracking(slice.object.path, async () => reader.run('merge', await fetched, wanted)));
        if (first > slice.last) break;
        yield (await reader.run('finishMerge', key))!;
      }
    } catch (error) {
      if (maySkip(slice, error)) continue;
      failure = { error };
      break;
    }
  }
  const last = await reader.run('finishMerge', key);
  if (last !== undefined) yield last;
  if (failure !== undefined) throw failure.error;
}
