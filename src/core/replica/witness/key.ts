/** A bound configuration's key in the witness store. Arms, claims and closes it for the core, and monitors it. */

import { DqliteError } from '../../../base/lib/errors.ts';
import type { WitnessDecision } from '../../raft/index.ts';
import { CHECK_INTERVAL_MS, describeFailure, STORE_BACKOFF, BackgroundTask, type WitnessContext } from './context.ts';
import type { WitnessExchange } from './exchange.ts';
import type { WitnessBinding } from './notes.ts';
import { SameStoreProof } from './same-store-proof.ts';
import { copiedStoreError, type StoreChecks } from './store-checks.ts';
import type { WitnessKeyStatus } from './store.ts';

/** The cluster is down until a claim succeeds, so claims are retried more often than other requests. */
const CLAIM_BACKOFF = { firstMs: 100, maxMs: 2000 };
/** A store that throttles concurrent creates may never finish the atomicity test. */
const ATOMICITY_BACKOFF = { firstMs: 5000, maxMs: 3_600_000 };
/** How long a follower gives the leader to arm a new binding before it reads the key on its own. */
const ARMING_GRACE_MS = 10_000;

export class WitnessKey {
  readonly binding: WitnessBinding;
  readonly proof: SameStoreProof;
  readonly #context: WitnessContext;
  readonly #storeChecks: StoreChecks;
  readonly #checkTask: BackgroundTask;
  readonly #claimTask: BackgroundTask;
  readonly #atomicityTask: BackgroundTask;
  /** The key's status in the store's last response; undefined before the first response. */
  lastStatus: WitnessKeyStatus['kind'] | undefined = undefined;
  #readProblem: string | undefined = undefined;
  /** Why the last create request failed. Only a successful create clears it. */
  #createProblem: string | undefined = undefined;
  /** Whether this process has verified that the store rejects a duplicate create. Credentials and mounts can change at a restart. */
  #isStoreVerified: boolean;
  /** Settles when the leader's attempt to arm has ended. */
  arming: Promise<void> = Promise.resolve();

  /** `isNew` is true if the configuration is about to be armed. */
  constructor(
    context: WitnessContext,
    exchange: WitnessExchange,
    storeChecks: StoreChecks,
    binding: WitnessBinding,
    isNew: boolean,
  ) {
    this.binding = binding;
    this.proof = new SameStoreProof(context, exchange, binding, () => {
      this.#isStoreVerified = false;
      this.#checkSoon();
    });
    this.#context = context;
    this.#storeChecks = storeChecks;
    this.#atomicityTask = new BackgroundTask(context.node, ATOMICITY_BACKOFF);
    this.#checkTask = new BackgroundTask(context.node, STORE_BACKOFF);
    this.#claimTask = new BackgroundTask(context.node, CLAIM_BACKOFF);
    this.#isStoreVerified = isNew;
    if (isNew) this.#checkTask.dueMs = context.nowMs + ARMING_GRACE_MS;
  }

  get isStoreVerified(): boolean {
    return this.#isStoreVerified;
  }

  /** Why the store is failing, or why its response cannot be used. */
  get problem(): string | undefined {
    const { hazard } = this;
    return hazard === undefined ? (this.#readProblem ?? this.#createProblem) : describeFailure(hazard);
  }

  /** Why both voters could win this key. This node then proposes no decision, but still honors an existing one. */
  get hazard(): DqliteError | undefined {
    const { location } = this.binding;
    return this.proof.isRefuted ? copiedStoreError(location) : this.#storeChecks.atomicityOf(location).failure;
  }

  tick(): void {
    const { witness, leader } = this.#context.node.raft;
    this.#checkTask.run(() => this.#check(), CHECK_INTERVAL_MS);
    if (!this.#isUsable || witness.decision !== undefined) return;
    this.#testAtomicity();
    if (leader !== undefined) this.proof.tick();
  }

  get #isUsable(): boolean {
    return this.lastStatus === 'armed' && this.problem === undefined && this.#isStoreVerified;
  }

  /** Reads the key at the start and then every minute, to find a late claim, a lost record or a failing store. */
  async #check(): Promise<void> {
    if (this.#isUsable) {
      if (this.#context.node.raft.witness.decision !== undefined) return;
      const store = this.#context.storeAt(this.binding.location);
      if (await store.isUndecided(this.binding).catch(() => false)) return;
      this.#isStoreVerified = false;
    }
    await this.decide();
    if (!this.#isStoreVerified || this.#createProblem !== undefined) await this.#verifyStore();
  }

  /** Tests a store that was set up before this process started, or finishes a test that errors have interrupted. */
  #testAtomicity(): void {
    const test = this.#storeChecks.atomicityOf(this.binding.location);
    if (test.isFinished) return;
    this.#atomicityTask.run(async () => {
      await test.run();
      if (!test.isFinished) throw new DqliteError('IO', 'the store did not answer concurrent creates');
    });
  }

  async #verifyStore(): Promise<void> {
    try {
      await this.#context.storeAt(this.binding.location).verifyStore(this.#context.options.random);
      [this.#isStoreVerified, this.#createProblem] = [true, undefined];
    } catch (error) {
      this.#createProblem = describeFailure(error);
      this.#checkSoon();
      throw error;
    }
  }

  /** Schedules an early check, to learn when the store works again and whether a failed request took effect. */
  #checkSoon(): void {
    if (this.#checkTask.problem === undefined)
      this.#checkTask.dueMs = Math.min(this.#checkTask.dueMs, this.#context.nowMs + STORE_BACKOFF.firstMs);
  }

  /** Must be called at every tick while the peer is lost. */
  peerLost(): void {
    const { node } = this.#context;
    if (node.raft.witness.isArmed) node.guardedStep({ kind: 'peerLost' });
    else if (this.lastStatus === undefined) this.#claimTask.run(() => this.decide());
  }

  /** Carries out a `witnessRequest` output of the core. */
  request(action: 'arm' | 'claim' | 'close'): void {
    const { node } = this.#context;
    if (action === 'claim') this.#claimTask.run(() => this.decide(node.raft.id));
    else if (action === 'close') this.#close().catch((error: unknown) => node.fail(error));
    else this.arming = this.#arm();
  }

  /**
   * Proposes a decision, if given, and passes the store's decision to the core. Rejects with DqliteError if the store
   * fails, or if its response cannot be trusted.
   */
  async decide(proposal?: WitnessDecision): Promise<void> {
    const { node } = this.#context;
    const { index, location } = this.binding;
    if (proposal !== undefined && !this.#isStoreVerified) await this.#verifyStore();
    const { hazard } = this;
    if (proposal !== undefined && hazard !== undefined) {
      await this.decide();
      throw hazard;
    }
    try {
      const reading = await this.#context.storeAt(location).decide(this.binding, proposal, node.raft.commitIndex);
      // If this node is missing entries that it had when it claimed, its directory is an old copy.
      const isOldCopy =
        reading.kind === 'armed' && reading.decision === node.raft.id && reading.committed > node.raft.storedIndex;
      this.lastStatus = isOldCopy ? 'superseded' : reading.kind;
      if (reading.kind !== 'armed' || isOldCopy) throw unusableKeyError(this.lastStatus, location);
      this.#readProblem = undefined;
      if (proposal !== undefined) this.#createProblem = undefined;
      if (this.#isStoreVerified && this.#createProblem === undefined)
        this.#checkTask.dueMs = this.#context.nowMs + CHECK_INTERVAL_MS;
      node.guardedStep({ kind: 'witnessAnswered', index, decision: reading.decision });
    } catch (error) {
      this.#readProblem = describeFailure(error);
      if (proposal !== undefined) this.#createProblem = this.#readProblem;
      this.#checkSoon();
      throw error;
    }
  }

  /** Creates the arming record. It is never retried: a retry could recreate the record in a store emptied after a decision. */
  async #arm(): Promise<void> {
    try {
      await this.#context.storeAt(this.binding.location).arm(this.binding).catch(describeFailure);
      await this.decide();
    } catch (error) {
      this.#context.node.guard(() => describeFailure(error));
    }
  }

  async #close(): Promise<void> {
    const { node } = this.#context;
    const { term } = node.raft;
    await this.arming;
    // Closing disables failover, so first confirm that this node can write and that the peer is up. If the peer is down, this
    // waits until a claim is decided.
    const leads = (await node.disk.testWrite()) && (await this.#context.confirmLeadership());
    const isWaiting = (): boolean =>
      node.raft.term === term && node.raft.witness.isBound && node.raft.witness.index === this.binding.index;
    if (leads && isWaiting()) await this.decide('closed').catch(describeFailure);
    if (isWaiting()) node.guardedStep({ kind: 'closeFailed' });
  }
}

function unusableKeyError(kind: WitnessKeyStatus['kind'], location: string): DqliteError {
  if (kind === 'missing') {
    return new DqliteError('IO', `the witness ${location} has no arming record for the current voters`, {
      hint: 'check that the share is mounted, and that no lifecycle rule deletes its objects',
    });
  }
  if (kind === 'retired') {
    return new DqliteError(
      'CONFIGURATION',
      `the witness ${location} shows that "recover" has run on a directory of this cluster`,
    );
  }
  return new DqliteError(
    'CONFIGURATION',
    `the witness ${location} shows that this node is missing entries of the cluster`,
    {
      hint: 'if both voters were restored from old copies, run "dqlite-node cluster witness" with this location again',
    },
  );
}
