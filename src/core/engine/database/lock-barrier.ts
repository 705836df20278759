/**
 * Keeps reads from missing the version on which a transaction holds the write lock (design rules, "Lock barrier"). The
 * barrier is up from the holder's first response until that version is committed or undone.
 */

import { Queue } from '../../../base/lib/queue.ts';
import type { PageStore, Pin } from '../../pages/index.ts';

export class LockBarrier {
  readonly #store: PageStore;
  /** The barriers of all databases that are up. */
  readonly #raised: Set<LockBarrier>;
  /** Called with a version that a read waits for. */
  readonly #awaited: (version: number) => void;
  #pin: Pin | undefined = undefined;
  /** In the order of their versions. */
  readonly #waiting = new Queue<{ readonly version: number; readonly proceed: () => void }>();

  constructor(store: PageStore, raised: Set<LockBarrier>, awaited: (version: number) => void) {
    this.#store = store;
    this.#raised = raised;
    this.#awaited = awaited;
  }

  get isUp(): boolean {
    return this.version > this.#store.committed;
  }

  /** The version that a read must not miss. It can be read until it is undone. */
  get version(): number {
    return this.#pin?.version ?? this.#store.committed;
  }

  /** Must be called before a response shows a transaction that it holds the lock. */
  raise(): void {
    const store = this.#store;
    if (store.newest === this.version) return;
    if (this.#pin === undefined) this.#raised.add(this);
    else store.unpin(this.#pin);
    this.#pin = store.pin(store.newest);
  }

  /** Calls back, possibly synchronously, when the current `version` is committed or undone. */
  whenPassed(proceed: () => void): void {
    if (!this.isUp) return proceed();
    this.#waiting.push({ version: this.version, proceed });
    this.#awaited(this.version);
  }

  /** Must be called after a commit. */
  committed(): void {
    if (!this.isUp) this.lower();
    const waiting = this.#waiting;
    while (waiting.length > 0 && waiting.peek()!.version <= this.#store.committed) waiting.shift()!.proceed();
  }

  /** Must be called before an undo, because a pinned version cannot be undone. */
  lower(): void {
    if (this.#pin === undefined) return;
    this.#store.unpin(this.#pin);
    this.#pin = undefined;
    this.#raised.delete(this);
  }

  /** Must be called after an undo. */
  undone(): void {
    for (const { proceed } of this.#waiting.drain()) proceed();
  }
}

/** Calls back, possibly synchronously, when all of these barriers are passed. */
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
