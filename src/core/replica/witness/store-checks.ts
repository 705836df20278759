/** The tests that a store must pass before the voters rely on it (design rules, "Witness"). */

import { waitAtMost } from '../../../base/host/index.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { RaftPeer } from '../../raft/index.ts';
import { AtomicityTest } from './atomicity-test.ts';
import type { WitnessContext } from './context.ts';
import type { StoreCheckRequest, WitnessExchange } from './exchange.ts';

/** Timeout for a check requested by a peer. It is below the peer's own timeout, so that the peer learns the reason. */
const CHECK_TIMEOUT_MS = 4000;
/** On a slow or throttled store, the atomicity test continues in the background after this time. */
const ATOMICITY_WAIT_MS = 2000;
const MAX_REMEMBERED_TESTS = 16;

export const copiedStoreError = (location: string): DqliteError =>
  new DqliteError('CONFIGURATION', `the members use different copies of the witness ${location}`, {
    hint: 'point all machines at the same server or share',
  });

export class StoreChecks {
  readonly #context: WitnessContext;
  readonly #exchange: WitnessExchange;
  /** By location, oldest first. */
  readonly #atomicityTests = new Map<string, AtomicityTest>();

  constructor(context: WitnessContext, exchange: WitnessExchange) {
    this.#context = context;
    this.#exchange = exchange;
  }

  /** Returns this process's test of the store at `location`. */
  atomicityOf(location: string): AtomicityTest {
    const tests = this.#atomicityTests;
    const test = tests.getOrInsertComputed(location, () => new AtomicityTest(location, () => this.#race(location)));
    if (tests.size > MAX_REMEMBERED_TESTS) tests.delete(tests.keys().next().value!);
    return test;
  }

  /**
   * Verifies that this node and `members` can use the store and all see the same store. With `retest`, they discard the result
   * of their atomicity test. Resolves with the store id. Rejects with DqliteError or FileError.
   */
  async verify(location: string, members: readonly RaftPeer[], retest = false): Promise<string> {
    const [store, { random }] = [this.#context.storeAt(location), this.#context.options];
    const storeId = await store.ensureId(random);
    await this.#verifyCreates(location, retest);
    const probe = await store.createProbe(random);
    try {
      const request = { kind: 'check', location, storeId, probe, retest } as const;
      await Promise.all(members.map(member => this.#exchange.send(member, request)));
    } finally {
      store.removeProbe(probe).catch(() => {});
    }
    return storeId;
  }

  /** Does a member's part of `verify`. Rejects with DqliteError. */
  async answer(request: StoreCheckRequest): Promise<void> {
    const checked = this.#check(request).then(() => true);
    if (await waitAtMost(this.#context.node.clock, CHECK_TIMEOUT_MS, checked)) return;
    throw new DqliteError('TIMEOUT', `the witness ${request.location} did not respond within ${CHECK_TIMEOUT_MS} ms`);
  }

  /** Reads first, so that nothing is written to the mount point of an unmounted share. */
  async #check({ location, storeId, probe, retest }: StoreCheckRequest): Promise<void> {
    const deadlineMs = this.#context.nowMs + ATOMICITY_WAIT_MS;
    const store = this.#context.storeAt(location);
    const [id, hasProbe] = await Promise.all([store.id(), probe === undefined || store.hasProbe(probe)]);
    if (id !== storeId) {
      throw new DqliteError('CONFIGURATION', `it sees another store at ${location} than the leader does`, {
        hint: 'use a bucket, or a share that is mounted on both machines',
      });
    }
    if (!hasProbe) throw copiedStoreError(location);
    await this.#verifyCreates(location, retest === true, deadlineMs);
  }

  /** The sequential test comes first: it never passes by chance, so its failure need not be final. */
  async #verifyCreates(location: string, retest: boolean, deadlineMs = Infinity): Promise<void> {
    const { node, options } = this.#context;
    await this.#context.storeAt(location).verifyStore(options.random);
    if (retest) this.#atomicityTests.delete(location);
    const test = this.atomicityOf(location);
    const waitMs = Math.min(ATOMICITY_WAIT_MS, deadlineMs - this.#context.nowMs);
    // SeaweedFS takes seconds for each round. Waiting for the same run again would leave a promoted pair unarmed for longer.
    if (!test.isRunning) await waitAtMost(node.clock, Math.max(0, waitMs), test.run());
    if (test.failure !== undefined) throw test.failure;
  }

  async #race(location: string): Promise<boolean[]> {
    const { node, options } = this.#context;
    return node.isStopped ? [] : this.#context.storeAt(location).raceCreates(options.random);
  }
}
