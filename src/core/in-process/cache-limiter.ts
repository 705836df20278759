/** Limits the caches of all connections of an SQLite instance together, because a thread can open thousands of databases. */

import { MIB } from '../../base/lib/bytes.ts';
import type { Sqlite } from '../sqlite/index.ts';

/** Page caches are freed whenever the heap has grown by this much. */
const MAX_GROWTH_BYTES = 64 * MIB;
/** Compiled statements cost more to restore, so they are freed only if this much is in use without the page caches. */
const STATEMENT_THRESHOLD_BYTES = 128 * MIB;

export interface CacheHolder {
  releasePages(): void;
  releaseStatements(): void;
}

export class CacheLimiter {
  /** The holders that have run statements since their caches were freed. */
  readonly #used = new Set<CacheHolder>();
  #latest: CacheHolder | undefined = undefined;
  #baselineBytes = 0;

  /** Must be called before `holder` runs statements. May free the caches of the other holders. */
  use(holder: CacheHolder, sqlite: Sqlite): void {
    if (holder === this.#latest) return;
    this.#latest = holder;
    this.#used.add(holder);
    const { usedBytes, activeConnection } = sqlite;
    this.#baselineBytes = Math.min(this.#baselineBytes, usedBytes);
    if (usedBytes < this.#baselineBytes + MAX_GROWTH_BYTES) return;
    const others = [...this.#used].filter(other => other !== holder);
    try {
      for (const other of others) {
        this.#used.delete(other);
        other.releasePages();
      }
      if (sqlite.usedBytes >= STATEMENT_THRESHOLD_BYTES) for (const other of others) other.releaseStatements();
    } finally {
      sqlite.activeConnection = activeConnection;
    }
    this.#baselineBytes = sqlite.usedBytes;
  }

  remove(holder: CacheHolder): void {
    this.#used.delete(holder);
    if (holder === this.#latest) this.#latest = undefined;
  }
}
