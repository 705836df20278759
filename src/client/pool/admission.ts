/** Decides which call gets a pool's next connection, and keeps one for reads while writes wait (design rules, "Pool admission"). */

import { Queue } from '../../base/lib/queue.ts';
import type { PooledSession } from './pooled-session.ts';

/**
 * `write` is a statement or transaction that needs the write lock. `snapshot` is a transaction that begins without the lock, and
 * may never ask for it. `reserve` is `Client.reserve`.
 */
export type ConnectionUse = 'read' | 'write' | 'snapshot' | 'reserve';

interface Waiting {
  readonly sequence: number;
  readonly use: ConnectionUse;
}

/** A connection that is lent to a call other than a read. */
interface Loan {
  readonly use: ConnectionUse;
  /** When the transaction's function started, or Infinity. */
  startMs: number;
  /** The sequence number of the latest call before that. */
  sequenceAtStart: number;
  /** Whether the borrower may keep the connection for long, or await any call of this pool. */
  isLongLived: boolean;
  bytesAtLastCheck: number;
  /** The time of the latest check at which the borrower was not idle. */
  activeMs: number;
}

const USES: readonly ConnectionUse[] = ['write', 'snapshot', 'reserve', 'read'];
/** After this time, a transaction may be awaiting a call that was made before it began. */
const LONG_LIVED_MS = 200;
/** How long an idle lock holder keeps the last connection for reads, if the waiting transactions seem to be unrelated to it. */
const PEER_WAIT_MS = 1000;

export class Admission<Waiter extends Waiting> {
  readonly #maxConnections: number;
  readonly #isLimitExplicit: boolean;
  readonly #waiters: Readonly<Record<ConnectionUse, Queue<Waiter>>> = {
    read: new Queue(),
    write: new Queue(),
    snapshot: new Queue(),
    reserve: new Queue(),
  };
  /** The waiting call that gets the last connection, because a borrower may be awaiting it. */
  #awaited: Waiter | undefined = undefined;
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

  /** The number of writes and transactions that wait although a connection may be left, which is kept for reads. */
  get heldBackCount(): number {
    if (!this.#isLimitExplicit || this.#maxConnections === 1 || this.#roomFor('reserve') !== 1) return 0;
    return this.#waiters.write.length + this.#waiters.snapshot.length;
  }

  /** Admits a call that the borrowers may be awaiting, if they have been idle since the last check. */
  checkForStall(nowMs: number): void {
    const idle: Loan[] = [];
    let holder: Loan | undefined;
    for (const [session, loan] of this.#loans) {
      const { receivedBytes } = session.connection;
      const isIdle = !session.awaitsServer && receivedBytes === loan.bytesAtLastCheck;
      if (isIdle) idle.push(loan);
      else loan.activeMs = nowMs;
      if (isIdle && session.mayUseLock) holder = loan;
      loan.bytesAtLastCheck = receivedBytes;
      loan.isLongLived ||= nowMs - loan.startMs >= LONG_LIVED_MS;
    }
    this.#awaited = undefined;
    if (holder === undefined && idle.length === this.#loans.size) this.#awaited = this.#awaitedBy(idle, 'write');
    if (holder !== undefined && (!this.#hasPeersBehind(holder) || nowMs - holder.activeMs >= PEER_WAIT_MS))
      this.#awaited = this.#awaitedBy([holder], 'snapshot');
  }

  /** Whether several transactions wait beside others of their kind. The next of them would probably wait for the lock too. */
  #hasPeersBehind(holder: Loan): boolean {
    return this.#waiters.snapshot.length > 1 && this.#hasLoan((_, loan) => loan !== holder && loan.use === 'snapshot');
  }

  /** Prefers the first call since the borrowers' functions started, because older calls are more likely to be their peers. */
  #awaitedBy(borrowers: readonly Loan[], use: ConnectionUse): Waiter | undefined {
    const queue = this.#waiters[use];
    const sequence = Math.max(...borrowers.map(loan => loan.sequenceAtStart));
    let position = queue.length;
    while (position > 0 && queue.at(position - 1)!.sequence > sequence) position--;
    return queue.at(position) ?? (borrowers.every(loan => loan.isLongLived) ? queue.peek() : undefined);
  }

  lent(session: PooledSession, use: ConnectionUse): void {
    if (use === 'read') return;
    this.#loans.set(session, {
      use,
      startMs: Infinity,
      sequenceAtStart: Infinity,
      isLongLived: use === 'reserve',
      bytesAtLastCheck: 0,
      activeMs: 0,
    });
  }

  /** Records that a transaction's function starts. `sequence` is that of the latest call so far. */
  functionStarted(session: PooledSession, sequence: number, nowMs: number): void {
    Object.assign(this.#loans.get(session)!, { startMs: nowMs, sequenceAtStart: sequence, isLongLived: false });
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
    if (waiter === this.#awaited) this.#awaited = undefined;
    const queue = this.#waiters[waiter.use];
    return queue.peek() === waiter ? queue.shift() !== undefined : queue.remove(waiter);
  }

  /** Removes the calls up to this sequence number. */
  *removeThrough(sequence: number): Generator<Waiter> {
    for (const queue of Object.values(this.#waiters)) {
      for (let first = queue.peek(); first !== undefined && first.sequence <= sequence; first = queue.peek()) {
        this.remove(first);
        yield first;
      }
    }
  }

  /** The call that has waited longest among those that may take a connection now. */
  get next(): Waiter | undefined {
    if (this.#awaited !== undefined && this.admits('reserve')) return this.#awaited;
    let oldest: Waiter | undefined;
    for (const use of USES) {
      const first = this.#waiters[use].peek();
      if (first !== undefined && first.sequence < (oldest?.sequence ?? Infinity) && this.admits(use)) oldest = first;
    }
    return oldest;
  }

  get waitingCount(): number {
    const { read, write, snapshot, reserve } = this.#waiters;
    return read.length + write.length + snapshot.length + reserve.length;
  }

  /** The number of waiting calls that may take a connection now. */
  get admittedCount(): number {
    const { read, write, snapshot, reserve } = this.#waiters;
    const room = Math.max(this.#roomFor('write'), this.#awaited === undefined ? 0 : 1);
    const unreserved = Math.min(room, write.length + snapshot.length);
    return read.length + Math.min(this.#roomFor('reserve'), reserve.length + unreserved);
  }
}
