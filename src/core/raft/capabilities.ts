/** What a leader may put into the log, given the versions of the members that receive it. */

import type { PeerProgress } from './progress.ts';

export interface Capabilities {
  /** Whether a member runs C dqlite 1.11.1, or may run it because it has not replied yet (design rules, "Shrinking databases"). */
  readonly hasLegacyMembers: boolean;
  /** Whether all members can apply transaction parts. A member that has not replied is assumed to, and gets a snapshot if it cannot. */
  readonly acceptsParts: boolean;
  /** Whether all members can apply fork commands, with the same assumption as `acceptsParts`. */
  readonly acceptsForks: boolean;
  /** Whether all members that have replied can keep their databases on disk. */
  readonly membersHavePageFiles: boolean;
}

/** The capabilities of a node that does not lead. */
export const NO_CAPABILITIES: Capabilities = {
  hasLegacyMembers: false,
  acceptsParts: false,
  acceptsForks: false,
  membersHavePageFiles: false,
};

export function capabilitiesOf(members: readonly PeerProgress[]): Capabilities {
  return {
    hasLegacyMembers: members.some(({ isLegacyVersion }) => isLegacyVersion !== false),
    acceptsParts: members.every(({ acceptsParts }) => acceptsParts !== false),
    acceptsForks: members.every(({ acceptsForks }) => acceptsForks !== false),
    membersHavePageFiles: members.every(({ hasPageFile }) => hasPageFile !== false),
  };
}
