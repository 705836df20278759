/**
 * Compiled statements, or their classification, by SQL string. They are valid for one schema: when its cookie changes,
 * the cache is emptied.
 */

import { NO_KEY } from './sql-text.ts';

/** The capacity of a cache that all clients share. */
const SHARED_CACHE_ENTRIES = 200;

export class StatementCache<T> {
  readonly #entries = new Map<string, T>();
  readonly #onEvict: (value: T) => void;
  readonly #maxEntries: number;
  #schemaCookie = -1;

  /** `onEvict` is called with each value that leaves the cache. */
  constructor(onEvict: (value: T) => void, maxEntries: number = SHARED_CACHE_ENTRIES) {
    this.#onEvict = onEvict;
    this.#maxEntries = maxEntries;
  }

  /** Returns the cached value of an SQL string. Empties the cache first if the schema cookie has changed. */
  get(key: string, cookie: number): T | undefined {
    if (cookie !== this.#schemaCookie) {
      this.clear();
      this.#schemaCookie = cookie;
    }
    return this.#entries.get(key);
  }

  isCacheable(key: string): boolean {
    return key !== NO_KEY;
  }

  hasEntry(key: string, value: T): boolean {
    return this.#entries.get(key) === value;
  }

  set(key: string, value: T): void {
    if (this.#entries.size >= this.#maxEntries) {
      for (const [oldest, old] of this.#entries) {
        this.#entries.delete(oldest);
        this.#onEvict(old);
        break;
      }
    }
    this.#entries.set(key, value);
  }

  clear(): void {
    for (const value of this.#entries.values()) this.#onEvict(value);
    this.#entries.clear();
  }
}

const MAX_RECENT_SQL = 200;

/** A set of SQL strings that drops the oldest one when it is full. */
export class RecentSql {
  readonly #keys = new Set<string>();

  has(key: string): boolean {
    return this.#keys.size > 0 && this.#keys.has(key);
  }

  add(key: string): void {
    if (key === NO_KEY || this.#keys.has(key)) return;
    if (this.#keys.size >= MAX_RECENT_SQL) for (const oldest of [...this.#keys].slice(0, 1)) this.#keys.delete(oldest);
    this.#keys.add(key);
  }

  delete(key: string): void {
    this.#keys.delete(key);
  }
}

/** After this many executions without a cache miss, only one in this many gets a trial run. */
const WARM_EXECUTIONS = 64;
/** After two useless trial runs in a row, this many executions get none. A single one may just have been preempted. */
const SKIPPED_EXECUTIONS = 16;

/** Decides which executions of an SQL string get a trial run (design rules, "Prefetching"). */
export class TrialHistory {
  #executionsSinceMiss = 0;
  #executionsToSkip = 0;
  #hasMissed = false;
  #wasUnsuitable = false;

  /** Whether a recent execution has needed the disk. */
  get isCold(): boolean {
    return this.#hasMissed && this.#executionsSinceMiss < WARM_EXECUTIONS;
  }

  /** Returns whether the execution gets a trial run. */
  beginExecution(): boolean {
    const count = ++this.#executionsSinceMiss;
    if (this.#executionsToSkip === 0) return count < WARM_EXECUTIONS || count % WARM_EXECUTIONS === 0;
    this.#executionsToSkip--;
    return false;
  }

  recordMiss(): void {
    this.#hasMissed = true;
    this.#executionsSinceMiss = 0;
  }

  recordComplete(): void {
    this.#wasUnsuitable = false;
  }

  recordUnsuitable(): void {
    if (this.#wasUnsuitable) this.#executionsToSkip = SKIPPED_EXECUTIONS;
    this.#wasUnsuitable = true;
  }
}
