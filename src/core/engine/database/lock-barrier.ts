/**
 * Makes reads wait for the uncommitted version that the write lock's holder has seen (design rules, "Lock barrier"). The barrier
 * is up from the holder's first response until that version is committed or undone.
 */

import { Queue } from '../../../base/lib/queue.ts';
import type { PageStore, Pin } from '../../pages/index.ts';

export class LockBarrier {
  readonly #store: PageStore;
  /** All raised barriers of the engine, shared between its databases. */
  readonly #raisedBarriers: Set<LockBarrier>;
  /** Called with a version that a read waits for. */
  readonly #onAwaited: (version: number) => void;
  #pin: Pin | undefined = undefined;
  /** The reads that wait at the barrier, in version order. */
  readonly #waitingReads = new Queue<{ readonly version: number; readonly proceed: () => void }>();

  constructor(store: PageStore, raised: Set<LockBarrier>, onAwaited: (version: number) => void) {
    this.#store = store;
    this.#raisedBarriers = raised;
    this.#onAwaited = onAwaited;
  }

  get isRaised(): boolean {
    return this.version > this.#store.committed;
  }

  /** The oldest version that a new read may see. It stays readable unless it is undone. */
  get version(): number {
    return this.#pin?.version ?? this.#store.committed;
  }

  /** Pins the newest version. Must be called before a response tells a client that it holds the write lock. */
  raise(): void {
    const store = this.#store;
    if (store.newest === this.version) return;
    if (this.#pin === undefined) this.#raisedBarriers.add(this);
    else store.unpin(this.#pin);
    this.#pin = store.pin(store.newest);
  }

  /** Calls back, possibly synchronously, when the current `version` is committed or undone. */
  whenPassed(proceed: () => void): void {
    if (!this.isRaised) return proceed();
    this.#waitingReads.push({ version: this.version, proceed });
    this.#onAwaited(this.version);
  }

  /** Resumes the reads whose version is committed. Must be called after each commit. */
  afterCommit(): void {
    if (!this.isRaised) this.lower();
    const waiting = this.#waitingReads;
    while (waiting.length > 0 && waiting.peek()!.version <= this.#store.committed) waiting.shift()!.proceed();
  }

  /** Unpins the version. Must be called before an undo, because a pinned version cannot be undone. */
  lower(): void {
    if (this.#pin === undefined) return;
    this.#store.unpin(this.#pin);
    this.#pin = undefined;
    this.#raisedBarriers.delete(this);
  }

  /** Resumes all waiting reads. Must be called after an undo. */
  afterUndo(): void {
    for (const { proceed } of this.#waitingReads.drain()) proceed();
  }
}

/** Calls back, possibly synchronously, when the current version of each barrier is committed or undone. */
export function whenAllPassed(barriers: Iterable<LockBarrier>, proceed: () => void): void {
  let pending = 1;
  const passed = (): void => {
    if (--pending === 0) proceed();
  };
  for (const barrier of barriers) {
    pending++;
    barrier.whenPassed(passed);
  }
  passed();
}
