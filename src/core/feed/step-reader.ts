/** Reads one step for one listener: the changes from a version to a later version, or the initial rows. */

import type { VersionComparison, ComparisonKey, ComparisonCache, SharedPart } from './comparison.ts';
import type { FeedEvent } from './events.ts';
import type { RetainedVersion } from './history.ts';
import { positionAt, type FeedNode } from './interfaces.ts';
import { SINGLE_PART_BYTES } from './parts.ts';
import type { WatchedDatabase } from './watched-database.ts';

export class StepReader {
  readonly to: RetainedVersion;
  readonly #key: ComparisonKey;
  readonly #comparisons: ComparisonCache;
  readonly #database: WatchedDatabase;
  #comparison: VersionComparison;
  #partNumber: number;
  /** Whether the latest event has a `LargeValue`, which the sink reads from this step's pages while it sends the event. */
  needsPages = false;

  /** Retains both versions until `close`. Skips the first `parts` parts. */
  constructor(comparisons: ComparisonCache, database: WatchedDatabase, key: ComparisonKey, parts = 0) {
    this.#comparisons = comparisons;
    this.#database = database;
    this.#key = key;
    this.to = key.to.retain();
    key.from?.retain();
    this.#partNumber = parts;
    // Most steps have one part, so a single comparison over the union of all filters serves every listener.
    const isCommon = parts === 0 && key.from !== undefined;
    this.#comparison = comparisons.acquireShared(
      isCommon ? { ...key, filter: database.unionFilter } : key,
      database.hints,
    );
  }

  get isInitial(): boolean {
    return this.#key.from === undefined;
  }

  /** Whether the step sends the initial rows, has changed many pages, or has several parts. */
  get isLarge(): boolean {
    return this.#partNumber > 0 || (this.#key.from?.bytes ?? Infinity) > SINGLE_PART_BYTES;
  }

  /** Returns the next event, or undefined if the time slice ended first. Throws like `VersionComparison.part`. */
  read(node: FeedNode): FeedEvent | undefined {
    const key = this.#key;
    const { hints } = this.#database;
    if (this.#comparison.hasDropped(this.#partNumber))
      this.#switchComparison(this.#comparisons.createPrivate(key, hints));
    const part = this.#comparison.part(this.#partNumber);
    if (part === undefined) return undefined;
    if (!part.isLast && this.#comparison.key.filter !== key.filter) {
      this.#switchComparison(this.#comparisons.acquireShared(key, hints));
      return this.read(node);
    }
    let event = part.events.get(key.filter);
    if (event === undefined) part.events.set(key.filter, (event = this.#buildEvent(part, node)));
    this.#partNumber++;
    this.needsPages = part.needsPages;
    return event;
  }

  #switchComparison(comparison: VersionComparison): void {
    this.#comparison.release();
    this.#comparison = comparison;
  }

  #buildEvent({ tables, schema, isLast }: SharedPart, node: FeedNode): FeedEvent {
    const { from, to, filter } = this.#key;
    const isInitial = from === undefined;
    const inside = { isInitial, to: to.index, parts: this.#partNumber + 1, filter: filter.hash };
    // Use the last index at which the old version was current, because another node is most likely to still retain that index.
    const start = isInitial ? to.index : from.endIndex - 1;
    return {
      position: isLast ? positionAt(node, to.index) : positionAt(node, start, inside),
      reset: isInitial && this.#partNumber === 0,
      partial: !isLast,
      merged: !isInitial && from.endIndex !== to.index,
      schema: schema.filter(filter.has).map(({ name }) => name),
      tables: tables.filter(({ before, after }) => filter.has(before) || filter.has(after)),
    };
  }

  /** Whether the listener needs this version. */
  needs(version: RetainedVersion): boolean {
    return version === this.to || version === this.#key.from;
  }

  close(): void {
    this.#comparison.release();
    this.#key.from?.release();
    this.to.release();
  }
}
