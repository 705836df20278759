/** A replica in this process, which the application's thread can read directly. */

import type { MessagePort } from '../../../base/host/mailbox.ts';
import type { HeldVersion } from '../../../core/in-process/index.ts';
import type { FollowedLog, Freshness } from './freshness.ts';

/** A version that is pinned for the application's transaction until `release` is called. */
export interface PinnedReplicaVersion extends HeldVersion {
  /** The last log index that the version includes. */
  readonly index: number;
  readonly release: () => void;
}

export interface DriverReplica extends FollowedLog {
  readonly freshness: Freshness;
  /** The member whose log the replica follows. Undefined until a mirror's initial transfer is complete. */
  readonly member: bigint | undefined;
  /** Gives the application's thread read access to a database. `port` comes from `LocalSqlite.open`. */
  share(database: string, port: MessagePort): void;
  pinNewest(database: string): PinnedReplicaVersion | undefined;
  close(): Promise<void>;
}
