/**
 * The rules by which one of two voters may continue alone (design rules, "Witness"). The witness is a store that creates
 * an object only once. It keeps at most one decision for each two-voter configuration, and a decision never changes.
 *
 * 1. Arm: the leader records a committed configuration in the store, once both voters are bound to it. Only an armed
 *    configuration can be claimed.
 * 2. Claim: a voter that has lost its peer tries to create the decision that names itself.
 * 3. Take over: the voter that the decision names makes itself the only voter, if the configuration is still the latest
 *    in its log (`Election.takeOver`, `Leader.takeOver`).
 * 4. Close: a leader changes a two-voter configuration only after the decision is 'closed'. If it is not bound, it needs
 *    evidence that the configuration is not armed, because an old copy of a directory has lost its binding.
 * 5. Own: a leader owns a configuration that it closes, or that it appends when no claim can succeed. As long as its term
 *    does not change, its peer can neither claim nor be elected, so the owner may take over without a claim.
 */

import type { RaftServer } from './configuration.ts';
import type { Configurations } from './membership.ts';
import type { RaftLog } from './raft-log.ts';
import type { WitnessDecision, LogIndex, RaftOutput, RaftRole, ServerId, Term } from './types.ts';

/** The part of `RaftState` that the witness rules use. */
interface WitnessRaftState {
  readonly id: ServerId;
  readonly role: RaftRole;
  readonly term: Term;
  readonly log: RaftLog;
  readonly commitIndex: LogIndex;
  readonly storedIndex: LogIndex;
  readonly configurations: Configurations;
  readonly storeFailed: boolean;
  readonly isDamaged: boolean;
  emit(output: RaftOutput): void;
}

export class Witness {
  readonly #core: WitnessRaftState;
  /** The index of the configuration that this node is bound to; 0 if there is none. The host persists it. */
  index: LogIndex;
  /** Whether the cluster has or had a witness, as far as this node knows. */
  wasConfigured = false;
  /** Whether the witness store shows the bound configuration as armed, and the decision stored for it, if any. */
  isArmed = false;
  decision: WitnessDecision | undefined = undefined;
  /** Whether this node has held all committed entries at some point since it started. Until then, its directory may be an old copy. */
  hasCaughtUp = false;
  /** Whether this node is barred from leading as the only voter, because its directory may be an old copy. */
  isHeld = false;
  /** The configuration that this node owns, and the term that it led. A restart ends the ownership. */
  #owned: { readonly index: LogIndex; readonly term: Term } | undefined = undefined;
  /** The index of the configuration that this node takes over as its owner. */
  #takenIndex: LogIndex | undefined = undefined;

  constructor(core: WitnessRaftState, index: LogIndex) {
    this.#core = core;
    this.index = index;
  }

  /** The other voter, if the latest configuration has two and this node is one of them. */
  get peer(): RaftServer | undefined {
    const { configurations, id } = this.#core;
    if (!configurations.isVoter || configurations.voters.length !== 2) return undefined;
    return configurations.voters.find(voter => voter.id !== id);
  }

  /** Whether this node is bound to the latest configuration, so that the witness rules apply to that configuration. */
  get isBound(): boolean {
    return this.index === this.#core.configurations.currentIndex && this.peer !== undefined;
  }

  /** Whether a voter has claimed the latest configuration. */
  get isClaimed(): boolean {
    return this.isBound && this.decision !== undefined && this.decision !== 'closed';
  }

  get isClosed(): boolean {
    return this.isBound && this.decision === 'closed';
  }

  /** Rules 3 and 5: whether this node must take over. */
  get hasWonClaim(): boolean {
    if (this.#takenIndex === this.#core.configurations.currentIndex) return true;
    return this.decision === this.#core.id && this.isBound;
  }

  /** Rule 4: whether the leader must close the configuration in the witness before it appends a membership change. */
  get mustClose(): boolean {
    return this.isBound ? this.decision !== 'closed' : this.wasConfigured && this.peer !== undefined;
  }

  /**
   * Whether this node leads a two-voter cluster and has committed both the configuration and an entry of its own term. That
   * ensures that no unclosed membership change from an earlier leader can still commit.
   */
  get mayArm(): boolean {
    const { role, configurations, log, commitIndex, term } = this.#core;
    if (role !== 'leader' || this.peer === undefined) return false;
    return !configurations.isChanging && log.termAt(commitIndex) === term;
  }

  /** Binds this node to the configuration at `index`, which the leader of `term` wants to arm. */
  bind(index: LogIndex, term: Term): void {
    const core = this.#core;
    if (index === this.index || index !== core.configurations.currentIndex || term !== core.term) return;
    if (core.role === 'follower' ? this.peer === undefined : !this.mayArm) return;
    this.index = index;
    this.isArmed = false;
    this.decision = undefined;
    this.#owned = undefined;
  }

  /** Rule 5: must be called before this node asks the store to close the latest configuration. */
  willClose(): void {
    if (this.isBound && this.mayArm) this.setOwned(true);
  }

  /** Rule 5: records whether this leader owns the latest configuration. Must be called for each one that it appends. */
  setOwned(isOwned: boolean): void {
    const { configurations, term } = this.#core;
    this.#owned = isOwned && this.peer !== undefined ? { index: configurations.currentIndex, term } : undefined;
  }

  /** Rule 5. A leader that can change the membership does not need it, and demotes its peer by rule 4. */
  get #mayTakeOverAsOwner(): boolean {
    const { configurations, term, storedIndex } = this.#core;
    const owned = this.#owned;
    if (owned?.term !== term || owned.index !== configurations.currentIndex || this.mayArm) return false;
    // At a start, all configurations but the latest count as committed, so this one must survive a crash.
    return owned.index <= storedIndex && (!this.isBound || this.isClosed);
  }

  /** Rule 1: asks the host to record the configuration at `index` as armed in the witness store. */
  arm(index: LogIndex): void {
    if (index === this.index && this.isBound && this.mayArm) this.request('arm');
  }

  /** Rule 2: claims the configuration. A node that cannot write, or whose data is damaged, leaves the claim to its peer. */
  peerLost(): void {
    const { storeFailed, isDamaged } = this.#core;
    if (storeFailed || isDamaged) return;
    if (this.#mayTakeOverAsOwner) this.#takenIndex = this.#core.configurations.currentIndex;
    if (!this.isBound || this.decision !== undefined) return;
    if (this.isArmed && this.hasCaughtUp) this.request('claim');
  }

  request(action: 'arm' | 'claim' | 'close'): void {
    if (action === 'close') this.willClose();
    this.#core.emit({ kind: 'witnessRequest', action, index: this.#core.configurations.currentIndex });
  }

  /** Records a response from the witness store. Returns whether it carries a decision that this node did not know. */
  onStoreResponse(index: LogIndex, decision: WitnessDecision | undefined): boolean {
    if (index !== this.index) return false;
    this.isArmed = true;
    if (decision === undefined || this.decision !== undefined) return false;
    this.decision = decision;
    return true;
  }

  /** Must be called when this node has every entry that the current leader has committed. */
  markCaughtUp(): void {
    const { log, commitIndex, term } = this.#core;
    // A new leader does not know what is committed before it has committed an entry of its own term.
    if (this.hasCaughtUp || log.termAt(commitIndex) !== term) return;
    this.hasCaughtUp = true;
    this.isHeld = false;
  }
}
