/** Records each committed configuration in the store, so that an old copy of a directory can be recognized. */

import type { LogIndex } from '../../raft/index.ts';
import type { WitnessArming } from './arming.ts';
import { describeFailure, STORE_BACKOFF, BackgroundTask, type WitnessContext } from './context.ts';
import { ORIGIN_CLOSED_KEY, voterIds } from './notes.ts';
import { closeOriginalClusterKey, fenceOriginalSurvivor } from './retire.ts';
import { unknownStoreError, WitnessStore } from './store.ts';

export class ConfigurationRecorder {
  readonly #context: WitnessContext;
  readonly #arming: WitnessArming;
  readonly #task: BackgroundTask;
  /** The version of the setting and the index of the configuration that this node has last recorded. */
  #lastRecorded = '';
  /** The same for the configuration that it last had to record. */
  #lastWanted = '';

  constructor(context: WitnessContext, arming: WitnessArming) {
    this.#context = context;
    this.#arming = arming;
    this.#task = new BackgroundTask(context.node, STORE_BACKOFF);
  }

  /** Why the last attempt to record a configuration failed; undefined if it succeeded. */
  get problem(): string | undefined {
    return this.#task.problem;
  }

  /** Must be called at every tick while this node leads. */
  tick(): void {
    const { setting, node } = this.#context;
    const index = node.raft.committedConfigurationIndex;
    if (setting?.location === undefined) return;
    const { version, location } = setting;
    const wanted = `${version} ${index}`;
    if (wanted === this.#lastRecorded) return;
    // Until a takeover is recorded, an old copy of the survivor can repeat it. So ignore the backoff of earlier failures.
    if (wanted !== this.#lastWanted) this.#task.reset();
    this.#lastWanted = wanted;
    const voters = voterIds(node.raft.committedConfiguration);
    this.#task.run(async () => {
      const store = await this.#verifiedStore(version, location);
      await store.recordCommitted(version, index, voters);
      await this.#closeOriginalClusterKey(location);
      this.#lastRecorded = wanted;
      // Ignore pruning failures: old records are harmless, and the credentials may not allow deletion.
      await Promise.all([store.prune(version), store.pruneProbes()]).catch(describeFailure);
    });
  }

  /** Resolves with the index of the newest recorded configuration. Rejects with DqliteError if the store has none. */
  async newestIndex(): Promise<LogIndex> {
    const { setting, options } = this.#context;
    // Without a setting, any record in the store means that a witness was set up after this directory was last written.
    if (setting === undefined)
      return (await this.#context.storeAt(options.configuredLocation!).newestVersion()) === undefined ? 0 : Infinity;
    const { version, location } = setting;
    // The witness is turned off, as learned from another member, so there is no record to compare with.
    if (location === undefined) return 0;
    const newest = await (await this.#verifiedStore(version, location)).newestIndex(version);
    if (newest === 0) throw unknownStoreError(location);
    return newest;
  }

  /** Resolves with the store. Rejects if its id differs from the one in this node's binding, as when a share is not mounted. */
  async #verifiedStore(version: number, location: string): Promise<WitnessStore> {
    const store = this.#context.storeAt(location);
    const binding = this.#arming.lastKey?.binding;
    if (binding?.version === version && (await store.id()) !== binding.storeId) throw unknownStoreError(location);
    return store;
  }

  /** On a restored cluster, closes the witness key of the original cluster, and fences its survivor if this node replaces it. */
  async #closeOriginalClusterKey(location: string): Promise<void> {
    const { node, options } = this.#context;
    const cluster = options.restoredFrom();
    if (cluster === undefined || options.file.note(ORIGIN_CLOSED_KEY) === cluster) return;
    const openStore = (): WitnessStore => new WitnessStore(location, cluster, options.open, node.clock);
    if (options.replacesOrigin()) await fenceOriginalSurvivor(openStore());
    const warning = await closeOriginalClusterKey(openStore());
    const message = 'the cluster that this one was restored from may still be running';
    if (warning !== undefined) node.logger.warn({ cluster, warning }, message);
    await this.#context.writeIdFile({ [ORIGIN_CLOSED_KEY]: cluster });
  }
}
