/** Requests that the consensus core finishes later: confirmations of leadership, membership changes and handovers. */

import {
  READ_PATIENCE_MS,
  type MembershipChange,
  type RaftErrorCode,
  type RequestId,
  type ServerId,
} from '../raft/index.ts';
import type { CoreLoop } from './core-loop.ts';

/** How long open transactions get to finish before a leadership transfer. */
const HANDOVER_GRACE_MS = 500;

export type Finished = (error: RaftErrorCode | undefined) => void;

/** Reads that wait for the same confirmation. */
interface Round {
  readonly reads: ((leads: boolean) => void)[];
  isOver: boolean;
}

export class CoreRequests {
  readonly #loop: CoreLoop;
  readonly #electionTimeoutMs: number;
  readonly #waiting = new Map<RequestId, Finished>();
  #lastId: RequestId = 0;
  /** Reads from this event loop turn that are waiting for a leadership confirmation. */
  #reads: ((leads: boolean) => void)[] = [];
  /** The number of read requests that the core has not answered yet. */
  #unconfirmed = 0;
  #isHurrying = false;
  /** Whether the last confirmation covered a single read, which suggests that there is only one caller. */
  #wasSingleRead = true;
  /** The round that `confirmDuring` started ahead of the currently running read, which may join it. */
  #early: Round | undefined = undefined;

  constructor(loop: CoreLoop, electionTimeoutMs: number) {
    this.#loop = loop;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /** Called when the core has finished a request. */
  finish(id: RequestId, error: RaftErrorCode | undefined): void {
    const finished = this.#waiting.get(id);
    this.#waiting.delete(id);
    finished?.(error);
  }

  #begin(finished: Finished): RequestId {
    const id = ++this.#lastId;
    this.#waiting.set(id, finished);
    return id;
  }

  /** Combines the reads of one turn of the event loop into one request, which costs one round of probes. */
  confirmLeadership(confirmed: (leads: boolean) => void): void {
    const early = this.#early;
    this.#early = undefined;
    if (early?.isOver === false) {
      early.reads.push(confirmed);
      return;
    }
    this.#reads.push(confirmed);
    if (this.#reads.length === 1) this.#loop.clock.defer(() => this.#loop.guard(() => this.#confirmReads()));
  }

  /** Runs `read`. If there seems to be a single caller, starts the confirmation first, so that it overlaps with the read. */
  confirmDuring(read: () => void): void {
    const { raft, clock } = this.#loop;
    const isBusy = this.#reads.length > 0 || this.#unconfirmed > 0 || !this.#wasSingleRead;
    if (isBusy || raft.hasLease(clock.monotonicMs())) {
      read();
      return;
    }
    const round: Round = { reads: [], isOver: false };
    this.#loop.guard(() => this.#confirm(round));
    this.#early = round;
    try {
      read();
    } finally {
      this.#early = undefined;
    }
  }

  #confirmReads(): void {
    const { length } = this.#reads;
    this.#wasSingleRead = length === 1;
    this.#confirm({ reads: this.#reads.splice(0), isOver: false });
  }

  #confirm(round: Round): void {
    this.#unconfirmed++;
    const request = this.#begin(error => {
      this.#unconfirmed--;
      round.isOver = true;
      for (const confirmed of round.reads) confirmed(error === undefined);
    });
    this.#loop.step({ kind: 'read', request });
    this.#hurry();
  }

  /** Sends `hurry` inputs while reads are unconfirmed. Each is deferred so that pending responses are handled first. */
  #hurry(): void {
    if (this.#isHurrying || this.#unconfirmed === 0) return;
    this.#isHurrying = true;
    const { clock } = this.#loop;
    const hurry = (): void => {
      this.#isHurrying = false;
      if (this.#loop.isStopped) return;
      this.#loop.guardedStep({ kind: 'hurry' });
      this.#hurry();
    };
    clock.setTimer(READ_PATIENCE_MS, () => clock.defer(hurry));
  }

  change(change: MembershipChange, finished: Finished): void {
    const { engine, raft } = this.#loop;
    const begin = (done: Finished): void => this.#loop.step({ kind: 'change', request: this.#begin(done), change });
    // Wait until the log is applied. Only then does the leader know which entries shrink databases, and thus whether
    // the new member needs a snapshot (design rules, "Shrinking databases").
    if (change.kind === 'assign' && change.id !== raft.id) return engine.whenReady(() => begin(finished));
    const takesVote = change.kind === 'remove' || (change.kind === 'assign' && change.role !== 'voter');
    if (takesVote && change.id === raft.id) this.#handOver(begin, finished);
    else begin(finished);
  }

  renew(finished: Finished): void {
    this.#loop.step({ kind: 'renew', request: this.#begin(finished) });
  }

  /** Makes another voter the leader (design rules, "Drain"). */
  transfer(target: ServerId, finished: Finished): void {
    this.#handOver(done => this.#loop.step({ kind: 'transfer', request: this.#begin(done), target }), finished);
  }

  /**
   * Waits up to one election timeout for all executed writes to commit, then calls `begin`, which ends this leadership. Writes
   * still uncommitted by then have an unknown outcome for their clients.
   */
  #handOver(begin: (finished: Finished) => void, finished: Finished): void {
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
