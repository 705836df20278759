/**
 * Detects that this process gets too little CPU time to lead. A leader that runs for only a few milliseconds per election timeout
 * still sends heartbeats, so no follower replaces it, but it serves almost no clients.
 */

/** The minimum measurement window. A busy machine may pause for longer than a short election timeout. */
const MIN_WINDOW_MS = 10_000;
const WINDOW_ELECTION_TIMEOUTS = 4;
/** A leader's shorter pauses count too, but over a longer window, because a burst of work in the application can cause them. */
const MIN_SHORT_PAUSE_MS = 500;
const SHORT_PAUSE_WINDOWS = 3;

interface Pause {
  readonly endMs: number;
  readonly lostMs: number;
}

export class StarvationDetector {
  readonly #electionTimeoutMs: number;
  readonly #windowMs: number;
  #pauses: Pause[] = [];

  constructor(electionTimeoutMs: number) {
    this.#electionTimeoutMs = electionTimeoutMs;
    this.#windowMs = Math.max(MIN_WINDOW_MS, WINDOW_ELECTION_TIMEOUTS * electionTimeoutMs);
  }

  /**
   * Records the delay of a tick. Returns true if it is late, and late ticks took more than half of a window that ends now. Each
   * pause counts as at most one election timeout, so a single long pause is not starvation.
   */
  recordTick(nowMs: number, lateMs: number, isLeader: boolean): boolean {
    const longPauseMs = this.#electionTimeoutMs / 2;
    const shortPauseMs = Math.max(MIN_SHORT_PAUSE_MS, longPauseMs / SHORT_PAUSE_WINDOWS);
    if (lateMs <= (isLeader ? Math.min(longPauseMs, shortPauseMs) : longPauseMs)) return false;
    const longWindowMs = SHORT_PAUSE_WINDOWS * this.#windowMs;
    this.#pauses.push({ endMs: nowMs, lostMs: Math.min(lateMs, this.#electionTimeoutMs) });
    this.#pauses = since(this.#pauses, nowMs - longWindowMs);
    const long = since(this.#pauses, nowMs - this.#windowMs).filter(({ lostMs }) => lostMs > longPauseMs);
    return totalMs(long) > this.#windowMs / 2 || totalMs(this.#pauses) > longWindowMs / 2;
  }
}

function since(pauses: readonly Pause[], startMs: number): Pause[] {
  return pauses.filter(({ endMs, lostMs }) => endMs - lostMs >= startMs);
}

function totalMs(pauses: readonly Pause[]): number {
  return pauses.reduce((sum, { lostMs }) => sum + lostMs, 0);
}
