/**
 * Keeps proving that both voters of a key use one store. A copy of the store has the same id and records, so each voter creates
 * a new object, and asks its peer to read it.
 */

import { BackgroundTask, describeFailure, STORE_BACKOFF, type WitnessContext } from './context.ts';
import type { WitnessExchange } from './exchange.ts';
import type { WitnessBinding } from './notes.ts';
import { unknownStoreError } from './store.ts';

/** Leaves 5 s for the requests, so that there is a proof in every minute. */
const PROOF_INTERVAL_MS = 55_000;

export class SameStoreProof {
  readonly #context: WitnessContext;
  readonly #exchange: WitnessExchange;
  readonly #binding: WitnessBinding;
  readonly #onStoreFailed: () => void;
  readonly #task: BackgroundTask;
  /** The last probe. It is kept until the next proof, because the peer may still read it after the request has failed. */
  #probe: string | undefined = undefined;
  #createdMs = 0;
  #hasWarnedAboutProbe = false;
  /** Whether either voter has missed the other's probe. This is final for the key, because each copy can get a decision. */
  isRefuted = false;

  /** `onStoreFailed` is called when this node cannot create its probe. */
  constructor(context: WitnessContext, exchange: WitnessExchange, binding: WitnessBinding, onStoreFailed: () => void) {
    this.#context = context;
    this.#exchange = exchange;
    this.#binding = binding;
    this.#onStoreFailed = onStoreFailed;
    this.#task = new BackgroundTask(context.node, STORE_BACKOFF);
  }

  /** Why the last proof could not be completed. */
  get problem(): string | undefined {
    return this.#task.problem;
  }

  /** Must be called at every tick while the key is armed and usable. */
  tick(): void {
    this.#task.run(() => this.#prove(), PROOF_INTERVAL_MS);
  }

  /** Resolves with whether this node can read the peer's probe. Rejects with DqliteError. */
  async answer(probe: string): Promise<boolean> {
    const store = this.#context.storeAt(this.#binding.location);
    if (await store.hasProbe(probe)) return true;
    // An unmounted share is not a copy, and may be mounted again at any time.
    await this.#checkStoreId();
    if (await store.hasProbe(probe)) return true;
    this.isRefuted = true;
    return false;
  }

  /** Removes the last probe. A failure is only logged, and only once, because failover still works. Never rejects. */
  async removeProbe(): Promise<void> {
    const { node } = this.#context;
    const probe = this.#probe;
    this.#probe = undefined;
    try {
      if (probe !== undefined) await this.#context.storeAt(this.#binding.location).removeProbe(probe);
    } catch (error) {
      if (this.#hasWarnedAboutProbe || node.isStopped) return;
      this.#hasWarnedAboutProbe = true;
      const message = 'test objects accumulate in the witness: allow this node to delete them';
      node.guard(() => node.logger.warn({ error: describeFailure(error) }, message));
    }
  }

  async #prove(): Promise<void> {
    const peer = this.#context.node.raft.witness.peer!;
    // An early retry uses the same probe, because the peer may still be reading it.
    if (this.#probe === undefined || this.#context.nowMs - this.#createdMs >= PROOF_INTERVAL_MS)
      await this.#replaceProbe();
    const { hasProbe } = await this.#exchange.send(peer, {
      kind: 'greet',
      probe: this.#probe,
      index: this.#binding.index,
    });
    if (hasProbe === false) this.isRefuted = true;
  }

  async #replaceProbe(): Promise<void> {
    try {
      await this.#checkStoreId();
      // Create first: on a full volume, the removal would free just enough space.
      const probe = await this.#context.storeAt(this.#binding.location).createProbe(this.#context.options.random);
      void this.removeProbe();
      this.#probe = probe;
      this.#createdMs = this.#context.nowMs;
    } catch (error) {
      this.#onStoreFailed();
      throw error;
    }
  }

  async #checkStoreId(): Promise<void> {
    const { location, storeId } = this.#binding;
    if ((await this.#context.storeAt(location).id()) !== storeId) throw unknownStoreError(location);
  }
}
