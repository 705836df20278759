/**
 * Decides whether a log entry that a client is waiting for was lost in a cluster recovery. The commit index in the leader's
 * last message may be stale, because the message may have been queued. Only one requested after the wait began proves a
 * loss.
 */

import { SqlError } from '../engine/index.ts';
import { SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import type { FeedNode } from './interfaces.ts';

/** After waiting this many election timeouts, this node asks the leader for its commit index. */
const QUERY_AFTER_TIMEOUTS = 3;
const QUERY_INTERVAL_MS = 1000;

type CommitSource = Pick<
  FeedNode,
  'clock' | 'electionTimeoutMs' | 'appliedIndex' | 'leaderCommit' | 'fetchCommitIndex'
>;

export class AwaitedEntries {
  readonly #node: CommitSource;
  #leaderResponse: { readonly askedMs: number; readonly index: number | 'unsupported' } | undefined = undefined;
  #nextQueryMs = -Infinity;

  constructor(node: CommitSource) {
    this.#node = node;
  }

  /**
   * Returns true if the entry that a client has awaited since `sinceMs` is lost and this node has applied all committed
   * entries. Call it repeatedly. Throws SqlError if the entry is probably lost, but the leader's version cannot confirm
   * that.
   */
  isLost(index: number, sinceMs: number): boolean {
    const node = this.#node;
    const applied = node.appliedIndex();
    const isLate = node.clock.monotonicMs() - sinceMs > QUERY_AFTER_TIMEOUTS * node.electionTimeoutMs;
    if (!isLate || applied >= index || applied < (node.leaderCommit() ?? Infinity)) return false;
    const committed =
      this.#leaderResponse !== undefined && this.#leaderResponse.askedMs > sinceMs
        ? this.#leaderResponse.index
        : undefined;
    if (committed === 'unsupported') {
      throw new SqlError(
        SQLITE_ERROR,
        `this node has not received log entry ${index}, and the leader (C dqlite) cannot confirm that it exists: ` +
          'try again, or start without a position if the cluster was recovered',
      );
    }
    if (committed !== undefined && committed < index) return applied >= committed;
    this.#queryLeaderCommit();
    return false;
  }

  #queryLeaderCommit(): void {
    const askedMs = this.#node.clock.monotonicMs();
    if (askedMs < this.#nextQueryMs) return;
    this.#nextQueryMs = Infinity;
    void this.#node.fetchCommitIndex().then(index => {
      this.#nextQueryMs = askedMs + QUERY_INTERVAL_MS;
      if (index !== undefined) this.#leaderResponse = { askedMs, index };
    });
  }
}
