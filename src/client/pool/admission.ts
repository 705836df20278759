/** Decides which call gets a pool's next connection, so that reads do not wait behind calls that queue for the write lock. */

import { Queue } from '../../base/lib/queue.ts';

/** A `lock` call takes the write lock before it does anything else, so a second one gains little from having a connection. */
export type ConnectionUse = 'read' | 'lock' | 'other';

interface Waiting {
  readonly sequence: number;
  readonly use: ConnectionUse;
}

const USES: readonly ConnectionUse[] = ['lock', 'other', 'read'];

export class Admission<Waiter extends Waiting> {
  readonly #maxConnections: number;
  readonly #isLimitExplicit: boolean;
  readonly #waiters = { read: new Queue<Waiter>(), lock: new Queue<Waiter>(), other: new Queue<Waiter>() };
  /** The connections that are lent to calls other than reads, and those of `lock` calls among them. */
  readonly #writers = new Set<object>();
  readonly #lockers = new Set<object>();

  /** `lock` calls leave the last connection of an explicit limit free. Reads may exceed the default limit by one connection. */
  constructor(maxConnections: number, isLimitExplicit: boolean) {
    this.#maxConnections = maxConnections;
    this.#isLimitExplicit = isLimitExplicit;
  }

  /** The number of connections that the pool may have now. */
  get capacity(): number {
    return this.#maxConnections + (!this.#isLimitExplicit && this.#roomFor('other') === 0 ? 1 : 0);
  }

  admits(use: ConnectionUse): boolean {
    return this.#roomFor(use) > 0;
  }

  #roomFor(use: ConnectionUse): number {
    if (use === 'read') return Infinity;
    const room = Math.max(0, this.#maxConnections - this.#writers.size);
    if (use === 'other' || !this.#isLimitExplicit || room === 0) return room;
    return Math.max(room - 1, this.#lockers.size === 0 ? 1 : 0);
  }

  lent(connection: object, use: ConnectionUse): void {
    if (use !== 'read') this.#writers.add(connection);
    if (use === 'lock') this.#lockers.add(connection);
  }

  returned(connection: object): void {
    if (this.#writers.delete(connection)) this.#lockers.delete(connection);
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
    const { read, lock, other } = this.#waiters;
    return read.length + lock.length + other.length;
  }

  /** The number of waiting calls that may take a connection now. */
  get admittedCount(): number {
    const { read, lock, other } = this.#waiters;
    return read.length + Math.min(this.#roomFor('other'), other.length + Math.min(this.#roomFor('lock'), lock.length));
  }
}
