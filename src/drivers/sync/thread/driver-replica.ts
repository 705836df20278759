/** A replica in this process, which the application's thread can read directly. */

import type { MessagePort } from '../../../base/host/mailbox.ts';
import type { HeldVersion } from '../../../core/in-process/index.ts';

/** A version that is pinned for the application's transaction until `release` is called. */
export interface PinnedReplicaVersion extends HeldVersion {
  /** The last log index that the version includes. */
  readonly index: number;
  readonly release: () => void;
}

export interface DriverReplica {
  /** Whether the replica may be missing some of the application's writes. */
  readonly isBehind: boolean;
  readonly isCatchingUp: boolean;
  /** The member whose log the replica follows. Undefined until a mirror's initial transfer is complete. */
  readonly member: bigint | undefined;
  /**
   * Waits until the replica has applied `index`, or everything committed so far if `index` is undefined. Gives up at
   * `endMs` on the monotonic clock.
   */
  catchUp(endMs: number, index: number | undefined): Promise<void>;
  /** Resolves with true if the replica applies `index` within the timeout. Unlike `catchUp`, it does not change `isBehind`. */
  waitForIndex(index: number, timeoutMs: number): Promise<boolean>;
  /** Resolves with true if an earlier wait for a log index timed out and the replica still has not applied that index. */
  isStalled(): Promise<boolean>;
  /** Gives the application's thread read access to a database. `port` comes from `LocalSqlite.open`. */
  share(database: string, port: MessagePort): void;
  pinNewest(database: string): PinnedReplicaVersion | undefined;
  close(): Promise<void>;
}
