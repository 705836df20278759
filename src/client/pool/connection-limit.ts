/**
 * Limits the connections of many pools together. At the limit, a new connection replaces an idle one of the least
 * recently used pool. If none is idle, the pools take turns.
 */

export interface LimitedPool {
  /** The number of the pool's connections, including those being opened. */
  readonly size: number;
  /** Whether the pool needs another connection. */
  readonly wantsMore: boolean;
  grow(): void;
  /** Closes the pool's oldest idle connection. Returns false if there is none. */
  closeIdle(): boolean;
}

export class ConnectionLimit {
  readonly max: number;
  #used = 0;
  /** The pools that may have idle connections, the least recently used first. */
  readonly #idle = new Set<LimitedPool>();
  readonly #waiting = new Set<LimitedPool>();

  constructor(max: number) {
    this.max = max;
  }

  /** Returns whether the pool may open a connection. If not, its `grow` is called later. */
  take(pool: LimitedPool): boolean {
    for (const oldest of this.#idle) {
      while (this.#used >= this.max && oldest.closeIdle());
      if (this.#used < this.max) break;
      this.#idle.delete(oldest);
    }
    const isFree = this.#used < this.max;
    if (isFree) this.#used++;
    else this.#waiting.add(pool);
    return isFree;
  }

  /** Counts a connection that is already open. */
  add(): void {
    this.#used++;
  }

  /** Must be called when a connection has left its pool, or could not be opened. */
  release(pool: LimitedPool): void {
    this.#used--;
    if (pool.size === 0) this.#idle.delete(pool);
    for (const next of this.#waiting) {
      if (this.#used >= this.max) return;
      this.#waiting.delete(next);
      next.grow();
    }
  }

  /** Must be called when a connection becomes idle. */
  markIdle(pool: LimitedPool): void {
    this.#idle.delete(pool);
    this.#idle.add(pool);
  }

  /** Returns whether a pool must close a connection that a call has returned, because another pool needs it more. */
  isNeededElsewhere(pool: LimitedPool, hasWaiters: boolean): boolean {
    for (const other of this.#waiting) {
      if (!other.wantsMore) this.#waiting.delete(other);
      else if (other !== pool) return !hasWaiters || other.size < pool.size;
    }
    return false;
  }
}
