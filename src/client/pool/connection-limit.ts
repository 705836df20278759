/** A connection limit shared by many pools. At the limit, a new connection evicts an idle one (LRU by pool), or waits. */

export interface LimitedPool {
  /** The number of the pool's connections, including those being opened. */
  readonly size: number;
  readonly idleCount: number;
  readonly needsConnection: boolean;
  grow(): void;
  /** Closes the pool's oldest idle connection. Returns false if there is none. */
  closeOldestIdle(): boolean;
}

export class ConnectionLimit {
  readonly max: number;
  #openCount = 0;
  /** The pools that may have idle connections, the least recently used first. */
  readonly #idlePools = new Set<LimitedPool>();
  readonly #waitingPools = new Set<LimitedPool>();
  /** The pools that hold back a call until `availableCount` rises. */
  readonly #watchingPools = new Set<LimitedPool>();

  constructor(max: number) {
    this.max = max;
  }

  /** The number of connections that a pool could get now: the free slots, and those of idle connections. */
  get availableCount(): number {
    let count = this.max - this.#openCount;
    for (const pool of this.#idlePools) count += pool.idleCount;
    return count;
  }

  /** Calls the pool's `grow` once, when `availableCount` may have risen. */
  watch(pool: LimitedPool): void {
    this.#watchingPools.add(pool);
  }

  #notifyWatchers(): void {
    if (this.#watchingPools.size === 0) return;
    const pools = [...this.#watchingPools];
    this.#watchingPools.clear();
    for (const pool of pools) pool.grow();
  }

  /** Reserves a slot for a new connection. If none is free, returns false and calls the pool's `grow` when one is. */
  tryReserve(pool: LimitedPool): boolean {
    for (const oldest of this.#idlePools) {
      while (this.#openCount >= this.max && oldest.closeOldestIdle());
      if (this.#openCount < this.max) break;
      this.#idlePools.delete(oldest);
    }
    const isFree = this.#openCount < this.max;
    if (isFree) this.#openCount++;
    else this.#waitingPools.add(pool);
    return isFree;
  }

  /** Counts a connection that is already open, even if that exceeds the limit. */
  add(): void {
    this.#openCount++;
  }

  /** Frees a slot. Call this when a connection has left its pool, or could not be opened. */
  release(pool: LimitedPool): void {
    this.#openCount--;
    if (pool.size === 0) this.#idlePools.delete(pool);
    for (const next of this.#waitingPools) {
      if (this.#openCount >= this.max) return;
      this.#waitingPools.delete(next);
      next.grow();
    }
    this.#notifyWatchers();
  }

  /** Must be called when one of the pool's connections becomes idle. */
  markIdle(pool: LimitedPool): void {
    this.#idlePools.delete(pool);
    this.#idlePools.add(pool);
    this.#notifyWatchers();
  }

  /** Returns whether a pool must close a released connection, because another pool is waiting to open one. */
  isNeededElsewhere(pool: LimitedPool, hasWaiters: boolean): boolean {
    for (const other of this.#waitingPools) {
      if (!other.needsConnection) this.#waitingPools.delete(other);
      else if (other !== pool) return !hasWaiters || other.size < pool.size;
    }
    return false;
  }
}
