/** Decides which call gets a pool's next connection, and keeps one for reads while writes wait (design rules, "Pool admission"). */

import { Queue } from '../../base/lib/queue.ts';
import type { PooledSession } from './pooled-session.ts';

/** `write` is any statement or transaction that may wait for the write lock, and `reserve` is `Client.reserve`. */
export type ConnectionUse = 'read' | 'write' | 'reserve';

interface Waiting {
  readonly sequence: number;
  readonly use: ConnectionUse;
}

/** A connection that is lent to a call other than a read. */
interface Loan {
  /** Whether the borrower may keep the connection for long without the lock, or await another call of this pool. */
  isLongLived: boolean;
  /** Whether `reviewLoans` has seen this loan. */
  isReviewed: boolean;
}

const USES: readonly ConnectionUse[] = ['write', 'reserve', 'read'];

export class Admission<Waiter extends Waiting> {
  readonly #maxConnections: number;
  readonly #isLimitExplicit: boolean;
  readonly #waiters = { read: new Queue<Waiter>(), write: new Queue<Waiter>(), reserve: new Queue<Waiter>() };
  readonly #loans = new Map<PooledSession, Loan>();
  /** The connections of open read streams, which last as long as the application wants. */
  readonly #streams = new Set<PooledSession>();

  /** Writes leave the last connection of an explicit limit free. Beside writes, reads may exceed the default limit. */
  constructor(maxConnections: number, isLimitExplicit: boolean) {
    this.#maxConnections = maxConnections;
    this.#isLimitExplicit = isLimitExplicit;
  }

  /** The number of connections that the pool may have now. */
  get capacity(): number {
    const max = this.#maxConnections;
    if (this.#isLimitExplicit || this.#loans.size === 0) return max;
    return Math.min(2 * max, this.#loans.size + Math.max(max, this.#streams.size + 1));
  }

  admits(use: ConnectionUse): boolean {
    return this.#roomFor(use) > 0;
  }

  #roomFor(use: ConnectionUse): number {
    if (use === 'read') return Infinity;
    const used = this.#loans.size + (this.#isLimitExplicit ? this.#streams.size : 0);
    const room = Math.max(0, this.#maxConnections - used);
    if (use === 'reserve' || !this.#isLimitExplicit || room === 0) return room;
    if (room > 1) return room - 1;
    return this.#hasLoan((session, { isLongLived }) => !isLongLived || session.mayUseLock) ? 0 : 1;
  }

  #hasLoan(matches: (session: PooledSession, loan: Loan) => boolean): boolean {
    for (const [session, loan] of this.#loans) if (matches(session, loan)) return true;
    return false;
  }

  /** Whether a call has to wait for connections of which at least one holds the write lock or waits for it. */
  isBehindWriters(use: ConnectionUse, isNodeFull = false): boolean {
    const isFull = use === 'read' ? this.#loans.size + this.#streams.size >= this.capacity : !this.admits(use);
    return (isFull || isNodeFull) && this.#hasLoan(session => session.mayUseLock);
  }

  /** Whether a write is waiting for the server. */
  get hasPendingWrite(): boolean {
    return this.#hasLoan(session => session.isWriting);
  }

  /** Whether a write waits although a connection may be left, which is kept for reads. */
  get holdsBackWrites(): boolean {
    if (!this.#isLimitExplicit || this.#maxConnections === 1) return false;
    return this.#waiters.write.length > 0 && this.#roomFor('reserve') === 1;
  }

  /** Marks the transactions that were already open at the last call, and do not use the lock. */
  reviewLoans(): void {
    for (const [{ mayUseLock }, loan] of this.#loans) {
      loan.isLongLived ||= loan.isReviewed && !mayUseLock;
      loan.isReviewed = true;
    }
  }

  lent(session: PooledSession, use: ConnectionUse): void {
    if (use !== 'read') this.#loans.set(session, { isLongLived: use === 'reserve', isReviewed: false });
  }

  streamOpened(session: PooledSession): void {
    if (!this.#loans.has(session)) this.#streams.add(session);
  }

  returned(session: PooledSession): void {
    this.#streams.delete(session);
    this.#loans.delete(session);
  }

  add(waiter: Waiter): void {
    this.#waiters[waiter.use].push(waiter);
  }

  /** Returns false if the call is not waiting. */
  remove(waiter: Waiter): boolean {
    const queue = this.#waiters[waiter.use];
    return queue.peek() === waiter ? queue.shift() !== undefined : queue.remove(waiter);
  }

  /** Removes the calls up to this sequence number. */
  *removeThrough(sequence: number): Generator<Waiter> {
    for (const queue of Object.values(this.#waiters)) {
      while (queue.length > 0 && queue.peek()!.sequence <= sequence) yield queue.shift()!;
    }
  }

  /** The call that has waited longest among those that may take a connection now. */
  get next(): Waiter | undefined {
    let oldest: Waiter | undefined;
    for (const use of USES) {
      const first = this.#waiters[use].peek();
      if (first !== undefined && first.sequence < (oldest?.sequence ?? Infinity) && this.admits(use)) oldest = first;
    }
    return oldest;
  }

  get waitingCount(): number {
    const { read, write, reserve } = this.#waiters;
    return read.length + write.length + reserve.length;
  }

  /** The number of waiting calls that may take a connection now. */
  get admittedCount(): number {
    const { read, write, reserve } = this.#waiters;
    return (
      read.length + Math.min(this.#roomFor('reserve'), reserve.length + Math.min(this.#roomFor('write'), write.length))
    );
  }
}
