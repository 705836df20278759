/**
 * Checks that a majority of the remaining voters responds before a voter is removed or demoted (design rules, "Removing voters").
 * Only responses to a probe sent after the request count, because a voter may have failed a moment ago.
 */

import type { LeadershipConfirmation } from './confirmation.ts';
import type { RaftState } from './core.ts';
import type { PeerProgress } from './progress.ts';
import { majorityOf } from './quorum.ts';
import type { RequestId, ServerId } from './types.ts';

interface QuorumCheck {
  readonly request: RequestId;
  /** The voter that would lose its vote. */
  readonly without: ServerId;
  /** The number of the first probe after the request. */
  readonly probe: number;
  readonly startMs: number;
}

export class QuorumChecks {
  readonly #core: RaftState;
  readonly #progress: ReadonlyMap<ServerId, PeerProgress>;
  readonly #confirmation: LeadershipConfirmation;
  readonly #pending = new Set<QuorumCheck>();

  constructor(core: RaftState, progress: ReadonlyMap<ServerId, PeerProgress>, confirmation: LeadershipConfirmation) {
    this.#core = core;
    this.#progress = progress;
    this.#confirmation = confirmation;
  }

  start(request: RequestId, without: ServerId): void {
    const core = this.#core;
    const isLeaderEnough = core.configurations.voters.every(({ id }) => id === without || id === core.id);
    if (isLeaderEnough) core.finishRequest(request, undefined);
    else this.#pending.add({ request, without, probe: this.#confirmation.probeAll(), startMs: core.nowMs });
  }

  /** Must be called after each response to a probe. */
  onProbeResult(): void {
    for (const check of this.#pending) {
      if (!this.#hasQuorum(check)) continue;
      this.#pending.delete(check);
      this.#core.finishRequest(check.request, undefined);
    }
  }

  /** Fails the checks that have waited for an election timeout, and resends probes that may have been lost. */
  tick(): void {
    const core = this.#core;
    for (const check of this.#pending) {
      if (core.nowMs - check.startMs < core.settings.electionTimeoutMs) continue;
      this.#pending.delete(check);
      core.finishRequest(check.request, 'noQuorum');
    }
    if (this.#pending.size > 0) this.#confirmation.probeAll();
  }

  /** Fails all checks. Called when this node stops being the leader. */
  end(): void {
    for (const { request } of this.#pending) this.#core.finishRequest(request, 'notLeader');
    this.#pending.clear();
  }

  #hasQuorum({ without, probe }: QuorumCheck): boolean {
    const core = this.#core;
    const remaining = core.configurations.voters.filter(({ id }) => id !== without);
    const responding = remaining.filter(({ id }) => {
      const progress = this.#progress.get(id);
      return id === core.id || (progress?.countsForQuorum === true && progress.ackedProbe >= probe);
    });
    return responding.length >= majorityOf(remaining.length);
  }
}
