/** Decides which call gets a pool's next connection, from the number of connections in each use (design rules, "Pool admission"). */

import { assert } from '../../base/lib/assert.ts';
import { Queue } from '../../base/lib/queue.ts';
import type { PooledSession } from './pooled-session.ts';

/**
 * `read` and `write` are single calls, which end without the application's help. The others are *holders*, which keep their
 * connection while the application runs, and may await other calls. `locked` is a transaction or row loop that begins with
 * the write lock, and `snapshot` a transaction that begins without it. `stream` is a row loop that only reads.
 */
export type ConnectionUse = 'read' | 'write' | 'locked' | 'snapshot' | 'reserve' | 'stream';

export type UseCounts = Record<ConnectionUse, number>;

const UNLOCKED_HOLDER_USES: readonly ConnectionUse[] = ['snapshot', 'reserve', 'stream'];
const HOLDER_USES: readonly ConnectionUse[] = ['locked', ...UNLOCKED_HOLDER_USES];
const USES: readonly ConnectionUse[] = ['read', 'write', ...HOLDER_USES];

export interface AdmissionLimits {
  readonly maxConnections: number;
  /** Whether `maxConnections` applies to reads and to other calls separately. */
  readonly isDefault: boolean;
  /** The number of connections that the pool must never exceed, or Infinity. */
  readonly ceiling: number;
  /** Whether the pool is sure to get this many connections. Writes and transactions leave one of those for reads. */
  readonly isAssured: (count: number) => boolean;
}

export interface Waiting {
  readonly sequence: number;
  readonly use: ConnectionUse;
}

/** Two connections for holders, and one each for the first single read and the first single write. */
const MAX_EXTRA_CONNECTIONS = 4;

/**
 * Whether one more call fits. A use that holders are more likely to await may exceed the limit further. With `mustYield`, an older
 * single call is waiting for the count to fall below the limit, so only the first holder of a use may exceed it.
 */
export function fits(use: ConnectionUse, inUse: Readonly<UseCounts>, limit: number, mustYield: boolean): boolean {
  if (inUse[use] >= limit) return false;
  const { read, write, locked, snapshot, reserve, stream } = inUse;
  // The first single read and the first single write have spare connections.
  const counted = Math.max(0, read - 1) + Math.max(0, write - 1) + locked + snapshot + reserve + stream;
  if (counted < limit) return true;
  const isFirst = inUse[use] === 0;
  switch (use) {
    case 'read':
    case 'write':
      return isFirst;
    case 'locked':
      // The first such call may exceed the limit by one, so that a backlog of other holders cannot starve it.
      return isFirst && counted < limit + 1;
    case 'snapshot':
      return (isFirst || !mustYield) && counted < limit + 1;
    case 'reserve':
    case 'stream':
      // These two uses together get at most one extra connection. A backlog of both would otherwise starve transactions.
      return (isFirst || !mustYield) && counted < limit + 2 && reserve + stream <= limit;
  }
}

export class Admission<Waiter extends Waiting> {
  readonly #limits: AdmissionLimits;
  readonly #waiters: Readonly<Record<ConnectionUse, Queue<Waiter>>> = {
    read: new Queue(),
    write: new Queue(),
    locked: new Queue(),
    snapshot: new Queue(),
    reserve: new Queue(),
    stream: new Queue(),
  };
  #waitingCount = 0;
  /** The sequence number of the latest waiter, and its value when a single write last returned its connection. */
  #lastSequence = 0;
  #sequenceAtWriteEnd = 0;
  readonly #loans = new Map<PooledSession, ConnectionUse>();
  readonly #inUse: UseCounts = { read: 0, write: 0, locked: 0, snapshot: 0, reserve: 0, stream: 0 };

  constructor(limits: AdmissionLimits) {
    this.#limits = limits;
  }

  get inUse(): Readonly<UseCounts> {
    return this.#inUse;
  }

  /** The most connections that the pool can use. */
  get maxSize(): number {
    const { maxConnections, isDefault, ceiling } = this.#limits;
    return Math.min(ceiling, (isDefault ? 2 * maxConnections : maxConnections) + MAX_EXTRA_CONNECTIONS);
  }

  /** Whether the next call of this use may take a connection now. */
  admits(use: ConnectionUse): boolean {
    return this.hasRoomFor(use) && !this.#leavesNoneForReads(use, this.#inUse);
  }

  /** Whether a holder that needs no lock could find the pool full, once the waiting calls have connections. */
  get isFull(): boolean {
    const { maxConnections, ceiling } = this.#limits;
    const count = this.#loans.size + this.#waitingCount;
    if (count + 1 < Math.min(maxConnections, ceiling)) return false;
    const demand = { ...this.#inUse };
    for (const use of HOLDER_USES) demand[use] += this.#waiters[use].length;
    return UNLOCKED_HOLDER_USES.some(use => !this.admits(use) || !this.#fits(use, demand));
  }

  /** Like `admits`, but the call may take the connection that is kept for reads. */
  hasRoomFor(use: ConnectionUse): boolean {
    return this.#loans.size < this.#limits.ceiling && this.#fits(use, this.#inUse);
  }

  #fits(use: ConnectionUse, inUse: UseCounts): boolean {
    const { maxConnections, isDefault } = this.#limits;
    const yieldsToWrite = this.#isBehind(use, 'write') && !this.#mayWritesAwaitHolder;
    const mustYield = yieldsToWrite || this.#isBehind(use, 'read');
    if (!isDefault) return fits(use, inUse, maxConnections, mustYield);
    if (!fits(use, inUse, 2 * maxConnections, mustYield)) return false;
    if (use === 'stream') return true;
    if (use === 'read') return inUse.read < maxConnections;
    return fits(use, { ...inUse, read: 0, stream: 0 }, maxConnections, yieldsToWrite);
  }

  /**
   * Whether the waiting writes may be behind a lock whose holder, of this client or another, awaits a call of this pool. That is
   * unlikely if a write has ended since the oldest one began to wait. A failed or canceled write counts too.
   */
  get #mayWritesAwaitHolder(): boolean {
    const hasSeenWriteEnd = this.#waiters.write.peek()!.sequence <= this.#sequenceAtWriteEnd;
    return !hasSeenWriteEnd || this.#hasLoan(session => session.mayHoldLock);
  }

  /** Whether a call of `other` has waited longer than the next call of `use`. */
  #isBehind(use: ConnectionUse, other: ConnectionUse): boolean {
    const first = this.#waiters[other].peek();
    return first !== undefined && first.sequence < (this.#waiters[use].peek()?.sequence ?? Infinity);
  }

  /** Whether a write or transaction would take the last assured connection, and might then wait for the lock or await a read. */
  #leavesNoneForReads(use: ConnectionUse, { write, locked, snapshot, reserve, stream }: UseCounts): boolean {
    if (use === 'read' || use === 'reserve' || use === 'stream') return false;
    // Add one connection for this call, and one for reads.
    if (this.#limits.isAssured(write + locked + snapshot + reserve + stream + 2)) return false;
    if (write > 0 || (use !== 'write' && locked + snapshot > 0)) return true;
    return this.#hasLoan(session => session.mayUseLock || session.isAboutToLock);
  }

  #hasLoan(matches: (session: PooledSession) => boolean): boolean {
    for (const session of this.#loans.keys()) if (matches(session)) return true;
    return false;
  }

  /** Whether a call has to wait for connections of which at least one holds the write lock or waits for it. */
  isBehindWriters(use: ConnectionUse, isNodeFull = false): boolean {
    return (isNodeFull || !this.admits(use)) && this.#hasLoan(session => session.mayUseLock);
  }

  /** Whether a write is waiting for the server. */
  get hasPendingWrite(): boolean {
    return this.#hasLoan(session => session.isWriting);
  }

  isLent(session: PooledSession): boolean {
    return this.#loans.has(session);
  }

  lent(session: PooledSession, use: ConnectionUse): void {
    assert(!this.#loans.has(session), 'a connection has one loan at a time');
    assert(this.#loans.size < this.maxSize, 'a pool lends no more connections than its limits allow');
    this.#loans.set(session, use);
    this.#inUse[use]++;
  }

  returned(session: PooledSession): void {
    const use = this.#loans.get(session);
    if (use === undefined) return;
    this.#loans.delete(session);
    this.#inUse[use]--;
    if (use === 'write') this.#sequenceAtWriteEnd = this.#lastSequence;
  }

  /** Whether a call waits only because a connection is kept for reads. */
  get holdsBackWaiter(): boolean {
    return this.#oldest(use => this.hasRoomFor(use) && !this.admits(use)) !== undefined;
  }

  get oldestHolder(): Waiter | undefined {
    return this.#oldest(use => HOLDER_USES.includes(use));
  }

  /** Whether a call of this use can be waiting for a connection that a holder has. */
  mayWaitForHolders(use: ConnectionUse): boolean {
    return HOLDER_USES.includes(use) || this.#inUse[use] === 0;
  }

  hasHolder(matches: (session: PooledSession) => boolean): boolean {
    for (const [session, use] of this.#loans) if (HOLDER_USES.includes(use) && matches(session)) return true;
    return false;
  }

  *removeHolders(isBlocked: (use: ConnectionUse) => boolean): Generator<Waiter> {
    for (const use of HOLDER_USES.filter(isBlocked)) yield* this.#removeFrom(use, Infinity);
  }

  add(waiter: Waiter): void {
    this.#waiters[waiter.use].push(waiter);
    this.#waitingCount++;
    this.#lastSequence = waiter.sequence;
  }

  /** Returns false if the call is not waiting. */
  remove(waiter: Waiter): boolean {
    const queue = this.#waiters[waiter.use];
    const wasWaiting = queue.peek() === waiter ? queue.shift() !== undefined : queue.remove(waiter);
    if (wasWaiting) this.#waitingCount--;
    return wasWaiting;
  }

  /** Removes the calls up to this sequence number. */
  *removeThrough(sequence: number): Generator<Waiter> {
    for (const use of USES) yield* this.#removeFrom(use, sequence);
  }

  *#removeFrom(use: ConnectionUse, sequence: number): Generator<Waiter> {
    const queue = this.#waiters[use];
    for (let first = queue.peek(); first !== undefined && first.sequence <= sequence; first = queue.peek()) {
      this.remove(first);
      yield first;
    }
  }

  /** The call that has waited longest among those that may take a connection now. */
  get next(): Waiter | undefined {
    return this.#oldest(use => this.admits(use));
  }

  /** The call that has waited longest among the single reads, and the calls that they may be keeping from a connection. */
  get nextBesideReads(): Waiter | undefined {
    const isFull = this.#loans.size >= this.#limits.ceiling;
    return this.#oldest(use => use === 'read' || isFull || this.admits(use));
  }

  #oldest(isEligible: (use: ConnectionUse) => boolean): Waiter | undefined {
    if (this.#waitingCount === 0) return undefined;
    let oldest: Waiter | undefined;
    for (const use of USES) {
      const first = this.#waiters[use].peek();
      if (first !== undefined && first.sequence < (oldest?.sequence ?? Infinity) && isEligible(use)) oldest = first;
    }
    return oldest;
  }

  get waitingCount(): number {
    return this.#waitingCount;
  }

  /**
   * The number of connections that the running calls use, and that the waiting calls could use now. With `canAssureMore`, opening
   * a connection makes it assured, so the result includes the one that a write or transaction must leave for reads.
   */
  wantedCount(canAssureMore: boolean): number {
    let count = this.#loans.size;
    if (this.#waitingCount === 0) return count;
    const inUse = { ...this.#inUse };
    let needsOneForReads = false;
    for (const use of USES) {
      for (let left = this.#waiters[use].length; left > 0 && this.#fits(use, inUse); left--) {
        const isHeldBack = this.#leavesNoneForReads(use, inUse);
        if (isHeldBack && !canAssureMore) break;
        needsOneForReads ||= isHeldBack;
        inUse[use]++;
        count++;
      }
    }
    if (needsOneForReads && inUse.read === 0) count++;
    return Math.min(count, this.#limits.ceiling);
  }
}
