/** Collects the facts for `step-down-policy.ts`, and carries out its decisions. */

import { voters, type PeerProgress, type ServerId, type StepDownReason } from '../raft/index.ts';
import type { DiskMonitor } from './disk-monitor.ts';
import type { FollowerMonitor } from './followers.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { FinishCallback } from './raft-requests.ts';
import type { SpaceAdmission } from './space-admission.ts';
import {
  BLOCKING_MS,
  decideOnStarvation,
  decideOnTick,
  INITIAL_MEMORY,
  skipTick,
  waitsForSlowLink,
} from './step-down-policy.ts';
import type { LeaderFacts, StepDownDecision, VoterFacts } from './step-down-policy.ts';

interface LeadingNode extends RaftLoop {
  readonly disk: DiskMonitor;
  readonly admission: Pick<SpaceAdmission, 'lastRejection'>;
  /** A description of the damage to the page file, if any. */
  readonly pageDamage: string | undefined;
  discardBacklogs(): void;
  transferLeadership(target: ServerId, finished: FinishCallback, reason: StepDownReason): void;
}

export class StepDownMonitor {
  readonly #node: LeadingNode;
  readonly #followers: FollowerMonitor;
  readonly #electionTimeoutMs: number;
  #memory = INITIAL_MEMORY;
  #isHandingOver = false;
  /** The result of `waitsForSlowLink` at the last tick, if this node leads a pair. Only the witness needs it. */
  hasSlowLink = false;

  constructor(node: LeadingNode, followers: FollowerMonitor, electionTimeoutMs: number) {
    this.#node = node;
    this.#followers = followers;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  tick(): void {
    const { clock, raft } = this.#node;
    const nowMs = clock.monotonicMs();
    // A second voter cannot take over before its promotion is committed.
    if (raft.progress === undefined || raft.isOnlyVoter || voters(raft.committedConfiguration).length <= 1) {
      this.#memory = skipTick(this.#memory, nowMs);
      this.hasSlowLink = false;
      return;
    }
    const facts = this.#factsAt(nowMs);
    this.#carryOut(decideOnTick(facts, this.#memory), facts);
    this.hasSlowLink = facts.voterCount === 2 && waitsForSlowLink(facts, this.#memory);
  }

  /** Must be called when this node gets too little CPU time. */
  onStarved(nowMs: number): void {
    const { raft } = this.#node;
    if (raft.role !== 'leader' || raft.isOnlyVoter) return;
    const facts = this.#factsAt(nowMs);
    this.#carryOut(decideOnStarvation(facts, this.#memory), facts);
  }

  #factsAt(nowMs: number): LeaderFacts {
    const { admission, disk, engine, pageDamage, raft } = this.#node;
    const all = voters(raft.configuration);
    const commitWaitMs = this.#followers.lagMs({ match: raft.commitIndex }, nowMs);
    const readWaitMs = nowMs - (raft.unconfirmedSinceMs ?? nowMs);
    // Reads count too, because a write can wait for one, such as its prepare, before it reaches the log.
    const quorumWaitMs = Math.max(commitWaitMs, readWaitMs);
    return {
      nowMs,
      electionTimeoutMs: this.#electionTimeoutMs,
      voterCount: all.length,
      followers: all
        .flatMap(({ id }) => raft.progress!.get(id) ?? [])
        .map(voter => this.#factsOf(voter, nowMs, quorumWaitMs)),
      commitIndex: raft.commitIndex,
      storedIndex: raft.storedIndex,
      lastIndex: raft.log.lastIndex,
      hasCommittedInTerm: raft.log.termAt(raft.commitIndex) === raft.term,
      quorumWaitMs,
      disk: raft.disk,
      isDamaged: raft.isDamaged,
      fault: disk.fault?.message ?? pageDamage,
      isHung: disk.isHung,
      hangMs: disk.hangMs,
      stallMs: disk.stallMs,
      hasLongWrite: engine.writeRunners?.isBusy === true,
      isHandingOver: this.#isHandingOver,
      rejectsWrites: (admission.lastRejection?.atMs ?? -Infinity) >= nowMs - this.#electionTimeoutMs,
    };
  }

  #factsOf(voter: PeerProgress, nowMs: number, quorumWaitMs: number): VoterFacts {
    const { peer, state, match, disk, isDamaged, countsForQuorum, isVersionKnown } = voter;
    const silentMs = nowMs - voter.lastReplyMs;
    // Counting visits every missing entry, and only a slow commit or read needs the result.
    const lagBytes = quorumWaitMs < BLOCKING_MS ? 0 : this.#node.log.bytesAfter(match);
    return { peer, state, match, disk, isDamaged, countsForQuorum, isVersionKnown, silentMs, lagBytes };
  }

  #carryOut({ memory, action }: StepDownDecision, facts: LeaderFacts): void {
    const node = this.#node;
    this.#memory = memory;
    if (action === undefined) return;
    switch (action.kind) {
      case 'testFollowers': {
        node.step({ kind: 'propose', entries: [{ type: 'barrier', data: new Uint8Array(8) }] });
        const testEntry = { index: node.raft.log.lastIndex, atMs: facts.nowMs };
        return this.#carryOut(decideOnTick(facts, { ...memory, testEntry }), facts);
      }
      case 'resign':
        if (action.reason === 'hung-disk') node.disk.startProbation();
        // Over a slow link, earlier messages would keep arriving, and keep that follower from voting.
        if (action.reason === 'blocked-majority') node.discardBacklogs();
        node.logger.warn({ reason: action.detail }, 'this node gives up leadership');
        return node.step({ kind: 'resign', reason: action.reason });
      case 'transfer':
        node.logger.warn({ reason: action.detail, to: action.to.address }, 'this node gives up leadership');
        node.disk.startProbation();
        return this.#transferOrResign(action.to.id, action.reason);
      case 'transferToAny':
        node.logger.warn({}, 'this node gets too little processor time to lead: it hands over');
        this.#isHandingOver = true;
        return node.transferLeadership(0n, () => (this.#isHandingOver = false), action.reason);
    }
  }

  #transferOrResign(target: ServerId, reason: StepDownReason): void {
    const { raft } = this.#node;
    const { term } = raft;
    const finished: FinishCallback = error => {
      // A transfer waits for this node's own log writes, which may be too slow for its timeout.
      const isDelayedByDisk = error !== undefined && raft.term === term && raft.storedIndex < raft.log.lastIndex;
      if (isDelayedByDisk) this.#node.step({ kind: 'resign', reason: 'failed-transfer' });
    };
    this.#node.transferLeadership(target, finished, reason);
  }
}
