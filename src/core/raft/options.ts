/** Settings of the consensus core. */

import { MIB } from '../../base/lib/bytes.ts';
import type { Configuration } from './configuration.ts';
import type { RaftLog } from './raft-log.ts';
import type { LogIndex, ServerId, Term } from './types.ts';

/** The state on disk, from which a new core starts. */
export interface LoadedState {
  readonly term: Term;
  readonly votedFor: ServerId | undefined;
  /** Index and term of the last snapshot; 0 and 0 without one. */
  readonly snapshotIndex: LogIndex;
  readonly snapshotTerm: Term;
  /** The configuration in that snapshot and its log index; undefined and 0 without a snapshot. */
  readonly snapshotConfiguration?: Configuration | undefined;
  readonly snapshotConfigurationIndex?: LogIndex;
  /** The entries on disk. The first one is at snapshotIndex + 1 or earlier. */
  readonly log: RaftLog;
  /** The newest configuration known to be committed, and its index; undefined in a new directory. */
  readonly committedConfiguration: Configuration | undefined;
  readonly committedConfigurationIndex: LogIndex;
  /** A later configuration in the log, which may be uncommitted. */
  readonly uncommittedConfiguration: Configuration | undefined;
  readonly uncommittedConfigurationIndex: LogIndex;
}

export interface RaftOptions {
  readonly id: ServerId;
  readonly address: string;
  /** Seeds the random election timeouts. Use a random number: nodes with the same seed campaign at the same time. */
  readonly seed?: number;
  /** The interval between `tick` inputs, default 500. */
  readonly heartbeatMs?: number;
  /** A follower starts an election after one to two times this long without a message from its leader. Default 3000. */
  readonly electionTimeoutMs?: number;
  /** How long the leader waits for the acknowledgement of a sent snapshot before it tries again, default 30,000. */
  readonly installSnapshotTimeoutMs?: number;
  /** Maximum entry data in one AppendEntries, default 4 MiB. A single larger entry is sent alone. */
  readonly maxBatchBytes?: number;
  /** The most entry data (default 16 MiB) and messages (default 256) that may be unacknowledged by one peer. */
  readonly maxInflightBytes?: number;
  readonly maxInflightMessages?: number;
  /**
   * The most entry data kept in memory for replication, default 32 MiB. Entries that are not durable or not applied yet
   * always stay, even beyond the limit.
   */
  readonly maxCacheBytes?: number;
  /**
   * Whether leases may confirm reads (design rules, "Leases"), default false. Safe only if no machine is ever
   * suspended and the clocks of all voters run at the same speed to within a fifth.
   */
  readonly leases?: boolean;
  /**
   * Whether a leader may hold a lease that depends on an earlier run of this node, default true. If true, this node grants no
   * votes for one election timeout after it starts.
   */
  readonly mayOweLease?: boolean;
  /**
   * Whether the loaded state may be from an older copy of the disk, default true. If true, this node's elections skip terms until it
   * has had a leader (design rules, "Skipped terms").
   */
  readonly mayBeOldCopy?: boolean;
  /** The index of the configuration that this node was last bound to (see `witness.ts`). The default, 0, means none. */
  readonly witnessIndex?: LogIndex;
  /** Returns whether a command is a transaction part, which some members cannot apply (design rules, "Large transactions"). */
  readonly isPart?: (data: Uint8Array) => boolean;
  /** Returns whether a command is a fork, which some members cannot apply (design rules, "Forks"). */
  readonly isFork?: (data: Uint8Array) => boolean;
}

export type RaftSettings = Required<RaftOptions>;

/** The heartbeat interval, election timeout and snapshot timeout match C dqlite (raft and disk spec section 6.1). */
const DEFAULTS = {
  seed: 1,
  heartbeatMs: 500,
  electionTimeoutMs: 3000,
  installSnapshotTimeoutMs: 30_000,
  maxBatchBytes: 4 * MIB,
  maxInflightBytes: 16 * MIB,
  maxInflightMessages: 256,
  maxCacheBytes: 32 * MIB,
  leases: false,
  mayOweLease: true,
  mayBeOldCopy: true,
  witnessIndex: 0,
  isPart: () => false,
  isFork: () => false,
} as const;

export function resolveSettings(options: RaftOptions): RaftSettings {
  return { ...DEFAULTS, ...options };
}
