/** Measures how long the event loop is blocked during a wait, so that the wait's error does not blame the servers. */

import type { Clock } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { longerTimeoutAdvice } from '../../base/lib/setting-names.ts';

const TICK_MS = 250;
/** Shorter delays of a timer are ordinary load. */
const MIN_BLOCKED_MS = 1000;

export interface EventLoopWatch {
  /** Returns `error`, or a copy that names the event loop if it was blocked for most of the wait. */
  explain(error: DqliteError): DqliteError;
  end(): void;
}

/** All waits share one timer, which runs only while there are any. */
export class EventLoopMonitor {
  readonly #clock: Clock;
  #watchCount = 0;
  /** When the timer is due, or Infinity if it is not running. */
  #dueMs = Infinity;
  #earlierBlockedMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  watch(): EventLoopWatch {
    this.#watchCount++;
    if (this.#dueMs === Infinity) this.#scheduleTick();
    const startMs = this.#clock.monotonicMs();
    const blockedAtStartMs = this.#blockedMs;
    return {
      explain: error => {
        const blockedMs = this.#blockedMs - blockedAtStartMs;
        const isCause = blockedMs >= MIN_BLOCKED_MS && blockedMs > (this.#clock.monotonicMs() - startMs) / 2;
        return isCause ? blockedError(error, blockedMs) : error;
      },
      end: () => void this.#watchCount--,
    };
  }

  get #blockedMs(): number {
    const lateMs = this.#clock.monotonicMs() - this.#dueMs;
    return this.#earlierBlockedMs + (lateMs >= MIN_BLOCKED_MS ? lateMs : 0);
  }

  #scheduleTick(): void {
    this.#dueMs = this.#clock.monotonicMs() + TICK_MS;
    this.#clock.setTimer(TICK_MS, () => {
      this.#earlierBlockedMs = this.#blockedMs;
      this.#dueMs = Infinity;
      if (this.#watchCount > 0) this.#scheduleTick();
    });
  }
}

function blockedError(error: DqliteError, blockedMs: number): DqliteError {
  const { code, committed, sqliteCode } = error;
  const cause = `the event loop of this process was blocked for ${Math.round(blockedMs)} ms, so the servers may be healthy`;
  return new DqliteError(code, `${cause} (${error.message})`, {
    hint: `move long synchronous work to a worker thread, or ${longerTimeoutAdvice('acquireTimeoutMs')}`,
    cause: error.cause,
    committed,
    sqliteCode,
  });
}
