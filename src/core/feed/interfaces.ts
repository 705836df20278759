/** The interfaces between the change feed, its node, and the connection of a listener. */

import type { Engine, SqlError } from '../engine/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { formatPosition, type FeedOptions, type PartPosition } from '../../protocol/feed-position.ts';
import type { FeedEvent } from './events.ts';
import type { ReadArchive } from './replay.ts';

export interface FeedNode {
  readonly engine: Engine;
  readonly clock: Clock;
  readonly electionTimeoutMs: number;
  clusterId(): string | undefined;
  appliedIndex(): number;
  /** Returns the term of an entry; undefined if the entry is not in this node's log. */
  termAt(index: number): number | undefined;
  /** Returns the term of the oldest entry that `termAt` knows. */
  oldestTerm(): number | undefined;
  /** Reads past changes from the archive; undefined if there is no archive. */
  readonly readArchive: ReadArchive | undefined;
  /** Calls `listener` whenever entries were applied, until the returned function is called. */
  whenApplied(listener: () => void): () => void;
  /** The highest commit index that the leader has reported, or undefined if this node has no leader or waits for a snapshot. */
  leaderCommit(): number | undefined;
  /**
   * Asks the leader for its commit index, which a quorum confirms. Resolves with `unsupported` if the leader runs C
   * dqlite, and with undefined if it does not respond.
   */
  fetchCommitIndex(): Promise<number | 'unsupported' | undefined>;
  /** Whether this node receives the log: it is a voter or a standby. */
  receivesLog(): boolean;
  /** Asks the leader to announce each commit immediately, until the returned function is called. */
  addLocalReader(): () => void;
  /** Asks the other members to retain these databases' versions. Resolves when they respond or after a short wait. Never rejects. */
  askToRetain(keys: readonly string[]): Promise<void>;
  close(): void;
}

export const positionAt = (node: FeedNode, index: number, inside?: PartPosition): string =>
  formatPosition(node.clusterId(), index, inside, node.termAt(inside?.to ?? index));

export interface FeedRequest extends FeedOptions {
  /** The database name as a byte string. */
  readonly key: string;
  readonly user: string;
  /** The feed does not start until this node has applied this entry. */
  readonly notBefore?: number | undefined;
}

/** The connection of a listener. No method is called before `subscribe` has returned. */
export interface FeedSink {
  /** Whether earlier events are still unread. The owner calls `FeedSubscription.drained` once the listener has read them. */
  readonly isFull: boolean;
  /**
   * Sends an event. Listeners of the same tables receive the same object, so its encoding can be cached (`memoize`). A
   * `LargeValue` in it can be read only until `isFull` is false or the subscription has ended.
   */
  send(event: FeedEvent): void;
  /** Called every second. `position` is set if the listener has received everything up to it. */
  heartbeat(position: string | undefined): void;
  /** Called when the subscription ends. After SQLITE_IOERR_NOT_LEADER, the listener should use another node. */
  end(error: SqlError): void;
}
