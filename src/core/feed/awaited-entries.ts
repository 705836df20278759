/**
 * Decides whether a log entry that a client is waiting for was lost in a cluster recovery. The leader's last message proves
 * nothing, because it may have been queued for a long time. Only a commit index requested after the wait began is proof.
 */

import { SqlError } from '../engine/index.ts';
import { SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import type { FeedNode } from './interfaces.ts';

/** After waiting this many election timeouts, this node asks the leader for its commit index. */
const ASK_AFTER_TIMEOUTS = 3;
const ASK_INTERVAL_MS = 1000;

type Source = Pick<FeedNode, 'clock' | 'electionTimeoutMs' | 'appliedIndex' | 'leaderCommit' | 'confirmCommit'>;

export class AwaitedEntries {
  readonly #node: Source;
  #leaderResponse: { readonly askedMs: number; readonly index: number | 'unsupported' } | undefined = undefined;
  #nextAskMs = -Infinity;

  constructor(node: Source) {
    this.#node = node;
  }

  /**
   * Returns whether the entry that a client has awaited since `sinceMs` is lost, and this node has applied all committed entries.
   * Must be called repeatedly. Throws SqlError if the entry is probably lost, but the leader is too old to confirm it.
   */
  isLost(index: number, sinceMs: number): boolean {
    const node = this.#node;
    const applied = node.appliedIndex();
    const isLate = node.clock.monotonicMs() - sinceMs > ASK_AFTER_TIMEOUTS * node.electionTimeoutMs;
    if (!isLate || applied >= index || applied < (node.leaderCommit() ?? Infinity)) return false;
    const committed =
      this.#leaderResponse !== undefined && this.#leaderResponse.askedMs > sinceMs
        ? this.#leaderResponse.index
        : undefined;
    if (committed === 'unsupported') {
      throw new SqlError(
        SQLITE_ERROR,
        `this node has not received log entry ${index}, and the leader (C dqlite or a version before 0.5.0) cannot confirm that it exists: ` +
          'try again, or start without a position if the cluster was recovered',
      );
    }
    if (committed !== undefined && committed < index) return applied >= committed;
    this.#askLeader();
    return false;
  }

  #askLeader(): void {
    const askedMs = this.#node.clock.monotonicMs();
    if (askedMs < this.#nextAskMs) return;
    this.#nextAskMs = Infinity;
    void this.#node.confirmCommit().then(index => {
      this.#nextAskMs = askedMs + ASK_INTERVAL_MS;
      if (index !== undefined) this.#leaderResponse = { askedMs, index };
    });
  }
}
