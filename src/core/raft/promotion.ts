/**
 * Lets a server catch up before it becomes a voter (Raft dissertation, section 4.2.1; raft and disk spec section 6.11).
 * In each round the server receives the entries that the log had when the round began. The server has caught up once a
 * round takes less than an election timeout, or once it has the whole log.
 */

import type { LogIndex, RequestId, ServerId } from './types.ts';

/** The maximum number and duration of catch-up rounds. Both match C dqlite. */
const MAX_ROUNDS = 100;
const MAX_ROUND_MS = 50_000;
/**
 * A server counts as down once it has been silent for this long and for at least two election timeouts. The limit is needed
 * because a pending promotion blocks all other membership changes.
 */
const MAX_SILENCE_MS = 10_000;

export class Promotion {
  readonly server: ServerId;
  readonly request: RequestId;
  readonly #electionTimeoutMs: number;
  #round = 1;
  #targetIndex: LogIndex;
  #roundStartMs: number;

  constructor(server: ServerId, request: RequestId, targetIndex: LogIndex, nowMs: number, electionTimeoutMs: number) {
    this.server = server;
    this.request = request;
    this.#targetIndex = targetIndex;
    this.#roundStartMs = nowMs;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /** Records the server's new match index, which may end the round. Returns whether the server has caught up. */
  recordProgress(match: LogIndex, lastIndex: LogIndex, nowMs: number): boolean {
    if (match < this.#targetIndex) return false;
    if (match === lastIndex || nowMs - this.#roundStartMs < this.#electionTimeoutMs) return true;
    this.#round++;
    this.#targetIndex = lastIndex;
    this.#roundStartMs = nowMs;
    return false;
  }

  /** Returns whether the server is down or too slow. `heardMs`: when it last replied, or when this leader began to replicate to it. */
  hasFailed(nowMs: number, heardMs: number): boolean {
    if (nowMs - heardMs > Math.max(MAX_SILENCE_MS, 2 * this.#electionTimeoutMs)) return true;
    const elapsedMs = nowMs - this.#roundStartMs;
    return elapsedMs > MAX_ROUND_MS || (this.#round >= MAX_ROUNDS && elapsedMs > this.#electionTimeoutMs);
  }
}
