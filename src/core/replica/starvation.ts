/**
 * Detects that this process gets too little CPU time to lead. A leader that runs for only a few milliseconds per election timeout
 * still sends heartbeats, so no follower replaces it, but it serves almost no clients.
 */

/** The minimum measurement window. A busy machine may pause for longer than a short election timeout. */
const MIN_WINDOW_MS = 10_000;
const WINDOW_ELECTION_TIMEOUTS = 4;

export class StarvationDetector {
  readonly #electionTimeoutMs: number;
  readonly #windowMs: number;
  #windowStartMs: number;
  #lostMs = 0;

  constructor(electionTimeoutMs: number, nowMs: number) {
    this.#electionTimeoutMs = electionTimeoutMs;
    this.#windowMs = Math.max(MIN_WINDOW_MS, WINDOW_ELECTION_TIMEOUTS * electionTimeoutMs);
    this.#windowStartMs = nowMs;
  }

  /**
   * Records the delay of a tick. Returns true at the end of a window if late ticks took more than half of it. Each pause counts
   * as at most one election timeout, so a single long pause is not starvation.
   */
  recordTick(nowMs: number, lateMs: number): boolean {
    if (lateMs > this.#electionTimeoutMs / 2) this.#lostMs += Math.min(lateMs, this.#electionTimeoutMs);
    if (nowMs - this.#windowStartMs < this.#windowMs) return false;
    const isStarved = this.#lostMs > (nowMs - this.#windowStartMs) / 2;
    this.#windowStartMs = nowMs;
    this.#lostMs = 0;
    return isStarved;
  }
}
