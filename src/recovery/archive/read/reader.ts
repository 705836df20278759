/** Reads individual archive objects and remembers which ones are unreadable. Methods reject with DqliteError. */

import { sleep } from '../../../base/host/index.ts';
import type { ByteRange, Clock, ObjectStore } from '../../../base/host/types.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex, Term } from '../../../core/raft/index.ts';
import { decodeChunkIndex, type ChunkIndex } from '../format/chunk-index.ts';
import { termInChunk, type Chunk, type CommitTime } from '../format/chunk.ts';
import { decodeAndCheckIndex } from '../format/merged-content.ts';
import { decodeCommits, termIn, type CommitTable, type MergedIndex } from '../format/merged-index.ts';
import type { ChunkName, MergedObjectName } from '../format/names.ts';
import { decodeAndCheckChunk, withDamageErrors, type PackedObject, type RunJob } from '../jobs.ts';
import { buildChain, termFromObjectName, type LogObject, type LogObjectSlice } from './chain.ts';
import type { StoredObject } from './sorted-listing.ts';
import type { Timeline } from './timeline.ts';

/** Pauses between listings while an object or an entry is missing. A listing may lag, or race with a merge. */
const RELIST_PAUSES_MS = [0, 250, 500, 1000, 2000, 4000];
const MAX_UNREADABLE_PATHS = 10_000;
const MAX_PREFETCH_BYTES = 32 * 1024 * 1024;
/** Background reads share the archive with the chunk writer, so few may run concurrently. */
const MAX_BACKGROUND_REQUESTS = 8;

export interface ReaderOptions {
  readonly objects: ObjectStore;
  readonly clock: Clock;
  readonly keys: readonly Uint8Array[];
  readonly run: RunJob;
  /** The maximum number of concurrent requests. The default suits background work on a node. */
  readonly parallel?: number;
  /** Paths of objects that were missing or damaged. Several readers can share this set. */
  readonly unreadable?: Set<string>;
}

/** A missing object or a gap between objects. Listing the objects again may resolve it. */
export class MissingObjectError extends DqliteError {
  readonly mayAppear = true;
}

export const isDamageError = (error: unknown): error is DqliteError =>
  error instanceof DqliteError && error.code === 'DAMAGED';
/** Whether an error is CONFIGURATION: no key decrypts an object, or the archive does not cover a restore point. */
export const isConfigurationError = (error: unknown): error is DqliteError =>
  error instanceof DqliteError && error.code === 'CONFIGURATION';

/** Whether an object is missing, damaged or encrypted with an unknown key. */
export const isUnreadableError = (error: unknown): boolean => isDamageError(error) || isConfigurationError(error);

export const isMissingObjectError = (error: unknown): error is MissingObjectError =>
  isDamageError(error) && 'mayAppear' in error;

export class ArchiveReader {
  readonly objects: ObjectStore;
  readonly run: RunJob;
  readonly unreadable: Set<string>;
  readonly #parallel: number;
  readonly #clock: Clock;
  readonly #keys: readonly Uint8Array[];
  #markedUnreadableCount = 0;

  constructor({
    objects,
    clock,
    keys,
    run,
    parallel = MAX_BACKGROUND_REQUESTS,
    unreadable = new Set(),
  }: ReaderOptions) {
    this.objects = objects;
    this.run = run;
    this.#parallel = parallel;
    this.unreadable = unreadable;
    this.#clock = clock;
    this.#keys = keys;
  }

  /** Returns a chain that covers the entries from `first` to `last`, and possibly some neighboring entries. */
  async listChain(timeline: Timeline, first: LogIndex, last: LogIndex): Promise<LogObjectSlice[]> {
    return buildChain(await timeline.logBetween(first, last), this.unreadable);
  }

  async fetch(path: string, range?: ByteRange): Promise<PackedObject> {
    const source = `${this.objects.name}/${path}`;
    const bytes = await this.objects.read(path, range);
    if (bytes !== undefined) return { source, bytes, keys: this.#keys };
    throw new MissingObjectError('DAMAGED', `${source} is missing`, {
      hint: 'choose another restore point: restore --list shows them',
    });
  }

  /**
   * Yields each item in order, with the promise of its `fetch`. Up to `parallel` fetches run at a time, and together they
   * hold at most `maxBytes`, except for a single larger item. The consumer awaits each promise, so it can continue after a
   * failure.
   */
  *prefetched<Item, Result>(
    items: readonly Item[],
    sizeOf: (item: Item) => number,
    fetch: (item: Item) => Promise<Result>,
    maxBytes: number = MAX_PREFETCH_BYTES,
  ): Generator<[Item, Promise<Result>]> {
    const started: Promise<Result>[] = [];
    let [next, bytes] = [0, 0];
    for (const item of items) {
      while (next < items.length && started.length < this.#parallel) {
        const size = sizeOf(items[next]!);
        if (started.length > 0 && bytes + size > maxBytes) break;
        const result = fetch(items[next++]!);
        // Avoid an unhandled rejection if the consumer stops before this item.
        result.catch(() => {});
        started.push(result);
        bytes += size;
      }
      yield [item, started.shift()!];
      bytes -= sizeOf(item);
    }
  }

  /** Runs `work`, which reads the object at `path`. If it is missing or damaged, marks it unreadable and rethrows. */
  async withDamageTracking<Result>(path: string, work: () => Promise<Result>): Promise<Result> {
    try {
      return await work();
    } catch (error) {
      if (!isDamageError(error)) throw error;
      this.markUnreadable(path);
      if (error.hint !== undefined) throw error;
      const hint =
        'earlier restore points are not affected. To make new writes restorable, run "dqlite-node verify", which triggers a new base snapshot';
      throw new DqliteError('DAMAGED', error.message, { cause: error, hint });
    }
  }

  markUnreadable(path: string): void {
    if (this.unreadable.has(path)) return;
    if (this.unreadable.size >= MAX_UNREADABLE_PATHS) this.unreadable.delete(this.unreadable.values().next().value!);
    this.unreadable.add(path);
    this.#markedUnreadableCount++;
  }

  /**
   * Returns a function to call after each failed attempt. The function resolves if the caller should retry with a fresh listing,
   * and otherwise rejects with the error. The backoff restarts whenever `position` changes. Do not call `createRetrier` again to
   * restart it: the new function would miss the objects that read-ahead has found unreadable.
   */
  createRetrier(position: () => LogIndex = () => 0): (error: unknown) => Promise<void> {
    let [failures, pauses, failedAt] = [this.#markedUnreadableCount, 0, position()];
    return async error => {
      if (position() !== failedAt) [pauses, failedAt] = [0, position()];
      const hasLearned = this.#markedUnreadableCount > failures && this.unreadable.size < MAX_UNREADABLE_PATHS;
      failures = this.#markedUnreadableCount;
      if (isDamageError(error) && hasLearned) return;
      const pauseMs = RELIST_PAUSES_MS[pauses++];
      if (!isMissingObjectError(error) || pauseMs === undefined) throw error;
      await sleep(this.#clock, pauseMs, true);
    };
  }

  /** Retries an operation that lists and reads objects. See `createRetrier`. */
  async withRetries<Result>(attempt: () => Promise<Result>): Promise<Result> {
    const retry = this.createRetrier();
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        await retry(error);
      }
    }
  }

  readDecoded<Result>(
    path: string,
    range: ByteRange | undefined,
    decode: (content: Uint8Array) => Result,
  ): Promise<Result> {
    return this.withDamageTracking(path, async () => {
      const packed = await this.fetch(path, range);
      const content = await this.run('unpack', packed);
      return withDamageErrors(packed.source, () => decode(content));
    });
  }

  readChunk(object: StoredObject<ChunkName>): Promise<Chunk> {
    return this.readDecoded(object.path, undefined, content => decodeAndCheckChunk(object, content));
  }

  /** Returns the readable indexes of the chunks among `slices`, by chunk path. */
  async chunkIndexes(
    timeline: Timeline,
    slices: readonly LogObjectSlice[],
  ): Promise<Map<string, StoredObject<ChunkName>>> {
    const listed = await timeline.chunkIndexesOf(slices.map(({ object }) => object));
    return new Map([...listed].filter(([, index]) => !this.unreadable.has(index.path)));
  }

  readChunkIndex(index: StoredObject<ChunkName>): Promise<ChunkIndex> {
    return this.readDecoded(index.path, undefined, content => decodeChunkIndex(index, content));
  }

  readMergedIndex(object: StoredObject<MergedObjectName>): Promise<MergedIndex> {
    return this.readDecoded(object.path, { offset: 0, size: object.indexSize }, content =>
      decodeAndCheckIndex(object, content),
    );
  }

  readCommitTable(object: StoredObject<MergedObjectName>, { commitTableSize }: MergedIndex): Promise<CommitTable> {
    return this.readDecoded(object.path, { offset: object.indexSize, size: commitTableSize }, decodeCommits);
  }

  async readCommitTimes(object: LogObject): Promise<readonly CommitTime[]> {
    return (
      object.kind === 'chunk'
        ? await this.readChunk(object)
        : await this.readCommitTable(object, await this.readMergedIndex(object))
    ).times;
  }

  /** Returns the term of an entry in the object, or of the entry just before the object. */
  async termAt(object: LogObject, index: LogIndex): Promise<Term | undefined> {
    const term = termFromObjectName(object, index);
    if (term !== undefined) return term;
    return object.kind === 'chunk'
      ? termInChunk(await this.readChunk(object), index)
      : termIn((await this.readMergedIndex(object)).terms, index);
  }
}
