/**
 * Serves requests with `dqlite-reads: local` from this node's replica. The replica must have applied both the leader's
 * last announced commit index and the read token in `dqlite-seen`. Otherwise the read goes to the leader.
 */

import type { IncomingMessage } from 'node:http';
import type { Clock, Timer } from '../../base/host/types.ts';
import type { AppliedIndexWaiters } from '../../base/lib/applied-index.ts';
import { formatToken, isFromOtherCluster, parseToken } from '../../protocol/read-token.ts';
import { READ_TOKEN_HEADER } from './exchange.ts';
import { invalidRequest } from './failure.ts';

export interface ReplicaState {
  readonly clusterId: string | undefined;
  readonly commitIndex: number;
  readonly applied: AppliedIndexWaiters;
  /** The commit index in the leader's last message, or 0 before the first. Undefined on a leader, on a spare, or without a leader. */
  readonly leaderCommit: number | undefined;
  /** Asks the leader to announce each commit immediately, until the returned function is called. */
  addLocalReader(): () => void;
}

const READS_HEADER = 'dqlite-reads';
/** How long a read waits for the replica before it goes to the leader. */
const MAX_WAIT_MS = 1000;
/** After this long without a local read, this node stops asking the leader to announce each commit immediately. */
const IDLE_MS = 10_000;

export class FollowerReads {
  readonly #state: ReplicaState;
  readonly #clock: Clock;
  #removeReader: (() => void) | undefined = undefined;
  #timer: Timer | undefined = undefined;

  constructor(state: ReplicaState, clock: Clock) {
    this.#state = state;
    this.#clock = clock;
  }

  /** A read token that covers every write committed so far. */
  get token(): string {
    return formatToken(this.#state.clusterId, this.#state.commitIndex);
  }

  /** Resolves with true if the replica is recent enough to serve a read that starts now. */
  async canServe({ headers }: IncomingMessage): Promise<boolean> {
    this.#recordLocalRead();
    const { [READ_TOKEN_HEADER]: seen } = headers;
    const token = typeof seen === 'string' ? parseToken(seen) : undefined;
    const written = token === undefined || isFromOtherCluster(token, this.#state.clusterId) ? 0 : token.index;
    const { leaderCommit = 0, applied } = this.#state;
    if (leaderCommit === 0) return false;
    const isApplied = await new Promise<boolean>(done =>
      applied.wait(Math.max(leaderCommit, written), MAX_WAIT_MS, done),
    );
    return isApplied && this.#state.leaderCommit !== undefined;
  }

  #recordLocalRead(): void {
    this.#removeReader ??= this.#state.addLocalReader();
    this.#timer?.cancel();
    this.#timer = this.#clock.setTimer(IDLE_MS, () => this.close());
  }

  close(): void {
    this.#timer?.cancel();
    this.#removeReader?.();
    this.#removeReader = undefined;
  }
}

/** Returns whether the client asks for a local read. Throws Failure. */
export function wantsLocalRead({ headers }: IncomingMessage): boolean {
  const { [READS_HEADER]: reads = 'leader' } = headers;
  if (reads === 'local' || reads === 'leader') return reads === 'local';
  throw invalidRequest(`${READS_HEADER} must be local or leader, not ${JSON.stringify(reads)}`);
}
