/**
 * With two or three voters, the leader and one other voter are a majority. If that voter followed the leader after a read began,
 * no later leader existed when it began. The reader can therefore ask its own node, and send the answer with the read, which then
 * needs no probe (design rules, "Read evidence").
 */

import type { RaftState } from './core.ts';
import type { PeerProgress } from './progress.ts';
import { majorityOf } from './quorum.ts';
import type { LogIndex, ServerId, Term } from './types.ts';

/** States that `voter` followed `leader` in `term` at the moment when it was asked. */
export interface FollowerEvidence {
  readonly voter: ServerId;
  readonly leader: ServerId;
  readonly term: Term;
  /** The index of the voter's latest configuration. A removed process may still run while its id belongs to a new member. */
  readonly configurationIndex: LogIndex;
}

/** Whether this node is a voter that forms a majority with any one other voter. */
const isHalfOfMajority = ({ configurations }: RaftState): boolean =>
  configurations.isVoter && majorityOf(configurations.voters.length) === 2;

/** Returns this node's evidence, or undefined unless it is up to date and would answer its leader's probe now. */
export function evidenceOf(core: RaftState): FollowerEvidence | undefined {
  const { leader, witness } = core;
  if (core.role !== 'follower' || leader === undefined || !isHalfOfMajority(core)) return undefined;
  // Before a node has caught up, its directory may be an old copy that has forgotten a vote.
  if (!witness.hasCaughtUp || witness.hasWonClaim || !core.isTermDurable || !core.mayBeMember(leader)) return undefined;
  return { voter: core.id, leader: leader.id, term: core.term, configurationIndex: core.configurations.currentIndex };
}

/** Returns whether the evidence proves that no later leader existed when it was given. This node must lead, with a committed barrier. */
export function provesLeadership(
  core: RaftState,
  progress: ReadonlyMap<ServerId, PeerProgress>,
  { voter, leader, term, configurationIndex }: FollowerEvidence,
): boolean {
  const { configurations } = core;
  if (leader !== core.id || term !== core.term || configurations.isChanging || !isHalfOfMajority(core)) return false;
  const isVoter =
    configurationIndex === configurations.currentIndex && configurations.voters.some(({ id }) => id === voter);
  // The leader has no progress for itself, so its own evidence does not count.
  return isVoter && progress.get(voter)?.countsForQuorum === true;
}
