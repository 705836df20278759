/** Collects the state of a node, and what it knows of its cluster, for its status and its metrics. */

import type { ClusterStatus, Joiner, MemberReport, NodeMetrics, NodeReport, RoleOptions } from '../../cluster/index.ts';
import { ARCHIVE_FORMAT, type Archiver } from '../../archive/index.ts';
import type { Engine } from '../../engine/index.ts';
import type { Clock } from '../../host/types.ts';
import { VERSION } from '../../lib/version.ts';
import type { Log } from '../../log/index.ts';
import type { Raft, Server } from '../../raft/index.ts';
import type { ClusterIdentity, Followers, Replica, ReplicaEvent } from '../../replica/index.ts';
import type { Encryption } from '../encryption.ts';

export interface Reported {
  readonly clock: Clock;
  readonly raft: Raft;
  readonly log: Log;
  readonly engine: Engine;
  readonly encryption: Encryption;
  readonly identity: ClusterIdentity;
  readonly followers: Followers;
  readonly replica: Replica;
  readonly joiner: Joiner | undefined;
  readonly archiver: Archiver | undefined;
  readonly roles: RoleOptions | undefined;
  /** The addresses from the option `join`. */
  readonly servers: readonly string[];
  readonly connectionCount: () => number;
}

export class Reporter {
  readonly #of: Reported;
  #leaderSinceMs: number;

  constructor(of: Reported) {
    this.#of = of;
    this.#leaderSinceMs = of.clock.monotonicMs();
  }

  noted(event: ReplicaEvent): void {
    if (event.kind === 'leader') this.#leaderSinceMs = this.#of.clock.monotonicMs();
  }

  get clusterId(): string | undefined {
    return this.#of.identity.id;
  }

  report(): NodeReport {
    const { clock, raft, engine, encryption, identity, roles, servers, archiver } = this.#of;
    const { leader } = raft;
    const nowMs = clock.monotonicMs();
    return {
      version: VERSION,
      id: raft.id,
      address: raft.address,
      cluster: identity.id,
      waits: this.#waits,
      state: raft.role,
      leader: leader && { id: leader.id, address: leader.address, forMs: Math.round(nowMs - this.#leaderSinceMs) },
      members: raft.configuration.servers.map(server => this.#member(server, nowMs)),
      servers,
      roles,
      encryption: encryption.report,
      rights: { isOn: engine.rights.state.isOn },
      archive: archiver?.report,
      archiveFormat: ARCHIVE_FORMAT,
      metrics: this.metrics(),
    };
  }

  /** Asks all members for their state. */
  async status(): Promise<ClusterStatus> {
    const { clusterStatus } = await import('../../cluster/index.ts');
    return clusterStatus(this.#of.encryption.host, this.#of.servers, this.report());
  }

  metrics(): NodeMetrics {
    const { raft, replica, engine, connectionCount } = this.#of;
    const { slabs, sqlite } = engine;
    return {
      connections: connectionCount(),
      databases: engine.databases.size,
      term: raft.term,
      lastIndex: raft.log.lastIndex,
      commitIndex: raft.commitIndex,
      appliedIndex: replica.appliedIndex,
      pageBytes: slabs.used * 4096,
      pageBytesHeld: slabs.heldBytes,
      sqliteHeapBytes: sqlite.heap.size,
      sqliteConnections: sqlite.connections.size,
      tempBytes: sqlite.tempBudget.used,
    };
  }

  #member({ id, address, role }: Server, nowMs: number): MemberReport {
    const { raft, log, followers } = this.#of;
    const progress = raft.progress?.get(id);
    if (progress === undefined) return { id, address, role };
    const { match, heardMs } = progress;
    const entries = raft.log.lastIndex - match;
    const ms = Math.round(followers.lagMs(progress, nowMs));
    const lag = match === 0 ? undefined : { entries, bytes: entries === 0 ? 0 : log.bytesAfter(match), ms };
    const silentMs = Math.round(nowMs - heardMs);
    return { id, address, role, following: { state: followers.stateOf(progress, nowMs), silentMs, lag } };
  }

  /** Why this node belongs to no cluster yet; undefined if it belongs to one. */
  get #waits(): string | undefined {
    const { raft, replica, joiner } = this.#of;
    const { id, address, configuration } = raft;
    // A node that moves to another address has a configuration, but is no member yet.
    if (configuration.servers.length > 0 && !replica.isNew) return undefined;
    if (joiner !== undefined) return joiner.obstacle ?? 'it is asking to become a member';
    return `it is waiting for "dqlite-node cluster add ${id} ${address}"`;
  }
}
