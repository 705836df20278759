/**
 * Keeps a sole voter from leading after startup until there is evidence that its directory is not an old copy (design rules,
 * "Witness"). The evidence comes from the store or from another member.
 */

import { sleep } from '../../../base/host/index.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { markExcluded } from '../exclusion.ts';
import { describeFailure, BackgroundTask, type WitnessContext } from './context.ts';
import type { WitnessExchange } from './exchange.ts';
import type { ConfigurationRecorder } from './configuration-recorder.ts';
import { RECOVERED_KEY, type WitnessSetting } from './notes.ts';

const BACKOFF = { firstMs: 500, maxMs: 5000 };

/** Whether this node's directory is current or an old copy; undefined if there is no evidence either way. */
type DirectoryStatus = 'current' | 'old' | undefined;

export class StalenessCheck {
  readonly #context: WitnessContext;
  readonly #exchange: WitnessExchange;
  readonly #recorder: ConfigurationRecorder;
  readonly #task: BackgroundTask;
  #onAttemptEnded: () => void = () => {};
  /** Resolves when the first attempt has ended. */
  readonly firstAttempt: Promise<void> = new Promise(resolve => (this.#onAttemptEnded = resolve));
  #isBehindMember = false;
  /** The setting version for which the store showed a configuration newer than this node's. */
  #supersededVersion: number | undefined = undefined;
  /** A superseded setting, until the store has shown why it is superseded. */
  #supersededSetting: WitnessSetting | undefined = undefined;

  constructor(context: WitnessContext, exchange: WitnessExchange, recorder: ConfigurationRecorder) {
    this.#context = context;
    this.#exchange = exchange;
    this.#recorder = recorder;
    this.#task = new BackgroundTask(context.node, BACKOFF);
  }

  /** Whether the directory is known to be an old copy. The store's verdict expires when the setting changes. */
  get isStaleCopy(): boolean {
    return this.#isBehindMember || this.#supersededVersion === this.#settingVersion;
  }

  /** Why the check has not passed yet. */
  get problem(): string | undefined {
    return this.#task.problem;
  }

  /** Must be called at every tick while `witness.isHeld` keeps this node from leading. */
  tick(): void {
    this.#task.run(() => this.#check().finally(this.#onAttemptEnded));
  }

  get #settingVersion(): number {
    return this.#context.setting?.version ?? 0;
  }

  /** Stops this node for good if `recover` or a restore has superseded `setting`. Rejects with DqliteError if the store fails. */
  async #stopIfReplaced(setting: WitnessSetting | undefined): Promise<void> {
    const { node, options } = this.#context;
    if (setting?.location === undefined || !(await this.#context.storeAt(setting.location).isReplaced(setting.version)))
      return;
    const error = await markExcluded(options.file, { id: node.raft.id, address: node.raft.address });
    node.fail(error);
    throw error;
  }

  async #check(): Promise<void> {
    const { node, otherMembers, options, setting } = this.#context;
    const { raft } = node;
    const version = this.#settingVersion;
    let storeProblem: string | undefined;
    const fromStore = this.#recorder.newestIndex().then(
      (newest): DirectoryStatus => (newest > raft.configurationIndex ? 'old' : 'current'),
      (error: unknown) => void (storeProblem = describeFailure(error)),
    );
    const fromMembers = otherMembers.map(member =>
      this.#exchange.send(member, { kind: 'greet' }).then(
        ({ committed }): DirectoryStatus => (committed > raft.log.lastIndex ? 'old' : 'current'),
        (error: unknown) => void describeFailure(error),
      ),
    );
    // Once the store has answered, wait only briefly for members, so that a machine that is off does not delay startup.
    const memberTimeout = fromStore.then(verdict =>
      verdict === undefined
        ? new Promise<never>(() => {})
        : sleep(node.clock, 2 * options.heartbeatMs).then(() => undefined),
    );
    const verdicts = await Promise.all([
      fromStore,
      ...fromMembers.map(verdict => Promise.race([verdict, memberTimeout])),
    ]);
    if (verdicts[0] === 'old') {
      this.#supersededVersion = version;
      this.#supersededSetting ??= setting;
    }
    this.#isBehindMember ||= verdicts.includes('old', 1);
    await this.#stopIfReplaced(this.#supersededSetting);
    this.#supersededSetting = undefined;
    if (this.isStaleCopy)
      throw new DqliteError('CONFIGURATION', 'its directory is an old copy: the cluster has committed later entries');
    if (version !== this.#settingVersion) return this.#check();
    // Lead without evidence after `recover`, without other members, or without a setting (probably the option's first use).
    const mustWait =
      version > 0 && otherMembers.length > 0 && options.file.note(RECOVERED_KEY) !== String(raft.configurationIndex);
    if (mustWait && !verdicts.includes('current')) {
      throw new DqliteError('IO', `it cannot tell whether its directory is an old copy, because ${storeProblem}`);
    }
    node.step({ kind: 'release' });
    // Make requests wait for the election instead of failing, as after any start of a sole voter.
    if (raft.isOnlyVoter && raft.leader === undefined) node.engine.electionWon();
  }
}
