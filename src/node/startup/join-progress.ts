/** Tracks whether a node still has to get its role or its data (design rules, "Startup"). */

import type { Joiner } from '../membership/joiner.ts';
import { findServer } from '../../core/raft/index.ts';
import type { Replica } from '../../core/replica/index.ts';
import type { JoinState } from '../../protocol/report.ts';

export class JoinProgress {
  readonly #replica: Replica;
  readonly #joiner: Joiner;
  #isJoined: boolean;

  /** A node that was killed before its data arrived is no longer new, but its own configuration does not list it yet. */
  constructor(replica: Replica, joiner: Joiner) {
    this.#replica = replica;
    this.#joiner = joiner;
    this.#isJoined = !replica.isNew && this.#isListedAsReplica;
  }

  get #isListedAsReplica(): boolean {
    const { configuration, id } = this.#replica.raft;
    return (findServer(configuration, id)?.role ?? 'spare') !== 'spare';
  }

  /** Undefined once the node has joined. */
  get state(): JoinState | undefined {
    const { raft, engine, appliedIndex, receivedSnapshotBytes } = this.#replica;
    const { role } = this.#joiner;
    // The entry that made this node a replica follows all earlier commits, so no report of the leader is needed.
    const hasData = this.#isListedAsReplica && appliedIndex >= raft.configurationIndex;
    this.#isJoined ||= engine.isLeading || role === 'spare' || (role !== undefined && hasData);
    if (this.#isJoined) return undefined;
    return {
      progress: appliedIndex + raft.log.lastIndex + receivedSnapshotBytes,
      obstacle: this.#joiner.failureReason,
    };
  }
}
