/** Logs warnings about rejected peer messages, at most one per peer per minute, because peers resend at every heartbeat. */

import type { Clock, Logger } from '../../base/host/types.ts';

const INTERVAL_MS = 60_000;
/** The maximum number of peers tracked. It bounds memory, because a peer can claim any identity. */
const MAX_PEERS = 1000;

export class PeerWarnings {
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** When the last warning was logged, by peer. */
  readonly #lastWarnedAtMs = new Map<string, number>();

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock;
    this.#logger = logger;
  }

  warn(peer: string, reason: string, message = 'a peer broke the protocol'): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - (this.#lastWarnedAtMs.get(peer) ?? -Infinity) < INTERVAL_MS) return;
    if (this.#lastWarnedAtMs.size >= MAX_PEERS) this.#lastWarnedAtMs.clear();
    this.#lastWarnedAtMs.set(peer, nowMs);
    this.#logger.warn({ peer, reason }, message);
  }
}
