/** What a leader may put into the log, given the versions of the members that receive it. */

import type { PeerProgress } from './progress.ts';

export interface Capabilities {
  /** Whether some member is not known to be able to shrink databases (design rules, "Shrinking databases"). */
  readonly hasLegacyMembers: boolean;
  /**
   * Whether no member runs C dqlite, which cannot apply transaction parts or forks, and keeps its databases in memory. A member
   * that has not replied counts as dqlite-node; if it is not, it gets a snapshot.
   */
  readonly acceptsExtensions: boolean;
}

/** The value reported on a node that is not the leader: all flags are false. */
export const NO_CAPABILITIES: Capabilities = {
  hasLegacyMembers: false,
  acceptsExtensions: false,
};

export function capabilitiesOf(members: readonly PeerProgress[]): Capabilities {
  return {
    hasLegacyMembers: members.some(({ shrinkSupport }) => shrinkSupport.canShrink !== true),
    acceptsExtensions: members.every(member => member.isDqliteNode !== false),
  };
}
