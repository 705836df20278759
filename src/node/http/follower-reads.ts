/**
 * Serves requests with `dqlite-reads: local` from this node's replica. The replica must have applied both the leader's
 * last announced commit index and the read token in `dqlite-seen`. Otherwise the read goes to the leader.
 */

import type { IncomingMessage } from 'node:http';
import type { Clock, Timer } from '../../base/host/types.ts';
import type { AppliedIndexWaiters } from '../../base/lib/applied-index.ts';
import type { Replica } from '../../core/replica/index.ts';
import { formatToken, isFromOtherCluster, parseToken } from '../../protocol/read-token.ts';
import { READ_TOKEN_HEADER } from './exchange.ts';
import { invalidRequest } from './failure.ts';

/** What local reads need from the node. */
export interface FollowerNode {
  readonly clock: Clock;
  readonly replica: Replica;
  readonly applied: AppliedIndexWaiters;
  /** The commit index in the leader's last message, or 0 before the first. Undefined on a leader, on a spare, or without a leader. */
  leaderCommit(): number | undefined;
}

const READS_HEADER = 'dqlite-reads';
/** How long a read waits for the replica before it goes to the leader. */
const MAX_WAIT_MS = 1000;
/** After this long without a local read, this node stops asking the leader to announce each commit immediately. */
const IDLE_MS = 10_000;

export class FollowerReads {
  readonly #node: FollowerNode;
  #removeReader: (() => void) | undefined = undefined;
  #idleTimer: Timer | undefined = undefined;

  constructor(node: FollowerNode) {
    this.#node = node;
  }

  /** A read token that covers every write committed so far. It has no term, because clients compare the number after its hyphen. */
  get token(): string {
    const { identity, raft } = this.#node.replica;
    return formatToken(identity.id, raft.commitIndex);
  }

  /** Resolves with true if the replica is recent enough to serve a read that starts now. */
  async canServe({ headers }: IncomingMessage): Promise<boolean> {
    this.#recordLocalRead();
    const { [READ_TOKEN_HEADER]: seen } = headers;
    const token = typeof seen === 'string' ? parseToken(seen) : undefined;
    const written = token === undefined || isFromOtherCluster(token, this.#node.replica.identity.id) ? 0 : token.index;
    const leaderCommit = this.#node.leaderCommit() ?? 0;
    if (leaderCommit === 0) return false;
    const isApplied = await new Promise<boolean>(done =>
      this.#node.applied.wait(Math.max(leaderCommit, written), MAX_WAIT_MS, done),
    );
    return isApplied && this.#node.leaderCommit() !== undefined;
  }

  #recordLocalRead(): void {
    this.#removeReader ??= this.#node.replica.addLocalReader();
    this.#idleTimer?.cancel();
    this.#idleTimer = this.#node.clock.setTimer(IDLE_MS, () => this.close());
  }

  close(): void {
    this.#idleTimer?.cancel();
    this.#removeReader?.();
    this.#removeReader = undefined;
  }
}

/** Returns whether the client asks for a local read. Throws HttpFailure. */
export function wantsLocalRead({ headers }: IncomingMessage): boolean {
  const { [READS_HEADER]: reads = 'leader' } = headers;
  if (reads === 'local' || reads === 'leader') return reads === 'local';
  throw invalidRequest(`${READS_HEADER} must be local or leader, not ${JSON.stringify(reads)}`);
}
