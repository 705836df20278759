/** The row diff of one step (from one version to a later version), computed once for all listeners at that step. */

import { Queue } from '../../base/lib/queue.ts';
import { PAGE_SIZE, rawPageCount } from '../pages/index.ts';
import { EMPTY_VERSION, readSchema, type PageHints, type PageView, type DiffVersion } from '../row-diff/index.ts';
import { ChangedPageSet } from './changed-pages.ts';
import type { FeedEvent } from './events.ts';
import type { RetainedVersion, SchemaCache } from './history.ts';
import { partsOf, type FeedPart, type FeedStep } from './parts.ts';
import type { TableFilter } from './table-filter.ts';
import type { TimeSlice } from './time-slice.ts';

/** Limits on the diff parts that all comparisons cache in total. A listener that falls further behind recomputes the diff. */
const MAX_CACHED_PARTS = 64;
const MAX_CACHED_BYTES = 16 * 1024 * 1024;
/** The maximum number of comparisons that are kept for other listeners to share. */
const MAX_SHARED_COMPARISONS = 32;

/** A part of a diff, with the event that was built from it for each filter. */
export interface SharedPart extends FeedPart {
  readonly events: Map<TableFilter, FeedEvent>;
}

export interface ComparisonKey {
  /** The older version; undefined when sending a subscription's initial rows. */
  readonly from: RetainedVersion | undefined;
  readonly to: RetainedVersion;
  readonly filter: TableFilter;
}

/** The parts that all comparisons have cached, oldest first. */
interface RetainedParts {
  readonly parts: Queue<{ readonly comparison: VersionComparison; readonly bytes: number }>;
  bytes: number;
}

export class VersionComparison {
  readonly key: ComparisonKey;
  readonly #source: Generator<FeedPart | undefined, void>;
  readonly #parts: SharedPart[] = [];
  /** The number of the first part that is still cached. */
  #firstPartNumber = 0;
  readonly #retainedParts: RetainedParts;
  #isComplete = false;
  #failure: { readonly error: unknown } | undefined = undefined;
  #refCount = 1;

  constructor(key: ComparisonKey, source: Generator<FeedPart | undefined, void>, kept: RetainedParts) {
    this.#retainedParts = kept;
    this.key = key;
    this.#source = source;
  }

  hasDropped(number: number): boolean {
    return number < this.#firstPartNumber;
  }

  /** Returns the part with this number, or undefined if the time slice ends first. Throws if a page is unreadable. */
  part(number: number): SharedPart | undefined {
    if (this.#failure !== undefined) throw this.#failure.error;
    const parts = this.#parts;
    while (number >= this.#firstPartNumber + parts.length) {
      if (this.#isComplete) throw new RangeError('the position is beyond the end of its commit');
      const part = this.#computeNextPart();
      if (part === undefined) return undefined;
      parts.push({ ...part, events: new Map() });
      this.#isComplete = part.isLast;
      if (part.isLast) this.#source.return();
      else this.#cachePart(part);
    }
    return parts[number - this.#firstPartNumber];
  }

  /** Returns the event for a filter if the step has a single part, and another listener has already received it. */
  singlePartEvent(filter: TableFilter): FeedEvent | undefined {
    const part = this.#parts[0];
    return this.#firstPartNumber === 0 && part?.isLast === true && !part.needsPages
      ? part.events.get(filter)
      : undefined;
  }

  /** Adds a part to the shared cache, evicting the oldest parts of any comparison to make room. */
  #cachePart({ bytes }: FeedPart): void {
    const kept = this.#retainedParts;
    kept.bytes += bytes;
    while (kept.parts.length >= MAX_CACHED_PARTS || (kept.parts.length > 0 && kept.bytes > MAX_CACHED_BYTES)) {
      const oldest = kept.parts.shift()!;
      kept.bytes -= oldest.bytes;
      oldest.comparison.#parts.shift();
      oldest.comparison.#firstPartNumber++;
    }
    kept.parts.push({ comparison: this, bytes });
  }

  #computeNextPart(): FeedPart | undefined {
    try {
      return this.#source.next().value ?? undefined;
    } catch (error) {
      this.#failure = { error };
      throw error;
    }
  }

  retain(): this {
    this.#refCount++;
    return this;
  }

  release(): void {
    if (--this.#refCount > 0) return;
    this.#source.return();
    this.#parts.length = 0;
  }
}

export class ComparisonCache {
  readonly #slice: TimeSlice;
  /** The comparisons that other listeners can join, newest first. */
  readonly #sharedComparisons: VersionComparison[] = [];
  readonly #retainedParts: RetainedParts = { parts: new Queue(), bytes: 0 };

  constructor(slice: TimeSlice) {
    this.#slice = slice;
  }

  /** Returns a comparison that other listeners may share. The caller must retain both versions and call `release` afterwards. */
  acquireShared(key: ComparisonKey, hints: PageHints): VersionComparison {
    const { from, to, filter } = key;
    const found = this.#sharedComparisons.find(
      ({ key: other }) => other.to === to && other.from === from && other.filter === filter,
    );
    if (found !== undefined) return found.retain();
    const comparison = this.createPrivate(key, hints);
    if (this.#sharedComparisons.unshift(comparison) > MAX_SHARED_COMPARISONS) this.#sharedComparisons.pop()!.release();
    return comparison.retain();
  }

  /** Returns the cached event for the latest step, if any. This is the fast path for all but the first listener at that step. */
  latestEvent(from: RetainedVersion, filter: TableFilter): FeedEvent | undefined {
    const latest = this.#sharedComparisons[0];
    return latest?.key.from === from && latest.key.to === from.next ? latest.singlePartEvent(filter) : undefined;
  }

  createPrivate(key: ComparisonKey, hints: PageHints): VersionComparison {
    return new VersionComparison(key, compareVersions(key, hints, this.#slice), this.#retainedParts);
  }

  /** Stops sharing the current comparisons, which frees those without listeners. */
  clear(): void {
    for (const comparison of this.#sharedComparisons.splice(0)) comparison.release();
  }
}

function* compareVersions(
  { from, to, filter }: ComparisonKey,
  hints: PageHints,
  slice: TimeSlice,
): Generator<FeedPart | undefined, void> {
  const { store } = to.history.database;
  // Hold both versions. With only a pin, a flush would free images that a paused diff still refers to.
  const holds = [to, from ?? to].map(({ pin }) => store.hold(pin.version));
  const versionOf = ({ pin: { version }, schemaCache }: RetainedVersion): Generator<undefined, DiffVersion> => {
    const size = store.sizeAt(version);
    const isDeleted = size === 1 && rawPageCount(store.firstPage(version)) === 0;
    const page = (number: number): Uint8Array | undefined =>
      slice.tryCountPage() ? store.page(number, version) : undefined;
    let buffer: Uint8Array | undefined;
    const stream = {
      mayRead: () => slice.tryCountPage(),
      page: (number: number) => store.page(number, version, (buffer ??= new Uint8Array(PAGE_SIZE))),
    };
    return withSchema(isDeleted ? undefined : { size, page, stream }, schemaCache);
  };
  try {
    const changed = changedBetween(from, to);
    const before = from === undefined ? EMPTY_VERSION : yield* versionOf(from);
    const after = yield* versionOf(to);
    yield* partsOf({ before, after, changed, filter, hints });
  } finally {
    for (const hold of holds) hold.release();
  }
}

/** Pairs a page view with its schema, which is read once and cached in `slot`. `view` is undefined for a deleted database. */
function* withSchema(view: PageView | undefined, slot: SchemaCache): Generator<undefined, DiffVersion> {
  if (view === undefined) return EMPTY_VERSION;
  slot.schema ??= yield* readSchema(view);
  return { view, schema: slot.schema };
}

function changedBetween(from: RetainedVersion | undefined, to: RetainedVersion): FeedStep['changed'] {
  if (from?.next === to) return from.changed;
  const changed = new ChangedPageSet();
  for (let version = from; version !== undefined && version !== to; version = version.next)
    changed.addAll(version.changed);
  return changed;
}
