/** Tracks requests that the core answers later: leadership confirmations, membership changes and handovers. */

import { type LeadershipCallback } from '../engine/index.ts';
import { findServer, PROBE_ALL_AFTER_MS } from '../raft/index.ts';
import type { MembershipChange, RaftErrorCode, RequestId, ServerId, StepDownReason } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';

/** How long open transactions get to finish before a leadership transfer. */
export const HANDOVER_GRACE_MS = 500;

export type FinishCallback = (error: RaftErrorCode | undefined) => void;

/** Reads that wait for the same confirmation. */
interface ConfirmationRound {
  readonly reads: LeadershipCallback[];
  hasEnded: boolean;
}

export class RaftRequests {
  readonly #loop: RaftLoop;
  readonly #electionTimeoutMs: number;
  readonly #callbacks = new Map<RequestId, FinishCallback>();
  #lastId: RequestId = 0;
  /** Reads from this event loop turn that are waiting for a leadership confirmation. */
  #waitingReads: LeadershipCallback[] = [];
  /** The number of read requests that the core has not answered yet. */
  #unconfirmedCount = 0;
  #hasProbeTimer = false;
  /** Whether the last confirmation covered a single read, which suggests that only one client is reading. */
  #wasSingleRead = true;
  /** The round that `confirmDuring` started before the running read. That read's `confirmLeadership` call joins it. */
  #earlyRound: ConfirmationRound | undefined = undefined;

  constructor(loop: RaftLoop, electionTimeoutMs: number) {
    this.#loop = loop;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  finish(id: RequestId, error: RaftErrorCode | undefined): void {
    const finished = this.#callbacks.get(id);
    this.#callbacks.delete(id);
    finished?.(error);
  }

  #register(finished: FinishCallback): RequestId {
    const id = ++this.#lastId;
    this.#callbacks.set(id, finished);
    return id;
  }

  /** Combines the reads of one turn of the event loop into one request, which costs one round of probes. */
  confirmLeadership(confirmed: LeadershipCallback): void {
    const early = this.#earlyRound;
    this.#earlyRound = undefined;
    if (early?.hasEnded === false) {
      early.reads.push(confirmed);
      return;
    }
    this.#waitingReads.push(confirmed);
    if (this.#waitingReads.length === 1) this.#loop.clock.defer(() => this.#loop.guard(() => this.#confirmReads()));
  }

  /** Runs `read`. If only one client seems to be reading, starts the confirmation first, so that the two overlap. */
  confirmDuring(read: () => void): void {
    const { raft, clock } = this.#loop;
    const isBusy = this.#waitingReads.length > 0 || this.#unconfirmedCount > 0 || !this.#wasSingleRead;
    if (isBusy || raft.hasLease(clock.monotonicMs())) {
      read();
      return;
    }
    const round: ConfirmationRound = { reads: [], hasEnded: false };
    this.#loop.guard(() => this.#confirm(round));
    this.#earlyRound = round;
    try {
      read();
    } finally {
      this.#earlyRound = undefined;
    }
  }

  #confirmReads(): void {
    const { length } = this.#waitingReads;
    this.#wasSingleRead = length === 1;
    this.#confirm({ reads: this.#waitingReads.splice(0), hasEnded: false });
  }

  #confirm(round: ConfirmationRound): void {
    this.#unconfirmedCount++;
    const request = this.#register(error => {
      this.#unconfirmedCount--;
      round.hasEnded = true;
      const nowMs = this.#loop.clock.monotonicMs();
      // Empty the list (design rules, "Short-lived requests").
      for (const confirmed of round.reads.splice(0)) confirmed(error === undefined, nowMs);
    });
    this.#loop.step({ kind: 'read', request });
    this.#scheduleProbeTimeout();
  }

  /** Sends `hurry` inputs while reads are unconfirmed. Each is deferred so that pending responses are handled first. */
  #scheduleProbeTimeout(): void {
    if (this.#hasProbeTimer || this.#unconfirmedCount === 0) return;
    this.#hasProbeTimer = true;
    const { clock } = this.#loop;
    const hurry = (): void => {
      this.#hasProbeTimer = false;
      if (this.#loop.isStopped) return;
      this.#loop.guardedStep({ kind: 'hurry' });
      this.#scheduleProbeTimeout();
    };
    clock.setTimer(PROBE_ALL_AFTER_MS, () => clock.defer(hurry));
  }

  changeMembership(change: MembershipChange, finished: FinishCallback): void {
    const { engine, raft } = this.#loop;
    // Wait until the log is applied. Only then does the leader know which entries shrink databases, and thus whether
    // the new member needs a snapshot (design rules, "Shrinking databases").
    if (change.kind === 'assign' && change.id !== raft.id)
      engine.whenReady(() => this.#checkAndChange(change, finished));
    else this.#checkAndChange(change, finished);
  }

  /** Takes a member's vote only if the remaining voters have a quorum (design rules, "Removing voters"). */
  #checkAndChange(change: MembershipChange, finished: FinishCallback): void {
    const { raft } = this.#loop;
    const begin = (done: FinishCallback): void =>
      this.#loop.step({ kind: 'change', request: this.#register(done), change });
    const takesVote = change.kind === 'remove' || (change.kind === 'assign' && change.role !== 'voter');
    if (!takesVote || findServer(raft.configuration, change.id)?.role !== 'voter') return begin(finished);
    const request = this.#register(error => {
      if (error !== undefined) finished(error);
      else if (change.id === raft.id) this.#handOver(begin, finished);
      else begin(finished);
    });
    this.#loop.step({ kind: 'checkRemainingQuorum', request, change });
  }

  renewConfiguration(finished: FinishCallback): void {
    this.#loop.step({ kind: 'renew', request: this.#register(finished) });
  }

  /** Drains open transactions, then transfers leadership to another voter (design rules, "Drain"). */
  transferLeadership(target: ServerId, finished: FinishCallback, reason: StepDownReason): void {
    this.#handOver(
      done => this.#loop.step({ kind: 'transfer', request: this.#register(done), target, reason }),
      finished,
    );
  }

  /**
   * Waits up to one election timeout for all executed writes to commit, then calls `begin`, which ends this leadership. Writes
   * still uncommitted by then have an unknown outcome for their clients.
   */
  #handOver(begin: (finished: FinishCallback) => void, finished: FinishCallback): void {
    const { engine, raft } = this.#loop;
    if (raft.role !== 'leader' || raft.isOnlyVoter) return begin(finished);
    void engine.drain(HANDOVER_GRACE_MS, this.#electionTimeoutMs).then(() =>
      this.#loop.guard(() =>
        begin(error => {
          engine.handoverEnded();
          finished(error);
        }),
      ),
    );
  }
}
