/**
 * Detects that this process gets too little CPU time to lead. A leader that runs for only a few milliseconds per election timeout
 * still sends heartbeats, so no follower replaces it, but it serves almost no clients.
 */

/** The minimum measurement window. A busy machine may pause for longer than a short election timeout. */
const MIN_WINDOW_MS = 10_000;
const WINDOW_PER_ELECTION_TIMEOUT = 4;

export class StarvationDetector {
  readonly #electionTimeoutMs: number;
  readonly #windowMs: number;
  #startMs: number;
  #lostMs = 0;

  constructor(electionTimeoutMs: number, nowMs: number) {
    this.#electionTimeoutMs = electionTimeoutMs;
    this.#windowMs = Math.max(MIN_WINDOW_MS, WINDOW_PER_ELECTION_TIMEOUT * electionTimeoutMs);
    this.#startMs = nowMs;
  }

  /**
   * Records the delay of a tick. Returns true at the end of a window if late ticks took more than half of it. Each pause counts
   * as at most one election timeout, so a single long pause is not starvation.
   */
  recordTick(nowMs: number, lateMs: number): boolean {
    if (lateMs > this.#electionTimeoutMs / 2) this.#lostMs += Math.min(lateMs, this.#electionTimeoutMs);
    if (nowMs - this.#startMs < this.#windowMs) return false;
    const isStarved = this.#lostMs > (nowMs - this.#startMs) / 2;
    this.#startMs = nowMs;
    this.#lostMs = 0;
    return isStarved;
  }
}
