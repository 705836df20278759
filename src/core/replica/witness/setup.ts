/** Changes the cluster's witness setting, as requested by a command or by the leader's option. */

import { DqliteError } from '../../../base/lib/errors.ts';
import type { RaftPeer } from '../../raft/index.ts';
import type { WitnessArming } from './arming.ts';
import { describeFailure, STORE_BACKOFF, BackgroundTask, type WitnessContext } from './context.ts';
import type { WitnessExchange } from './exchange.ts';
import type { ConfigurationRecorder } from './configuration-recorder.ts';
import { nextVersion, type WitnessSetting } from './notes.ts';
import type { StoreChecks } from './store-checks.ts';

const retryableError = (code: 'CONFIGURATION' | 'NOT_LEADER', message: string): DqliteError =>
  new DqliteError(code, message, { hint: 'retry when all members are running' });

export class WitnessSetup {
  readonly #context: WitnessContext;
  readonly #exchange: WitnessExchange;
  readonly #arming: WitnessArming;
  readonly #recorder: ConfigurationRecorder;
  readonly #storeChecks: StoreChecks;
  readonly #task: BackgroundTask;
  #isChanging = false;

  constructor(
    context: WitnessContext,
    exchange: WitnessExchange,
    arming: WitnessArming,
    recorder: ConfigurationRecorder,
    storeChecks: StoreChecks,
  ) {
    this.#context = context;
    this.#exchange = exchange;
    this.#arming = arming;
    this.#recorder = recorder;
    this.#storeChecks = storeChecks;
    this.#task = new BackgroundTask(context.node, STORE_BACKOFF);
  }

  /** On the leader, why the witness location in this node's options could not be set up. */
  get problem(): string | undefined {
    return this.#isOptionPending ? this.#task.problem : undefined;
  }

  tick(): void {
    const { options, setting } = this.#context;
    if (this.#isChanging) return;
    if (this.#isOptionPending) this.#task.run(() => this.set(options.configuredLocation, 'option', true));
    else if (this.#isRetired) this.#task.run(() => this.set(setting!.location, setting!.origin, true));
  }

  /** Sets, moves or turns off the witness. Rejects with DqliteError or FileError. */
  async set(location: string | undefined, origin: WitnessSetting['origin'], isAutomatic = false): Promise<void> {
    if (this.#isChanging) throw retryableError('CONFIGURATION', 'the witness is already being changed');
    this.#isChanging = true;
    try {
      await this.#context.waitForClusterId();
      if (this.#context.node.identity.id === undefined)
        throw retryableError('CONFIGURATION', 'the cluster has no id yet');
      await this.#change(location, origin, isAutomatic);
    } finally {
      this.#isChanging = false;
    }
  }

  get #isOptionPending(): boolean {
    const { setting, options, node } = this.#context;
    const isReplaceable =
      setting === undefined || (setting.origin === 'option' && setting.location !== options.configuredLocation);
    return options.configuredLocation !== undefined && isReplaceable && node.engine.isLeading;
  }

  /** Whether `recover` has retired this node's key. In a running cluster, `recover` must have run on a copy. */
  get #isRetired(): boolean {
    const { key } = this.#arming;
    return key?.lastStatus === 'retired' && key.binding.version === this.#context.setting?.version;
  }

  async #change(location: string | undefined, origin: WitnessSetting['origin'], isAutomatic: boolean): Promise<void> {
    const context = this.#context;
    const members = context.otherMembers.filter(({ role }) => role !== 'spare');
    const greet = (member: RaftPeer): Promise<unknown> => this.#exchange.send(member, { kind: 'greet' });
    const tryToGreet = (member: RaftPeer): Promise<unknown> => greet(member).catch(describeFailure);
    // Greet the members first to learn of any newer setting, because the new version must exceed it.
    await Promise.all(members.map(location === undefined ? tryToGreet : greet));
    if (isAutomatic && !this.#isOptionPending && !this.#isRetired) return;
    if (location !== undefined) await this.#storeChecks.verify(location, members, !isAutomatic);
    if (!(await context.confirmLeadership()))
      throw retryableError('NOT_LEADER', 'the leader changed before the witness was set');
    const { setting } = context;
    // A new version uses new keys, so repeating the command also repairs a store with inconsistent records.
    const isUnusable =
      this.#recorder.problem !== undefined || this.#isRetired || this.#arming.key?.lastStatus === 'superseded';
    if (setting === undefined || setting.location !== location || setting.origin !== origin || isUnusable) {
      await context.adoptSetting({ version: nextVersion(setting, context.node.clock.wallMs()), origin, location });
    }
    const answers = await Promise.all(members.map(tryToGreet));
    await this.#arming.update();
    // Fail if this node is still bound to the previous key. That key may still be needed, because the peer may have claimed it.
    if (setting !== undefined && this.#arming.key?.binding.version === setting.version && setting !== context.setting) {
      throw retryableError('CONFIGURATION', 'the setting is saved, but the voters still use the previous witness');
    }
    const { peer } = context.node.raft.witness;
    // Demote the peer, because two voters without a witness stop when either fails.
    if (
      location === undefined &&
      setting?.location !== undefined &&
      peer !== undefined &&
      context.options.promotesSecondVoter
    ) {
      await context.assignRole(peer, 'standby');
    }
    const isKnownToAll = answers.every(answer => typeof answer === 'object');
    if (
      setting?.location === undefined ||
      setting === context.setting ||
      !isKnownToAll ||
      !(await context.confirmLeadership())
    )
      return;
    // Retire the previous setting, which old copies of a directory still have. Do not wait: its store may be unreachable.
    const previous = context.storeAt(setting.location);
    previous.retire(setting.version).catch(() => {});
  }
}
