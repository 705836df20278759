/** The interface behind `Node`. It is implemented in the caller's thread (`LocalNode`) or as a proxy (`RemoteNode`). */

import type { ReplicaPosition } from '../protocol/read-token.ts';
import type { JoinState } from '../protocol/report.ts';
import type { ReadEvidence } from '../protocol/wire/index.ts';
import type { ClusterStatus, NodeMetrics } from '../client/cluster/index.ts';
import type { MonitoredTask, ByteStream, Net, PeerKind, Protection } from '../base/host/index.ts';
import type { MessagePort } from '../base/host/mailbox.ts';
import type { HttpOptions } from './http/options.ts';
import type { HeldVersion } from '../core/in-process/index.ts';
import type { Configuration, RaftPeer, ServerRole, ServerId } from '../core/raft/index.ts';
import type { ReplicaEvent } from '../core/replica/index.ts';

/** The node's id and addresses, which do not change while it runs. */
export interface NodeIdAndAddresses {
  readonly id: ServerId;
  readonly address: string;
  readonly boundAddress: string;
  readonly httpAddress: string | undefined;
}

/** The node's current view of the cluster. */
export interface NodeState {
  readonly isLeader: boolean;
  readonly leader: RaftPeer | undefined;
  readonly role: ServerRole | undefined;
  readonly clusterId: string | undefined;
  readonly configuration: Configuration;
  /** Undefined once the node has its role and its data. */
  readonly joining: JoinState | undefined;
}

export interface RunningNode {
  readonly self: NodeIdAndAddresses;
  readonly state: NodeState;
  events(): AsyncIterableIterator<ReplicaEvent>;
  metrics(): NodeMetrics;
  handover(): Promise<boolean>;
  status(): Promise<ClusterStatus>;
  renew(protection: Protection): void;
  renewHttp(http: HttpOptions): void;
  /** Runs `work` in this thread every 10 s. The node reports a finding while it keeps failing. */
  repeat(task: MonitoredTask, work: () => Promise<void>): void;
  accept(stream: ByteStream, head: Uint8Array, from: PeerKind): void;
  /** Opens a connection from this thread to the node, without a socket. It has all permissions. */
  connect(timeoutMs: number): ReturnType<Net['connect']>;
  /** Lets another thread of this process read a database directly. `port` comes from `LocalSqlite.open`. */
  share(database: string, port: MessagePort): void;
  /** Resolves when this node has applied the log entry at `index`, or after `timeoutMs`. */
  reach(index: number, timeoutMs: number): Promise<ReplicaPosition>;
  /** Resolves with the node's evidence for the reads that began before this call, if it has any. */
  readEvidence(): Promise<ReadEvidence | undefined>;
  /** Asks the leader to announce each commit immediately, until the returned function is called. */
  addLocalReader(): () => void;
  /**
   * Pins the latest committed version of a database for a transaction in another thread, until `release` is called.
   * Returns undefined if the version cannot be pinned. `index` is this node's applied index.
   */
  pinVersion(database: string): (HeldVersion & { readonly index: number; readonly release: () => void }) | undefined;
  close(): Promise<void>;
}
