/** The row diff of one step, computed once for all listeners that take this step at about the same time. */

import { sizeField } from '../pages/index.ts';
import { EMPTY, readSchema, type PageHints, type PageView, type Version } from '../row-diff/index.ts';
import type { FeedEvent } from './events.ts';
import type { RetainedVersion, SchemaSlot } from './history.ts';
import { partsOf, type Part, type Step } from './parts.ts';
import type { TableFilter } from './table-filter.ts';
import type { TimeSlice } from './time-slice.ts';

/** A listener can be this many parts behind the fastest one before it needs its own comparison. */
const KEPT_PARTS = 16;
/** The number of comparisons that later listeners can join. */
const MAX_SHARED = 32;

/** A part, with the events that were made from it for each filter. */
export interface SharedPart extends Part {
  readonly events: Map<TableFilter, FeedEvent>;
}

export interface ComparisonKey {
  /** Undefined for the initial rows. */
  readonly from: RetainedVersion | undefined;
  readonly to: RetainedVersion;
  readonly filter: TableFilter;
}

export class Comparison {
  readonly key: ComparisonKey;
  readonly #source: Generator<Part | undefined, void>;
  readonly #parts: SharedPart[] = [];
  /** The number of the first kept part. */
  #first = 0;
  #failure: { readonly error: unknown } | undefined = undefined;
  #users = 1;

  constructor(key: ComparisonKey, source: Generator<Part | undefined, void>) {
    this.key = key;
    this.#source = source;
  }

  hasDropped(number: number): boolean {
    return number < this.#first;
  }

  /** Returns a part, or undefined if the time slice ended first. Throws if a page is malformed or unreadable. */
  part(number: number): SharedPart | undefined {
    if (this.#failure !== undefined) throw this.#failure.error;
    const parts = this.#parts;
    while (number >= this.#first + parts.length) {
      if (parts.at(-1)?.isLast === true) throw new RangeError('the position is beyond the end of its commit');
      const part = this.#next();
      if (part === undefined) return undefined;
      if (part.isLast) this.#source.return();
      if (parts.push({ ...part, events: new Map() }) <= KEPT_PARTS) continue;
      parts.shift();
      this.#first++;
    }
    return parts[number - this.#first];
  }

  #next(): Part | undefined {
    try {
      return this.#source.next().value ?? undefined;
    } catch (error) {
      this.#failure = { error };
      throw error;
    }
  }

  use(): this {
    this.#users++;
    return this;
  }

  unuse(): void {
    if (--this.#users === 0) this.#source.return();
  }
}

export class Comparisons {
  readonly #slice: TimeSlice;
  /** From the newest on. */
  readonly #shared: Comparison[] = [];

  constructor(slice: TimeSlice) {
    this.#slice = slice;
  }

  /** Returns a comparison that other listeners may use too. The caller must keep both versions, and call `unuse`. */
  shared(key: ComparisonKey, hints: PageHints): Comparison {
    const { from, to, filter } = key;
    const found = this.#shared.find(
      ({ key: other }) => other.to === to && other.from === from && other.filter === filter,
    );
    if (found !== undefined) return found.use();
    const comparison = this.separate(key, hints);
    if (this.#shared.unshift(comparison) > MAX_SHARED) this.#shared.pop()!.unuse();
    return comparison.use();
  }

  /** Like `shared`, for a single listener. */
  separate(key: ComparisonKey, hints: PageHints): Comparison {
    return new Comparison(key, compare(key, hints, this.#slice));
  }

  /** Stops sharing the current comparisons, which frees those without listeners. */
  clear(): void {
    for (const comparison of this.#shared.splice(0)) comparison.unuse();
  }
}

function* compare(
  { from, to, filter }: ComparisonKey,
  hints: PageHints,
  slice: TimeSlice,
): Generator<Part | undefined, void> {
  const { store } = to.history.database;
  // A pin is not enough: a flush would free the images that a paused diff still refers to.
  const holds = [to, from ?? to].map(({ pin }) => store.hold(pin.version));
  const versionOf = ({ pin: { version }, schemaSlot }: RetainedVersion): Generator<undefined, Version> => {
    const size = store.sizeAt(version);
    const isDeleted = size === 1 && sizeField(store.firstPage(version)) === 0;
    const page = (number: number): Uint8Array | undefined => (slice.take() ? store.page(number, version) : undefined);
    return withSchema(isDeleted ? undefined : { size, page }, schemaSlot);
  };
  try {
    const changed = changedBetween(from, to);
    const before = from === undefined ? EMPTY : yield* versionOf(from);
    const after = yield* versionOf(to);
    yield* partsOf({ before, after, changed, filter, hints });
  } finally {
    for (const hold of holds) hold.release();
  }
}

/** `view` is undefined for a database that does not exist. */
function* withSchema(view: PageView | undefined, slot: SchemaSlot): Generator<undefined, Version> {
  if (view === undefined) return EMPTY;
  slot.schema ??= yield* readSchema(view);
  return { view, schema: slot.schema };
}

function changedBetween(from: RetainedVersion | undefined, to: RetainedVersion): Step['changed'] {
  if (from?.next === to) return from.changed;
  const changed = new Set<number>();
  for (let version = from; version !== undefined && version !== to; version = version.next)
    for (const page of version.changed) changed.add(page);
  return changed;
}
