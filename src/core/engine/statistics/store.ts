/** The totals of each database and normalized statement on this node (design rules, "Statement statistics"). */

import type { Clock } from '../../../base/host/types.ts';
import type { StatementTotals } from '../../../base/lib/statement-statistics.ts';
import type { StatementCost } from '../../sqlite/index.ts';
import { bytesToKey, keyToBytes } from '../text/sql-text.ts';

export const MAX_ENTRIES = 20_000;
/** The total size limit for all distinct statement texts. Databases that run the same statement share its text. */
export const MAX_TEXT_BYTES: number = 4 * 1024 * 1024;
/** The fraction of the entries that one eviction removes. */
const EVICTED_FRACTION = 0.1;
/** The half-life of the execution time that ranks entries for eviction, so that old statements make room for new ones. */
const HALF_LIFE_MS = 60 * 60_000;
const BUCKETS_PER_DOUBLING = 4;
const HISTOGRAM_MIN_MS = 0.001;

export class Totals implements StatementTotals {
  calls = 0;
  errors = 0;
  conflicts = 0;
  executionMs = 0;
  lockWaitMs = 0;
  commitWaitMs = 0;
  rowsReturned = 0;
  rowsChanged = 0;
  fullScanSteps = 0;
  sorts = 0;
  autoIndexRows = 0;

  add(other: StatementTotals): this {
    this.calls += other.calls;
    this.errors += other.errors;
    this.conflicts += other.conflicts ?? 0;
    this.executionMs += other.executionMs;
    this.lockWaitMs += other.lockWaitMs;
    this.commitWaitMs += other.commitWaitMs;
    this.rowsReturned += other.rowsReturned;
    this.rowsChanged += other.rowsChanged;
    this.fullScanSteps += other.fullScanSteps;
    this.sorts += other.sorts;
    this.autoIndexRows += other.autoIndexRows;
    return this;
  }
}

interface SharedText {
  /** The normalized statement, as a byte string. */
  readonly text: string;
  refCount: number;
  /** The hash of `text`, computed when a report first needs it. */
  digest?: string;
}

/** One statement in one database. */
export class StatisticsEntry extends Totals {
  readonly database: DatabaseEntries;
  /** The statement's text, or undefined once the entry is evicted. Compiled statements may still refer to an evicted entry. */
  sharedText: SharedText | undefined;
  maxMs = 0;
  /** The instructions that SQLite has executed. Unlike `fullScanSteps`, they reveal an index search that reads many rows. */
  instructions = 0;
  /** The decayed execution time as of the last eviction. `weighedMs` is the value of `executionMs` at that time. */
  weight = 0;
  weighedMs = 0;
  /** A logarithmic histogram of the execution times, from the lowest to the highest bucket in use. */
  #histogram: number[] = [];
  #firstBucket = 0;

  constructor(database: DatabaseEntries, sharedText: SharedText) {
    super();
    this.database = database;
    this.sharedText = sharedText;
  }

  addCall(ms: number): void {
    this.calls++;
    this.executionMs += ms;
    if (ms > this.maxMs) this.maxMs = ms;
    const bucket = Math.ceil(Math.log2(Math.max(ms, HISTOGRAM_MIN_MS)) * BUCKETS_PER_DOUBLING) | 0;
    this.#addToBucket(bucket, 1);
  }

  addWork(work: Omit<StatementCost, 'computedMs'>): void {
    this.rowsReturned += work.rows;
    this.fullScanSteps += work.fullScanSteps;
    this.sorts += work.sorts;
    this.autoIndexRows += work.autoIndexRows;
    this.instructions += work.instructions;
  }

  merge(other: StatisticsEntry): void {
    this.add(other);
    this.instructions += other.instructions;
    this.maxMs = Math.max(this.maxMs, other.maxMs);
    for (let i = 0; i < other.#histogram.length; i++) this.#addToBucket(other.#firstBucket + i, other.#histogram[i]!);
  }

  #addToBucket(bucket: number, calls: number): void {
    if (bucket < this.#firstBucket || bucket >= this.#firstBucket + this.#histogram.length)
      this.#extendHistogram(bucket);
    this.#histogram[bucket - this.#firstBucket]! += calls;
  }

  #extendHistogram(bucket: number): void {
    const old = this.#histogram;
    const oldFirst = old.length === 0 ? bucket : this.#firstBucket;
    const first = Math.min(bucket, oldFirst);
    // oxlint-disable-next-line unicorn/no-new-array -- allocates the exact size
    const counts = new Array<number>(Math.max(bucket + 1, oldFirst + old.length) - first).fill(0);
    for (let i = 0; i < old.length; i++) counts[oldFirst - first + i] = old[i]!;
    this.#histogram = counts;
    this.#firstBucket = first;
  }

  get p99Ms(): number {
    let slower = Math.floor(this.calls / 100);
    let index = this.#histogram.length - 1;
    while (index > 0 && this.#histogram[index]! <= slower) slower -= this.#histogram[index--]!;
    return Math.min(this.maxMs, 2 ** ((this.#firstBucket + index) / BUCKETS_PER_DOUBLING));
  }
}

export interface DatabaseEntries {
  /** The name of the database, as a byte string. */
  readonly key: string;
  /** The database's statistics entries, by normalized statement. */
  readonly entries: Map<string, StatisticsEntry>;
  evictedTotals: Totals | undefined;
  evictedCount: number;
}

export class StatisticsStore {
  readonly clock: Clock;
  /** When counting began, on the wall clock. */
  sinceMs: number;
  readonly #databaseExists: (key: string) => boolean;
  readonly #databases = new Map<string, DatabaseEntries>();
  readonly #texts = new Map<string, SharedText>();
  #textBytes = 0;
  #entryCount = 0;
  #lastDecayMs: number;

  /** `databaseExists` returns whether a database has content. */
  constructor(clock: Clock, databaseExists: (key: string) => boolean) {
    this.clock = clock;
    this.#databaseExists = databaseExists;
    this.sinceMs = clock.wallMs();
    this.#lastDecayMs = clock.monotonicMs();
  }

  get databases(): ReadonlyMap<string, DatabaseEntries> {
    return this.#databases;
  }

  find(key: string, text: string): StatisticsEntry | undefined {
    return this.#databases.get(key)?.entries.get(text);
  }

  /** Returns the entry of a normalized text, and creates it if necessary. */
  entry(key: string, text: string): StatisticsEntry {
    return this.find(key, text) ?? this.#create(key, text);
  }

  #create(key: string, text: string): StatisticsEntry {
    while (this.#entryCount >= MAX_ENTRIES || this.#textBytes > MAX_TEXT_BYTES) this.#evict();
    let database = this.#databases.get(key);
    if (database === undefined) {
      database = { key, entries: new Map(), evictedTotals: undefined, evictedCount: 0 };
      this.#databases.set(key, database);
    }
    let shared = this.#texts.get(text);
    if (shared === undefined) {
      // Copy the text, because a substring would keep the original statement and its literals in memory.
      shared = { text: bytesToKey(keyToBytes(text)), refCount: 0 };
      this.#texts.set(shared.text, shared);
      this.#textBytes += text.length;
    }
    shared.refCount++;
    const entry = new StatisticsEntry(database, shared);
    database.entries.set(shared.text, entry);
    this.#entryCount++;
    return entry;
  }

  /** Evicts the entries with the lowest decayed execution time, and adds their totals to their database's `evictedTotals`. */
  #evict(): void {
    const nowMs = this.clock.monotonicMs();
    const decay = 0.5 ** ((nowMs - this.#lastDecayMs) / HALF_LIFE_MS);
    this.#lastDecayMs = nowMs;
    const all: StatisticsEntry[] = [];
    const weights = new Float64Array(this.#entryCount);
    for (const { entries } of this.#databases.values()) {
      for (const entry of entries.values()) {
        entry.weight = entry.weight * decay + entry.executionMs - entry.weighedMs;
        entry.weighedMs = entry.executionMs;
        weights[all.length] = entry.weight;
        all.push(entry);
      }
    }
    const count = Math.ceil(all.length * EVICTED_FRACTION);
    const limit = weights.toSorted()[count - 1]!;
    const lighter = all.filter(({ weight }) => weight < limit);
    for (const entry of lighter.concat(all.filter(({ weight }) => weight === limit)).slice(0, count)) {
      const { database } = entry;
      (database.evictedTotals ??= new Totals()).add(entry);
      database.evictedCount++;
      this.#remove(entry);
      // Forget a database that does not exist, because a client can run statements under any number of such names.
      if (database.entries.size === 0 && !this.#databaseExists(database.key)) this.#databases.delete(database.key);
    }
  }

  #remove(entry: StatisticsEntry): void {
    const shared = entry.sharedText!;
    entry.sharedText = undefined;
    entry.database.entries.delete(shared.text);
    this.#entryCount--;
    if (--shared.refCount > 0) return;
    this.#texts.delete(shared.text);
    this.#textBytes -= shared.text.length;
  }

  /** Removes a database's statistics. Must be called when it is deleted, because a new database may reuse the name. */
  drop(key: string): void {
    for (const entry of this.#databases.get(key)?.entries.values() ?? []) this.#remove(entry);
    this.#databases.delete(key);
  }

  reset(): void {
    for (const key of this.#databases.keys()) this.drop(key);
    this.sinceMs = this.clock.wallMs();
  }
}
