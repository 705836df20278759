/** The changes of role that `Election`, `Follower` and `Leader` can ask `Raft` for. */

import type { Peer, Term } from './types.ts';

export interface Transitions {
  /** `term` must not be lower than the current term. */
  becomeFollower(term: Term, leader: Peer | undefined): void;
  becomeLeader(): void;
}
