/** The configurations in the log, and which membership changes are allowed (raft and disk spec section 6.11). */

import { findServer, voters, withoutServer, withRole, withServer } from './configuration.ts';
import type { Configuration, RaftServer } from './configuration.ts';
import type { MembershipChange, LogIndex, RaftPeer, RaftErrorCode, ServerId } from './types.ts';

interface IndexedConfiguration {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

/**
 * The committed configuration and the uncommitted configurations that follow it in the log.
 * 1. The newest configuration is in use, committed or not (Raft dissertation, section 4.1).
 * 2. A leader appends a configuration only after the previous one is committed, except in a takeover (`witness.ts`). A follower
 * learns of commits late, so it may hold several uncommitted configurations.
 */
export class Configurations {
  readonly #self: ServerId;
  #committed: IndexedConfiguration;
  #uncommitted: IndexedConfiguration[] = [];
  /** The voters of the configuration in use. */
  voters: readonly RaftServer[] = [];
  isVoter = false;
  isOnlyVoter = false;

  constructor(self: ServerId, committed: Configuration | undefined, committedIndex: LogIndex) {
    this.#self = self;
    this.#committed = { index: committedIndex, configuration: committed ?? { servers: [] } };
    this.#refreshVoters();
  }

  get current(): Configuration {
    return (this.#uncommitted.at(-1) ?? this.#committed).configuration;
  }

  get currentIndex(): LogIndex {
    return (this.#uncommitted.at(-1) ?? this.#committed).index;
  }

  get committed(): Configuration {
    return this.#committed.configuration;
  }

  get committedIndex(): LogIndex {
    return this.#committed.index;
  }

  get isChanging(): boolean {
    return this.#uncommitted.length > 0;
  }

  /**
   * Whether this server may become a candidate. A voter whose removal is uncommitted may still campaign, because it can be the
   * only server whose log can win (dissertation, section 4.2.2).
   */
  get mayLead(): boolean {
    return this.isVoter || (this.isChanging && voters(this.committed).some(server => server.id === this.#self));
  }

  /** Returns whether the committed or an uncommitted configuration has a member with this id and, if given, address. */
  includesServer(id: ServerId, address?: string): boolean {
    const isNamed = ({ configuration }: IndexedConfiguration): boolean => {
      const server = findServer(configuration, id);
      return server !== undefined && (address === undefined || server.address === address);
    };
    return isNamed(this.#committed) || this.#uncommitted.some(isNamed);
  }

  /**
   * Returns whether the configurations in `later`, oldest first, could follow this node's configurations in the same cluster.
   * Each must share a member other than this node with an earlier configuration, unless it has no other members. Both id and
   * address must match, because the bootstrap nodes of different clusters usually have the same id.
   */
  canPrecede(...later: readonly { readonly servers: readonly RaftPeer[] }[]): boolean {
    const known: RaftPeer[] = [];
    for (const { servers } of later) {
      const others = servers.filter(({ id }) => id !== this.#self);
      const isKnown = ({ id, address }: RaftPeer): boolean =>
        this.includesServer(id, address) || known.some(server => server.id === id && server.address === address);
      if (others.length > 0 && !others.some(isKnown)) return false;
      known.push(...others);
    }
    return true;
  }

  append(index: LogIndex, configuration: Configuration): void {
    this.#uncommitted.push({ index, configuration });
    this.#refreshVoters();
  }

  /** Records that entries up to `index` are committed. Returns whether there was a configuration among them. */
  commit(index: LogIndex): boolean {
    let isCommitted = false;
    for (let first = this.#uncommitted[0]; first !== undefined && first.index <= index; first = this.#uncommitted[0]) {
      this.#committed = first;
      this.#uncommitted.shift();
      isCommitted = true;
    }
    return isCommitted;
  }

  /** Removes the configurations from `index` on. Returns whether the current configuration changed. */
  truncate(index: LogIndex): boolean {
    const count = this.#uncommitted.length;
    this.#uncommitted = this.#uncommitted.filter(entry => entry.index < index);
    this.#refreshVoters();
    return this.#uncommitted.length !== count;
  }

  /** Replaces all configurations with the configuration of a snapshot. */
  reset(configuration: Configuration, index: LogIndex): void {
    this.#committed = { index, configuration };
    this.#uncommitted = [];
    this.#refreshVoters();
  }

  #refreshVoters(): void {
    this.voters = voters(this.current);
    this.isVoter = this.voters.some(server => server.id === this.#self);
    this.isOnlyVoter = this.isVoter && this.voters.length === 1;
  }
}

export function changedConfiguration(configuration: Configuration, change: MembershipChange): Configuration {
  switch (change.kind) {
    case 'add':
      return withServer(configuration, { id: change.id, address: change.address, role: 'spare' });
    case 'assign':
      return withRole(configuration, change.id, change.role);
    case 'remove':
      return withoutServer(configuration, change.id);
  }
}

/** Returns why the configuration does not allow a change; undefined if it does. */
export function changeError(configuration: Configuration, change: MembershipChange): RaftErrorCode | undefined {
  if (change.kind === 'add') {
    if (change.id === 0n) return 'badId';
    // Like C dqlite, report the conflict with the first server that has the same id or address.
    for (const server of configuration.servers) {
      if (server.id === change.id) return 'duplicateId';
      if (server.address === change.address) return 'duplicateAddress';
    }
    return undefined;
  }
  const server = findServer(configuration, change.id);
  if (server === undefined) return change.kind === 'assign' ? 'notFound' : 'badId';
  if (change.kind === 'assign' && change.role === server.role) return 'badRole';
  return server.role === 'voter' && voters(configuration).length === 1 ? 'lastVoter' : undefined;
}
