/** Decides whether this member has caught up and has its final role, so that another member may be stopped. */

import type { AppliedIndexWaiters } from '../../base/lib/applied-index.ts';
import { deriveStatus, pendingPromotion, reportOf } from '../../client/cluster/index.ts';
import type { ClusterStatus, MemberStatus, SurveyReply } from '../../client/cluster/index.ts';

/** What the check needs from the node. */
export interface CheckedNode {
  readonly id: bigint;
  readonly applied: AppliedIndexWaiters;
  survey(): Promise<readonly SurveyReply[]>;
  /** Whether the node may still request a role for itself. */
  isJoining(): boolean;
}

/** A member has caught up only relative to a leader. The caller must confirm that this leader has a quorum. */
export type CatchUpResult = { readonly leader: MemberStatus } | { readonly reason: string };

/** How long a check waits for the replica. */
const MAX_WAIT_MS = 1000;

export class CatchUpCheck {
  readonly #node: CheckedNode;
  /**
   * The leader's last index at the first check in this term and role. A new leader reports every member as up to date,
   * so the member must also apply this entry. The index stays fixed, so that a short lag does not fail later checks.
   */
  #target: { readonly term: number; readonly role: string; readonly index: number } | undefined = undefined;

  constructor(node: CheckedNode) {
    this.#node = node;
  }

  /** A reason contains no address or name, because clients without a token can read it. */
  async run(): Promise<CatchUpResult> {
    const { id, applied } = this.#node;
    // Read this first, so that the survey shows the role that a finished join has obtained.
    const isJoining = this.#node.isJoining();
    const replies = await this.#node.survey();
    const status = deriveStatus(replies);
    const leader = status.members.find(({ state }) => state === 'leader');
    if (leader === undefined) return { reason: 'this node reaches no leader' };
    const metrics = reportOf(replies, leader)?.metrics;
    if (metrics === undefined) return { reason: 'the leader does not report the state of its members' };
    const self = status.members.find(member => member.id === id);
    if (self === undefined) return { reason: 'this node is not a member of the cluster' };
    if (self === leader) return { leader };

    const { role, state } = self;
    if (role !== 'voter' && (isJoining || awaitsPromotion(id, leader.id, status)))
      return { reason: `this node is still a ${role}, and is waiting for its role` };
    if (role === 'spare') return { leader };
    if (role === 'voter' && status.witness?.state === 'noFailover')
      return { reason: 'the witness does not allow a failover yet' };

    if (this.#target?.term !== metrics.term || this.#target.role !== role)
      this.#target = { term: metrics.term, role, index: metrics.lastIndex };
    const { index } = this.#target;
    const isCurrent =
      state === 'upToDate' && (await new Promise<boolean>(done => applied.wait(index, MAX_WAIT_MS, done)));
    return isCurrent ? { leader } : { reason: 'this node is behind the leader' };
  }
}

/** Returns whether the leader may promote a standby or a spare. */
function awaitsPromotion(self: bigint, leader: bigint, { members, roles, witness, findings }: ClusterStatus): boolean {
  const hasOneVoter = members.filter(({ role }) => role === 'voter').length === 1;
  const expectsWitness = witness !== undefined || findings.some(({ kind }) => kind === 'witness-missing');
  if (hasOneVoter && expectsWitness && roles?.voters !== 1) return true;
  if (roles === undefined) return false;
  // Reports include neither failure domains nor weights, so assume that this member wins every tie.
  const candidates = members.map(({ id, role, state }, position) => ({
    id,
    role,
    isUp: id === self || state !== 'gone',
    isOffline: false,
    failureDomain: BigInt(position),
    weight: id === self ? 0n : 1n,
  }));
  return pendingPromotion(self, candidates, leader, roles) !== undefined;
}
