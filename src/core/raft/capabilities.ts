/** What a leader may put into the log, given the versions of the members that receive it. */

import type { PeerProgress } from './progress.ts';

export interface Capabilities {
  /** Whether some member is not known to be able to shrink databases (design rules, "Shrinking databases"). */
  readonly hasLegacyMembers: boolean;
  /** Whether all members can apply transaction parts. One that has not replied counts as able; if it is not, it gets a snapshot. */
  readonly acceptsParts: boolean;
  /** Whether all members can apply fork commands, with the same assumption as `acceptsParts`. */
  readonly acceptsForks: boolean;
  /** Whether all members that have replied can keep their databases on disk. */
  readonly membersHavePageFiles: boolean;
}

/** The value reported on a node that is not the leader: all flags are false. */
export const NO_CAPABILITIES: Capabilities = {
  hasLegacyMembers: false,
  acceptsParts: false,
  acceptsForks: false,
  membersHavePageFiles: false,
};

export function capabilitiesOf(members: readonly PeerProgress[]): Capabilities {
  return {
    hasLegacyMembers: members.some(({ shrinkSupport }) => shrinkSupport.canShrink !== true),
    acceptsParts: members.every(member => member.reports('acceptsParts') !== false),
    acceptsForks: members.every(member => member.reports('acceptsForks') !== false),
    membersHavePageFiles: members.every(member => member.reports('hasPageFile') !== false),
  };
}
