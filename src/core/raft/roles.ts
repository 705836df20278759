/** The changes of role that `Election`, `Follower` and `Leader` can ask `Raft` for. */

import type { RaftPeer, Term } from './types.ts';

export interface RoleTransitions {
  /** `term` must not be lower than the current term. */
  becomeFollower(term: Term, leader: RaftPeer | undefined): void;
  becomeLeader(): void;
}
