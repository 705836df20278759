/** The state of a whole cluster, as `dqlite-node status` and `Node.status` return it. */

import type { Finding } from '../../base/lib/finding.ts';
import type { ServerRole } from '../index.ts';
import type { ApplicationStatus } from '../../protocol/lease/index.ts';
import type { ArchiveReport, EncryptionReport, Following, Lag, StorageMetrics } from '../../protocol/report.ts';
import type { RoleOptions } from '../../protocol/report.ts';

export interface ClusterStatus {
  /** Whether `problems` is empty. */
  readonly isHealthy: boolean;
  /** One sentence for each problem. */
  readonly problems: readonly string[];
  /** The problems that a rolling restart must wait for. Archive and permission problems do not endanger a restart, and are omitted. */
  readonly restartBlockers: readonly string[];
  /** One sentence for each finding that endangers no data. Warnings do not make the cluster unhealthy. */
  readonly warnings: readonly string[];
  /** The problems and warnings with their kinds, in the words of the text report. */
  readonly findings: readonly ClusterFinding[];
  /** Whether there is a leader that a majority of the voters follows. */
  readonly canWrite: boolean;
  /** How many more nodes may fail before writes stop. */
  readonly mayFail: number;
  /** `canWrite` and `mayFail` as a sentence. */
  readonly writes: string;
  /** The cluster id. Undefined if the cluster has none yet, or if only C nodes respond. */
  readonly cluster: string | undefined;
  readonly term: number | undefined;
  /** `forMs` is how long the leader has held leadership, as reported by the leader or else by its followers. */
  readonly leader: { readonly address: string; readonly forMs: number | undefined } | undefined;
  /** The leader's role management settings. Undefined if it does not manage roles or does not report them. */
  readonly roles: RoleOptions | undefined;
  /** The archive status from the leader, or else from the best-informed member. Undefined if there is no archive. */
  readonly archive: ArchiveReport | undefined;
  /** Undefined if the cluster has no witness. */
  readonly witness?: WitnessStatus | undefined;
  /** Whether permissions are enforced and effective. */
  readonly rights: PermissionsStatus;
  /** The applications that `dqlite-node run` supervises. Undefined if there are none, or if there is no leader. */
  readonly applications?: readonly ApplicationStatus[] | undefined;
  readonly members: readonly MemberStatus[];
  /** Servers that were queried but are not members. */
  readonly others: readonly ServerStatus[];
}

export interface ClusterFinding extends Pick<Finding, 'kind' | 'severity'> {
  /** A complete sentence. Its wording may change, so programs should use `kind`. */
  readonly message: string;
  /** The server that the finding is about, if it is about one. */
  readonly address?: string | undefined;
}

export interface WitnessStatus {
  /** A shared directory, or `s3://bucket/path`. */
  readonly location: string;
  /**
   * - `protected`: two voters store every commit, and either continues if the other is lost.
   * - `noFailover`: two voters store every commit, but the loss of one can stop writes.
   * - `oneCopy`: one voter is left, so new commits are on one disk only.
   * - `waiting`: there is no leader. `problems` names the machine that a node is waiting for.
   * - `majority`: there are three or more voters, so the witness is not in use.
   */
  readonly state: 'protected' | 'noFailover' | 'oneCopy' | 'waiting' | 'majority';
  /** The cause of `noFailover` or `oneCopy`. */
  readonly reason?: string | undefined;
}

export interface PermissionsStatus {
  /** Whether permissions are enforced for all clients. */
  readonly isOn: boolean;
  /** Set if permissions are off, but some clients are limited to their grants. */
  readonly hasLimitedClients?: true;
  /** Reasons why permissions would not protect the databases, one sentence each. Unreachable members are not checked. */
  readonly obstacles: readonly string[];
}

export interface MemberStatus {
  readonly id: bigint;
  readonly address: string;
  readonly role: ServerRole;
  /**
   * `gone` if the member's address refuses connections or belongs to another node. Otherwise the state that the leader
   * reports (see `Following`). Without such a report, it is `reachable` if the member responded and `gone` if not.
   */
  readonly state: 'leader' | 'reachable' | Following['state'];
  readonly lag: Lag | undefined;
  /** The time since the leader last heard from the member. */
  readonly silentMs: number | undefined;
  /** A summary of the member's response, such as "leads in term 3", or the reason it did not respond. */
  readonly answer: string;
  readonly hasAnswered: boolean;
  /** Whether the member recognizes the current leader. Spares may not know of any leader. */
  readonly isFollowing: boolean;
  /** The version of dqlite-node; undefined for C dqlite. */
  readonly version: string | undefined;
  readonly encryption: EncryptionReport | undefined;
  /** Undefined for C dqlite. */
  readonly storage?: StorageMetrics | undefined;
}

export interface ServerStatus {
  readonly address: string;
  /** Why the server is not a member. */
  readonly reason: string;
}
