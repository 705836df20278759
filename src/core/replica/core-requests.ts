/** Requests that the consensus core finishes later: confirmations of leadership, membership changes and handovers. */

import {
  READ_PATIENCE_MS,
  type MembershipChange,
  type RaftErrorCode,
  type RequestId,
  type ServerId,
} from '../raft/index.ts';
import type { CoreLoop } from './core-loop.ts';

/** Time that open transactions get to end before another node takes over. */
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
  /** Reads of this turn of the loop that wait for a confirmation of leadership. */
  #reads: ((leads: boolean) => void)[] = [];
  /** Reads that the core has not answered. */
  #unconfirmed = 0;
  #isHurrying = false;
  /** The last confirmation was for one read: probably there is only one caller. */
  #wasSingleRead = true;
  /** Began before the read that runs now, which may wait for it. */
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

  /** A single caller gets its response sooner if the other members are asked before its read runs, not after. */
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

  /** Lets the core ask further voters while reads wait. Messages that have arrived count before the clock. */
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
    // Wait until the log is applied. Only then the leader knows which entries shrink databases, and whether the new
    // member needs a snapshot because of them (design rules, "Shrinking databases").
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
   * Waits until all executed writes are committed, for up to one election timeout, before the leader steps down.
   * Clients whose writes are not committed by then do not learn whether they will be.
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
