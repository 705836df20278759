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
  #pauses: { readonly endMs: number; readonly lostMs: number }[] = [];
  #nextHandoverMs = -Infinity;

  constructor(electionTimeoutMs: number) {
    this.#electionTimeoutMs = electionTimeoutMs;
    this.#windowMs = Math.max(MIN_WINDOW_MS, WINDOW_ELECTION_TIMEOUTS * electionTimeoutMs);
  }

  /**
   * Records the delay of a tick. Returns true if it is late, and late ticks took more than half of the window that ends now. Each
   * pause counts as at most one election timeout, so a single long pause is not starvation.
   */
  recordTick(nowMs: number, lateMs: number): boolean {
    if (lateMs <= this.#electionTimeoutMs / 2) return false;
    this.#pauses.push({ endMs: nowMs, lostMs: Math.min(lateMs, this.#electionTimeoutMs) });
    this.#pauses = this.#pauses.filter(({ endMs, lostMs }) => endMs - lostMs >= nowMs - this.#windowMs);
    return this.#pauses.reduce((sum, { lostMs }) => sum + lostMs, 0) > this.#windowMs / 2;
  }

  /** Returns true at most once per window, because a handover aborts open transactions. */
  tryBeginHandover(nowMs: number): boolean {
    if (nowMs < this.#nextHandoverMs) return false;
    this.#nextHandoverMs = nowMs + this.#windowMs;
    return true;
  }
}
