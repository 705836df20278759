/**
 * A node's state and its view of the cluster, as shown by `dqlite-node status`, `Node.status` and `Node.metrics`. Nodes
 * send it to each other and to clients as JSON.
 */

import type { ApplicationStatus } from './lease/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import type { Finding } from '../base/lib/finding.ts';

/** Voters vote and can lead. Standbys receive the log but do not vote. Spares do not receive it. */
export type ServerRole = 'voter' | 'standby' | 'spare';

export interface Server {
  readonly id: bigint;
  readonly address: string;
  readonly role: ServerRole;
}

/** Settings for automatic role management. Only the leader's settings apply, so use the same on all nodes. */
export interface RoleOptions {
  /**
   * The number of voters: 1, 3, 5 and so on. Default 3. If this is not set, a cluster that already has more than three
   * keeps them. Two voters without a witness keep their votes until one of them stops gracefully.
   */
  readonly voters?: number | undefined;
  /**
   * The number of standbys, which store all data but do not vote. Default 3. If this is not set, a cluster that already
   * has more keeps them.
   */
  readonly standbys?: number | undefined;
  /** A voter or standby that is unreachable for this long is replaced, if another member is available. Default 60 s. */
  readonly replaceAfterMs?: number | undefined;
  /**
   * A non-voting member that is unreachable for this long is removed from the cluster. Off by default. The timer
   * restarts with each new leader.
   */
  readonly removeAfterMs?: number | undefined;
}

/** The default of `RoleOptions.replaceAfterMs`. */
export const REPLACE_AFTER_MS = 60_000;

/** The result of verifying the archive against a server's databases. */
export interface ArchiveVerification {
  /** The log index at which the states were compared. */
  readonly entry: number;
  /** The time of the verification, in ISO 8601 format. */
  readonly at: string;
  /** The mismatch or read error. Undefined if the archive matches the databases. */
  readonly defect?: string | undefined;
  /** The newest ranges of entries within the retention period that cannot be restored, if there are any. `until` is an ISO 8601 time. */
  readonly gaps?: readonly { readonly first: number; readonly last: number; readonly until: string }[] | undefined;
}

/** @internal */
export function gapsText(gaps: NonNullable<ArchiveVerification['gaps']>): string {
  const ranges = gaps.map(({ first, last, until }) => `entries ${first} to ${last} (before ${until})`);
  return `the archive has a gap, so ${ranges.join(' and ')} cannot be restored. Later entries are not affected, and nothing can repair the gap: "dqlite-node restore --list" shows the restore points`;
}

/** The latest run of `dqlite-node recover` in the history of a node's data. */
export interface Recovery {
  /** The time of the run in milliseconds, raised if necessary to exceed the previous version. */
  readonly version: number;
  /** The index of the configuration that it wrote. */
  readonly index: number;
  /** The ids of the members that this run and earlier ones removed. */
  readonly excluded: readonly string[];
}

/** The state of a node that does not have its role or its data yet. */
export interface JoinState {
  /** A number that changes whenever data arrives. */
  readonly progress: number;
  /** Why the last attempt to join has failed. */
  readonly obstacle?: string | undefined;
}

export interface NodeReport {
  /** The version of dqlite-node. */
  readonly version: string;
  readonly id: bigint;
  readonly address: string;
  readonly cluster?: string | undefined;
  /** The cluster from whose archive this node's directory was restored. 1.0.0-rc.5 reports it only in `archive`. */
  readonly origin?: string | undefined;
  readonly recovery?: Recovery | undefined;
  /** Why the node has not joined a cluster yet, or undefined if it has. */
  readonly waits?: string | undefined;
  /** Undefined once the node has its role and its data. @internal */
  readonly joining?: JoinState | undefined;
  readonly state: 'follower' | 'candidate' | 'leader';
  /** The term of the last entry in the node's log. 1.0.0-rc.5 omits it. */
  readonly lastTerm?: number | undefined;
  /** The current leader, and how long the node has known about it. */
  readonly leader?: { readonly id: bigint; readonly address: string; readonly forMs: number } | undefined;
  /** The members in the newest configuration of the node's log. */
  readonly members: readonly MemberReport[];
  /** The addresses from the `join` option. */
  readonly servers?: readonly string[] | undefined;
  /** The node's role management settings, or undefined if it does not manage roles. */
  readonly roles?: RoleOptions | undefined;
  readonly encryption: EncryptionReport;
  /** Whether permissions are enforced for all clients, and whether limited clients, quotas or frozen databases exist. */
  readonly rights?:
    | {
        readonly isOn: boolean;
        readonly hasLimitedClients?: boolean;
        readonly hasQuotas?: boolean;
        readonly hasFrozen?: boolean;
      }
    | undefined;
  /** Undefined if the node has no archive. */
  readonly archive?: ArchiveReport | undefined;
  /** Undefined if the node knows of no witness. */
  readonly witness?: WitnessReport | undefined;
  /** What is wrong with the node's page file, and what to do. Undefined if no damage is known. */
  readonly pageDamage?: string | undefined;
  /** The applications that `dqlite-node run` supervises. Only the leader reports them, and only if there are any. */
  readonly applications?: readonly ApplicationStatus[] | undefined;
  /** The name of the supervised application, if `dqlite-node run` started this node. */
  readonly supervises?: string | undefined;
  /** True if `dqlite-node serve` runs this node. */
  readonly isStandalone?: boolean | undefined;
  /** True once the node has begun a graceful stop. */
  readonly isStopping?: boolean | undefined;
  /** The time since the node started. */
  readonly uptimeMs?: number | undefined;
  /** The limits on stored data that the node enforces while it leads, by option name. Unlimited ones are omitted. */
  readonly limits?: Readonly<Record<string, number>> | undefined;
  /** The timing settings that all members must share. */
  readonly timing?: { readonly electionTimeoutMs: number; readonly leases: boolean } | undefined;
  /** The warnings and problems that the node has detected. */
  readonly findings?: readonly Finding[] | undefined;
  readonly erasure?: ErasureReport | undefined;
  readonly metrics: NodeMetrics;
}

/** How far a node has removed erased databases from its files. */
export interface ErasureReport {
  /** The erasures up to this log index are complete. */
  readonly entry: number;
  /** Why a later erasure is not complete. */
  readonly waitsFor?: string | undefined;
  /** The damaged or unexpected files that the last erasure has left in the data directory. */
  readonly setAside: readonly string[];
}

export interface ArchiveReport {
  /** The directory or bucket. */
  readonly place: string;
  /** The id under which the cluster is archived. It is provisional until the cluster has an id of its own. */
  readonly cluster?: string | undefined;
  /** Where the data came from, if this node has restored it. */
  readonly restoredFrom?:
    | { readonly cluster: string; readonly entry: number; readonly timeline?: number | undefined }
    | undefined;
  /** This node's retention period. The longest among the members applies. */
  readonly days?: number | undefined;
  /** Whether this node writes the archive in place of the leader. */
  readonly isDeputy?: boolean | undefined;
  /** The index of the last entry known to be archived. Undefined until the node has read the archive. */
  readonly entry?: number | undefined;
  /** The age of the oldest entry that is committed but not yet archived. */
  readonly lagMs: number;
  /** Why the last attempt to write failed. */
  readonly problem?: string | undefined;
  /** Why base snapshots, merging or retention have been failing for at least 15 minutes. */
  readonly upkeepProblem?: string | undefined;
  /** The latest range of entries missing from the archive, because the log dropped them before they were archived. */
  readonly gap?: { readonly first: number; readonly last: number } | undefined;
  /** The node's last verification of the archive against its databases. Undefined if it has run none since it started. */
  readonly proof?: ArchiveVerification | undefined;
}

/** The part of the replica's `WitnessState` that other nodes read. */
export interface WitnessReport {
  readonly location: string;
  readonly protection: 'protected' | 'no-failover' | 'one-copy' | 'majority' | 'waiting';
  readonly problem?: string | undefined;
  /** How many times since its start the node has used the witness to continue without the other voter. */
  readonly takeovers: number;
}

export interface MemberReport extends Server {
  /** The member's replication state. Only the leader reports it, and never for spares, which do not receive the log. */
  readonly following?: Following | undefined;
}

export interface Following {
  /**
   * `gone`: the leader has not heard from the member for an election timeout (at least 3 s). `behind`: the member is
   * missing entries older than that.
   */
  readonly state: 'upToDate' | 'behind' | 'gone';
  /** The time since the leader last heard from the member. */
  readonly silentMs: number;
  /** Undefined if the member has not answered since this leader was elected. */
  readonly lag?: Lag | undefined;
}

/** A member's replication lag. */
export interface Lag {
  readonly entries: number;
  readonly bytes: number;
  /** The age of the oldest missing entry, accurate to one heartbeat. */
  readonly ms: number;
}

export interface EncryptionReport {
  readonly isOn: boolean;
  /** When the node's certificate expires; undefined if it does not. */
  readonly expires?: string | undefined;
  /** Whether every trusted certificate is accepted as a member, because `memberCa` is not set. */
  readonly isOpenToMembers?: boolean | undefined;
  /** The time until which the node also accepts unencrypted connections. */
  readonly plainTextUntil?: string | undefined;
}

export interface StorageMetrics {
  /** The approximate number of page file reads served from the cache since the node started. */
  readonly cacheHits: number;
  /** Reads from the page file that went to the file system. */
  readonly cacheMisses: number;
  /** The size of the page file, including free slots. */
  readonly pageFileBytes: number;
  /** The size of the files in the data directory. Measured every 10 s, like `diskFreeBytes`. */
  readonly diskBytes: number;
  /** The free space on the file system of the data directory. */
  readonly diskFreeBytes: number;
}

export interface NodeMetrics extends StorageMetrics {
  readonly connections: number;
  readonly databases: number;
  /** The size of all databases. */
  readonly databaseBytes: number;
  readonly term: number;
  /** The index of the last entry in the log. */
  readonly lastIndex: number;
  readonly commitIndex: number;
  /** The index of the last entry that was applied to the databases. */
  readonly appliedIndex: number;
  /** Bytes of page images in use. `pageBytesHeld` includes free memory that the node keeps. */
  readonly pageBytes: number;
  readonly pageBytesHeld: number;
  /** The size of SQLite's heap. It shrinks only when all clients have been idle for 10 s. */
  readonly sqliteHeapBytes: number;
  readonly sqliteConnections: number;
  /** Bytes of temporary files. */
  readonly tempBytes: number;
  /** Bytes that leaders did not have to send to this node, because they sent page deltas. */
  readonly deltaSavedBytes: number;
  /** Page deltas that failed verification on this node, and were sent again as full pages. */
  readonly deltaMismatches: number;
}

/** Parses a report and preserves fields added by later versions. Throws DqliteError PROTOCOL. */
export function parseNodeReport(json: string): NodeReport {
  try {
    const report = JSON.parse(json, (key, value: unknown) =>
      key === 'id' ? BigInt(value as string) : value,
    ) as NodeReport;
    const { address, members, metrics, encryption } = report;
    const isComplete =
      typeof address === 'string' &&
      typeof metrics.term === 'number' &&
      typeof encryption.isOn === 'boolean' &&
      members.every(member => typeof member.address === 'string');
    if (isComplete) return report;
  } catch {
    // Fall through to the error below.
  }
  throw new DqliteError('PROTOCOL', 'its status report is invalid');
}
