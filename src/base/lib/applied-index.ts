/** Lets callers wait until a replica has applied a log entry. */

interface Timers {
  setTimer(delayMs: number, callback: () => void): { cancel(): void };
}

interface Waiter {
  readonly index: number;
  readonly wake: () => void;
}

export class AppliedIndexWaiters {
  readonly #clock: Timers;
  readonly #currentIndex: () => number;
  readonly #waiters = new Set<Waiter>();

  /** `currentIndex` returns the last applied index. */
  constructor(clock: Timers, currentIndex: () => number) {
    this.#clock = clock;
    this.#currentIndex = currentIndex;
  }

  /** The highest index that a caller is waiting for, or 0 if no caller is waiting. */
  get highestAwaited(): number {
    let highest = 0;
    for (const { index } of this.#waiters) highest = Math.max(highest, index);
    return highest;
  }

  /** Calls `done` exactly once, possibly synchronously. Its argument is true if the entry was applied before the timeout. */
  wait(index: number, timeoutMs: number, done: (isApplied: boolean) => void): void {
    if (this.#currentIndex() >= index || timeoutMs <= 0) return done(this.#currentIndex() >= index);
    const waiter: Waiter = {
      index,
      wake: () => {
        timer.cancel();
        this.#waiters.delete(waiter);
        done(this.#currentIndex() >= index);
      },
    };
    const timer = this.#clock.setTimer(timeoutMs, waiter.wake);
    this.#waiters.add(waiter);
  }

  /** Must be called whenever the applied index advances. */
  notifyAdvanced(): void {
    for (const { index, wake } of this.#waiters) if (index <= this.#currentIndex()) wake();
  }

  /** Ends all waits, because no more entries will be applied. */
  close(): void {
    for (const { wake } of this.#waiters) wake();
  }
}
