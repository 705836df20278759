/**
 * Read barriers (Raft dissertation, section 6.4; design rules, "Read probes" and "Leases") prove that this node was the leader at
 * some time after a read was executed. All waiting reads share one round, which sends a probe to enough voters for a majority
 * (`confirmation.ts`). The reads are confirmed when a majority has answered that probe or a later one.
 *
 * With the option `leases`, the responses also extend a lease. While the lease lasts, no majority can have voted for another
 * candidate, so reads need no round. Suppose that a dqlite-node voter with the same election timeout answers a probe sent at time
 * S. Then it heard from its leader at S or later, and refuses to vote until S plus one election timeout, even after a restart,
 * unless the leader itself requested the election. The lease is 20% shorter than the timeout, to allow for clock drift. Leases
 * are off while any voter may be a C node. If the leader's clock stops while its machine is suspended, the leader wrongly trusts
 * an expired lease.
 */

import { Queue } from '../../base/lib/queue.ts';
import { majorityOf } from './quorum.ts';
import type { RequestId, Term } from './types.ts';

/** What `ReadRounds` needs to know of a voter other than the leader. */
export interface ReadVoter {
  /** The number of the newest probe that the voter answered. */
  readonly ackedProbe: number;
  /** When the probe `ackedProbe` was sent; -Infinity if the voter does not count towards the lease. */
  readonly leaseFromMs: number;
}

interface ProbeRound {
  /** The sequence number that this round's probes carry. */
  readonly number: number;
  readonly sentMs: number;
  readonly requests: RequestId[];
}

/** New reads do not start a round while this many rounds are unanswered. */
const MAX_READ_ROUNDS = 4;
/** The send time is kept for this many probes. The response to an older one extends no lease. */
const TIMED_PROBES = 32;
/** The length of a lease, as a fraction of the election timeout. */
const LEASE_FRACTION = 0.8;
/** A probe number is (term % `TERM_MODULUS`) * `PROBES_PER_TERM` plus a counter, which is always a safe integer. */
const TERM_MODULUS = 2 ** 20;
const PROBES_PER_TERM = 2 ** 32;

export class ReadRounds {
  readonly #rounds = new Queue<ProbeRound>();
  #waitingReads: RequestId[] = [];
  /** When the newest probes were sent. Their numbers are consecutive, up to `#lastProbeNumber`. */
  readonly #probeTimesMs = new Queue<number>();
  readonly #firstProbeNumber: number;
  #lastProbeNumber: number;
  #lastReadMs = -Infinity;
  /** Whether responses to probes extend a lease. */
  extendsLease: boolean;

  constructor(term: Term, isLeasing: boolean) {
    // Include the term so that probe numbers never repeat: a response from an earlier term or run may arrive late.
    this.#lastProbeNumber = (term % TERM_MODULUS) * PROBES_PER_TERM;
    this.#firstProbeNumber = this.#lastProbeNumber + 1;
    this.extendsLease = isLeasing;
  }

  /** Disables leases for this term. Call it before sending TimeoutNow, after which voters accept another candidate at once. */
  endLeases(): void {
    this.extendsLease = false;
  }

  add(request: RequestId, nowMs: number): void {
    this.#waitingReads.push(request);
    this.#lastReadMs = nowMs;
  }

  /** Records that a lease confirmed a read, so that the next heartbeats renew the lease. */
  recordLeaseRead(nowMs: number): void {
    this.#lastReadMs = nowMs;
  }

  /** The oldest round that waits for answers. */
  get oldestRound(): Pick<ProbeRound, 'number' | 'sentMs'> | undefined {
    return this.#rounds.peek();
  }

  /** Starts a round if reads wait and fewer than `MAX_READ_ROUNDS` rounds are unanswered. Returns its probe number. */
  nextRound(nowMs: number): number | undefined {
    if (this.#waitingReads.length === 0 || this.#rounds.length >= MAX_READ_ROUNDS) return undefined;
    return this.nextProbe(nowMs);
  }

  /** At each heartbeat: returns a new probe number if answers are overdue or the lease needs renewal. */
  nextProbeIfDue(nowMs: number, heartbeatMs: number, electionTimeoutMs: number): number | undefined {
    const oldest = this.#rounds.peek();
    const isOverdue = oldest !== undefined && nowMs - oldest.sentMs >= heartbeatMs;
    const isLeaseWanted = this.extendsLease && nowMs - this.#lastReadMs < electionTimeoutMs;
    if (!isOverdue && !isLeaseWanted) return undefined;
    return this.nextProbe(nowMs);
  }

  /** Returns a new probe number, whose response also confirms earlier rounds. Starts a round only if reads are waiting. */
  nextProbe(nowMs: number): number {
    const number = ++this.#lastProbeNumber;
    if (this.#waitingReads.length > 0) {
      this.#rounds.push({ number, sentMs: nowMs, requests: this.#waitingReads });
      this.#waitingReads = [];
    }
    this.#probeTimesMs.push(nowMs);
    if (this.#probeTimesMs.length > TIMED_PROBES) this.#probeTimesMs.shift();
    return number;
  }

  /** Returns whether a probe with this number was sent in this term. */
  wasSent(number: number): boolean {
    return number >= this.#firstProbeNumber && number <= this.#lastProbeNumber;
  }

  /** Returns when a probe was sent; undefined if it is not among the newest ones. */
  sentAt(number: number): number | undefined {
    const age = this.#lastProbeNumber - number;
    return age >= 0 && age < this.#probeTimesMs.length
      ? this.#probeTimesMs.at(this.#probeTimesMs.length - 1 - age)
      : undefined;
  }

  /** Removes and returns the reads that a majority has confirmed. `others` lists the voters except the leader. */
  complete(others: readonly ReadVoter[], leaderIsVoter: boolean): RequestId[] {
    const own = leaderIsVoter ? 1 : 0;
    const majority = majorityOf(others.length + own);
    const confirmed: RequestId[] = [];
    for (let round = this.#rounds.peek(); round !== undefined; round = this.#rounds.peek()) {
      let count = own;
      for (const voter of others) if (voter.ackedProbe >= round.number) count++;
      if (count < majority) break;
      for (const request of round.requests) confirmed.push(request);
      this.#rounds.shift();
    }
    return confirmed;
  }

  hasLease(others: readonly ReadVoter[], leaderIsVoter: boolean, nowMs: number, electionTimeoutMs: number): boolean {
    const limitMs = nowMs - electionTimeoutMs * LEASE_FRACTION;
    let count = leaderIsVoter ? 1 : 0;
    for (const voter of others) if (voter.leaseFromMs > limitMs) count++;
    return count >= majorityOf(others.length + (leaderIsVoter ? 1 : 0));
  }

  /** Removes and returns all waiting reads. Called when the leadership ends. */
  drain(): RequestId[] {
    const requests = [...this.#rounds.drain().flatMap(round => round.requests), ...this.#waitingReads];
    this.#waitingReads = [];
    return requests;
  }
}
