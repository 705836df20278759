/**
 * Connects the core's witness rules (`core/raft/witness.ts`) with the store and the other members (design rules, "Witness").
 * Without a setting or an option, it does nothing.
 *
 * `setup.ts` changes the setting, `arming.ts` keeps a two-voter configuration armed, and `key.ts` claims and closes it.
 * `peer-monitor.ts` detects a lost peer, and `second-voter.ts` promotes a returning one. `configuration-recorder.ts` and
 * `staleness-check.ts` keep an old copy of a directory from leading alone. `store-checks.ts` and `same-store-proof.ts` test
 * the store.
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import { voters, type RaftPeer, type ServerId } from '../../raft/index.ts';
import { WitnessArming } from './arming.ts';
import type { LeaderMonitorOptions } from '../leader-monitor.ts';
import { WitnessContext, describeFailure, STORE_BACKOFF, BackgroundTask } from './context.ts';
import type { WitnessedNode, WitnessOptions } from './context.ts';
import { StalenessCheck } from './staleness-check.ts';
import { WitnessExchange, readMessage, unsupportedError } from './exchange.ts';
import type { WitnessResponse, WitnessMessage } from './exchange.ts';
import { ConfigurationRecorder } from './configuration-recorder.ts';
import { decodeBinding, decodeSetting, encodeSetting } from './notes.ts';
import { PeerMonitor } from './peer-monitor.ts';
import { SecondVoterPromoter } from './second-voter.ts';
import { WitnessSetup } from './setup.ts';
import { describeWait, type WitnessState, type WitnessWait } from './state.ts';
import { StoreChecks } from './store-checks.ts';

/** A problem, or a wait for another machine, is logged once it has lasted this many election timeouts. */
const LOG_AFTER_TIMEOUTS = 2;

export class WitnessDriver {
  readonly #context: WitnessContext;
  readonly #exchange: WitnessExchange;
  readonly #storeChecks: StoreChecks;
  readonly #arming: WitnessArming;
  readonly #secondVoter: SecondVoterPromoter;
  readonly #stalenessCheck: StalenessCheck;
  readonly #setup: WitnessSetup;
  readonly #recorder: ConfigurationRecorder;
  readonly #demoteOrCloseTask: BackgroundTask;
  readonly #startMs: number;
  #peerMonitor: PeerMonitor | undefined = undefined;
  /** Set when a planned stop begins. A node that took over and then stopped would leave its peer waiting. */
  isStopping = false;
  #isLeaving = false;
  #takeovers = 0;
  /** The current problem, when it began, and whether it has been logged. */
  #lastProblem: { readonly text: string | undefined; readonly sinceMs: number; isLogged: boolean } | undefined =
    undefined;

  /** Throws DqliteError CONFIGURATION if the node's file is invalid. */
  constructor(node: WitnessedNode, options: WitnessOptions & LeaderMonitorOptions) {
    const context = (this.#context = new WitnessContext(node, options));
    const exchange = (this.#exchange = new WitnessExchange(context));
    const storeChecks = (this.#storeChecks = new StoreChecks(context, exchange));
    const arming = (this.#arming = new WitnessArming(context, exchange, storeChecks));
    this.#secondVoter = new SecondVoterPromoter(context, exchange, (location, member) =>
      storeChecks.verify(location, [member]),
    );
    this.#recorder = new ConfigurationRecorder(context, arming);
    this.#stalenessCheck = new StalenessCheck(context, exchange, this.#recorder);
    this.#setup = new WitnessSetup(context, exchange, arming, this.#recorder, storeChecks);
    this.#demoteOrCloseTask = new BackgroundTask(node, STORE_BACKOFF);
    this.#startMs = context.nowMs;
  }

  get hasWitnessSetting(): boolean {
    return this.#context.setting !== undefined;
  }

  /** Whether the cluster has a witness, or is about to get one. */
  get hasWitness(): boolean {
    const { setting, options, otherMembers } = this.#context;
    // A directory copied before the witness was configured has no setting, so fall back to the option.
    return setting === undefined
      ? options.configuredLocation !== undefined && otherMembers.length > 0
      : setting.location !== undefined;
  }

  /** Whether the core must be barred from leading as the only voter until the staleness check passes. */
  get needsStalenessCheck(): boolean {
    return this.hasWitness && this.#context.node.raft.isOnlyVoter;
  }

  /** Resolves when the first staleness check has ended, whether or not it allows this node to lead. */
  get stalenessChecked(): Promise<void> {
    return this.#context.node.raft.witness.isHeld ? this.#stalenessCheck.firstAttempt : Promise.resolve();
  }

  /** On the leader, why the witness location in this node's options could not be set up. */
  get setupProblem(): string | undefined {
    return this.#setup.problem;
  }

  /** Whether the witness was turned off by a command, which overrides the option. */
  get isTurnedOff(): boolean {
    const { setting } = this.#context;
    return setting !== undefined && setting.location === undefined;
  }

  /** The witness state for status reports; undefined if the cluster has no witness. */
  get state(): WitnessState | undefined {
    const { node, setting, options } = this.#context;
    const location = setting === undefined && node.raft.witness.isHeld ? options.configuredLocation : setting?.location;
    if (location === undefined) return undefined;
    const common = { location, takeovers: this.#takeovers };
    const count = voters(node.raft.configuration).length;
    if (count > 2) return { ...common, protection: 'majority' };
    const waiting = this.#waitStatus;
    if (waiting !== undefined) return { ...common, protection: 'waiting', waiting };
    if (count < 2) {
      const problem = node.engine.isLeading ? (this.#secondVoter.problem ?? this.#recorder.problem) : undefined;
      return { ...common, protection: 'one-copy', problem };
    }
    // A non-voting third member cannot know whether the cluster is protected. The voters report that.
    if (node.raft.witness.peer === undefined) return { ...common, protection: 'majority' };
    const problem = this.#arming.problem ?? this.#takeoverBlocker ?? this.#peerTakeoverBlocker;
    return { ...common, protection: problem === undefined ? 'protected' : 'no-failover', problem };
  }

  /** Must be called once after the core's start, and at every tick. */
  tick(): void {
    const { node, setting, options } = this.#context;
    if (setting === undefined && options.configuredLocation === undefined && this.#arming.lastKey === undefined) return;
    if (node.raft.witness.isHeld) this.#stalenessCheck.tick();
    this.#updatePeerMonitor();
    this.#peerMonitor?.tick();
    this.#arming.key?.tick();
    this.#secondVoter.tick();
    this.advance();
    this.#logProblem();
  }

  /** Starts the work that is due. Called at every tick, and when a membership change has ended. */
  advance(): void {
    const { node, setting, options, otherMembers } = this.#context;
    const { raft } = node;
    if (
      (setting === undefined && options.configuredLocation === undefined) ||
      node.identity.id === undefined ||
      node.isStopped
    )
      return;
    if (raft.role !== 'leader') return this.#advanceAsFollower();
    if (!node.engine.isLeading) return;
    this.#exchange.syncWith(otherMembers);
    this.#setup.tick();
    this.#recorder.tick();
    this.#arming.tick();
    const { peer } = raft.witness;
    // Demote a damaged peer, because a voter cannot be repaired while every commit needs it (design rules, "Repair").
    const isDamaged = peer !== undefined && raft.progress?.get(peer.id)?.isDamaged === true;
    if (isDamaged && options.promotesSecondVoter && setting?.location !== undefined)
      this.#demoteOrCloseTask.run(() => this.#context.assignRole(peer, 'standby'));
  }

  /** Carries out a `witnessRequest` output of the core. */
  request(action: 'arm' | 'claim' | 'close'): void {
    const { key } = this.#arming;
    if (key !== undefined) key.request(action);
    else if (action === 'close')
      this.#arming.closeWithoutBinding().catch((error: unknown) => this.#context.node.fail(error));
  }

  /** Must be called when the latest configuration has changed. */
  configurationChanged(): void {
    const { node } = this.#context;
    const { raft } = node;
    this.#arming.configurationChanged();
    const peer = this.#peerMonitor?.peer;
    const isAlone = peer !== undefined && raft.isOnlyVoter && raft.role === 'leader';
    if (isAlone && (this.#peerMonitor!.isLost || raft.witness.decision === raft.id)) {
      this.#takeovers++;
      this.#secondVoter.recordTakeover();
      node.logger.warn({ peer: peer.address }, 'this node continues without the other voter');
    }
    this.#updatePeerMonitor();
  }

  onUnreachable(id: ServerId): void {
    if (this.#peerMonitor?.peer.id === id) this.#peerMonitor.onUnreachable();
    this.#exchange.onUnreachable(id);
    this.#secondVoter.onUnreachable(id);
  }

  /** Sets, moves or turns off the witness. This node must lead. Rejects with DqliteError or FileError. */
  set(location: string | undefined): Promise<void> {
    return this.#setup.set(location, 'command');
  }

  /** Answers WITNESSSYNC. Never rejects. */
  async answer(json: string): Promise<string> {
    const { node } = this.#context;
    try {
      return JSON.stringify(await this.#handleMessage(readMessage(json)));
    } catch (error) {
      let text = 'internal error';
      node.guard(() => (text = describeFailure(error)));
      return JSON.stringify({ error: text });
    }
  }

  /** Asks the leader to demote this node before a planned stop, so that the other voter needs no takeover. Never rejects. */
  async leave(): Promise<void> {
    const { node, setting } = this.#context;
    const { witness, leader } = node.raft;
    this.#isLeaving = true;
    if (setting?.location === undefined || leader === undefined || leader.id !== witness.peer?.id) return;
    await this.#exchange.send(leader, { kind: 'leave' }).catch((error: unknown) => {
      node.guard(() => node.logger.warn({ error: describeFailure(error) }, 'this node stops, and keeps its vote'));
    });
  }

  /** Stops the peer monitor and closes the stores. Never rejects. */
  stop(): Promise<void> {
    this.#peerMonitor?.stop();
    return this.#context.close();
  }

  // --- The other voter ------------------------------------------------------------------------------------------

  #advanceAsFollower(): void {
    const { raft } = this.#context.node;
    const { leader, witness } = raft;
    if (leader === undefined || this.#context.setting === undefined) return;
    this.#exchange.syncWith([leader]);
    const { key } = this.#arming;
    // A C dqlite leader changes the membership without closing the key. Close it now, so that this node cannot claim.
    const isDowngraded = this.#exchange.latestResponse(leader.id) === 'unsupported';
    if (isDowngraded && key !== undefined && witness.decision === undefined)
      this.#demoteOrCloseTask.run(() => key.decide('closed'));
  }

  #updatePeerMonitor(): void {
    const { node, setting } = this.#context;
    const { witness } = node.raft;
    const peer = setting?.location !== undefined || witness.isBound ? witness.peer : undefined;
    if (peer?.id === this.#peerMonitor?.peer.id) return;
    this.#peerMonitor?.stop();
    this.#peerMonitor = peer && new PeerMonitor(this.#context, peer, () => this.#onPeerLost(peer));
  }

  #onPeerLost(peer: RaftPeer): void {
    if (this.isStopping) return;
    const { raft } = this.#context.node;
    const { key } = this.#arming;
    if (key !== undefined && raft.witness.decision !== 'closed') {
      // Do not claim if the peer was downgraded: as leader, it may have changed the membership without closing the key.
      if (this.#exchange.latestResponse(peer.id) !== 'unsupported') key.peerLost();
    } else if (raft.witness.mayArm && this.#context.options.promotesSecondVoter) {
      // If the configuration is closed or not armed, the leader can demote the peer without a claim.
      this.#demoteOrCloseTask.run(() => this.#context.assignRole(peer, 'standby'));
    } else if (key !== undefined || this.#context.options.promotesSecondVoter) {
      // The peer was lost during a membership change. The core takes over if this node owns the configuration.
      this.#context.node.guardedStep({ kind: 'peerLost' });
    }
  }

  async #handleMessage(message: WitnessMessage | undefined): Promise<WitnessResponse> {
    const context = this.#context;
    const { raft, identity } = context.node;
    if (message === undefined) throw new DqliteError('PROTOCOL', 'invalid WITNESSSYNC request');
    await context.waitForClusterId();
    if (message.cluster !== identity.id) throw new DqliteError('CONFIGURATION', 'it is not a member of this cluster');
    // Hide the new setting from members that `recover` removed: the store marks only the old setting as superseded.
    if (!context.mayBeMember(message.from))
      throw new DqliteError('CONFIGURATION', 'it does not know the sender as a member');
    if (this.#isLeaving && message.kind !== 'greet') throw new DqliteError('CLOSED', 'it is stopping');
    await context.adoptSetting(decodeSetting(message.setting));
    await this.#performAction(message);
    const hasProbe = await this.#findProbe(message);
    const { index, peer } = raft.witness;
    return {
      setting: context.setting && encodeSetting(context.setting),
      committed: Math.max(raft.commitIndex, raft.committedConfigurationIndex, index),
      bound: index,
      obstacle: peer === undefined || context.setting?.location === undefined ? undefined : this.#takeoverBlocker,
      isKeyUnsafe: this.#arming.key?.hazard !== undefined,
      hasProbe,
      uptimeMs: context.nowMs - this.#startMs,
    };
  }

  async #performAction(message: WitnessMessage): Promise<void> {
    const { peer } = this.#context.node.raft.witness;
    if (message.kind === 'greet') return;
    if (message.kind === 'check') return this.#storeChecks.answer(message);
    if (String(peer?.id) !== message.from)
      throw new DqliteError('CONFIGURATION', 'the sender is not the other of two voters');
    if (message.kind === 'bind') await this.#arming.bind(decodeBinding(message.binding)!, message.term);
    else if (message.kind === 'read') await this.#arming.key?.decide().catch(describeFailure);
    else await this.#context.assignRole(peer!, 'standby');
  }

  async #findProbe(message: WitnessMessage): Promise<boolean | undefined> {
    const { key } = this.#arming;
    if (message.kind !== 'greet' || message.probe === undefined || message.index !== key?.binding.index)
      return undefined;
    return key?.proof.answer(message.probe);
  }

  // --- Reporting ------------------------------------------------------------------------------------------------

  /** Why this node could not take over now. */
  get #takeoverBlocker(): string | undefined {
    const { raft } = this.#context.node;
    const { isArmed, hasCaughtUp, decision } = raft.witness;
    const { key } = this.#arming;
    if (key?.problem !== undefined) return key.problem;
    if (key === undefined || !isArmed || decision !== undefined)
      return 'the witness is not armed for the current voters';
    if (!key.isStoreVerified) return 'the witness has not been tested since the start';
    if (raft.leader === undefined) return 'there is no leader';
    if (raft.disk.state === 'unwritable') return 'it cannot write to its disk';
    return hasCaughtUp ? key.proof.problem : `${raft.address} has not caught up since its start`;
  }

  /** On the leader, why the follower could not take over now. On either voter, also reports a peer without witness support. */
  get #peerTakeoverBlocker(): string | undefined {
    const { role, witness } = this.#context.node.raft;
    const peer = witness.peer!;
    const answer = this.#exchange.latestResponse(peer.id);
    if (answer === 'unsupported') return describeFailure(unsupportedError(peer));
    if (role !== 'leader') return undefined;
    if (answer === undefined) return `${peer.address} has not confirmed that it can take over`;
    return answer.obstacle && `${peer.address} cannot take over: ${answer.obstacle}`;
  }

  get #waitStatus(): WitnessWait | undefined {
    const { node, otherMembers } = this.#context;
    const { raft } = node;
    if (raft.leader !== undefined) return undefined;
    const address = (otherMembers.find(({ role }) => role === 'voter') ?? otherMembers[0])?.address;
    if (!raft.isOnlyVoter) return address === undefined ? undefined : describeWait(address, raft, this.#arming.key);
    const reason = raft.witness.isHeld ? this.#stalenessCheck.problem : undefined;
    if (reason === undefined) return undefined;
    const loses = this.#stalenessCheck.isStaleCopy
      ? 'every write since the copy was made'
      : 'nothing, unless this directory is an old copy';
    return { address: address ?? 'the current leader', reason, loses };
  }

  #logProblem(): void {
    const { node, options, nowMs } = this.#context;
    const { waiting, problem = this.setupProblem } = this.state ?? {};
    const text = waiting?.reason ?? problem;
    if (this.#lastProblem === undefined || this.#lastProblem.text !== text)
      this.#lastProblem = { text, sinceMs: nowMs, isLogged: false };
    const lastProblem = this.#lastProblem;
    if (
      text === undefined ||
      lastProblem.isLogged ||
      nowMs - lastProblem.sinceMs < LOG_AFTER_TIMEOUTS * options.electionTimeoutMs
    )
      return;
    lastProblem.isLogged = true;
    if (waiting === undefined) node.logger.warn({ problem }, 'the witness does not protect the cluster');
    else
      node.logger.warn(
        { peer: waiting.address, reason: text, recoverLoses: waiting.loses },
        'this node waits for another machine',
      );
  }
}
