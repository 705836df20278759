/**
 * While this node leads, keeps a two-voter configuration armed: verifies the store, binds both voters, and renews the
 * configuration's key in the store.
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import type { LogIndex, Term } from '../../raft/index.ts';
import { describeFailure, STORE_BACKOFF, BackgroundTask, type WitnessContext } from './context.ts';
import type { WitnessExchange } from './exchange.ts';
import { WitnessKey } from './key.ts';
import { BINDING_KEY, readBinding, encodeBinding, voterIds, type WitnessBinding } from './notes.ts';
import type { StoreChecks } from './store-checks.ts';

export class WitnessArming {
  readonly #context: WitnessContext;
  readonly #exchange: WitnessExchange;
  readonly #storeChecks: StoreChecks;
  readonly #task: BackgroundTask;
  /** Settles when the current attempt has ended. */
  #running: Promise<unknown> = Promise.resolve();
  /** The index of the latest configuration, if this process appended it as leader. */
  #appendedIndex: LogIndex | undefined = undefined;
  /** The key of the configuration that this node was last bound to. */
  lastKey: WitnessKey | undefined;

  constructor(context: WitnessContext, exchange: WitnessExchange, storeChecks: StoreChecks) {
    this.#context = context;
    this.#exchange = exchange;
    this.#storeChecks = storeChecks;
    this.#task = new BackgroundTask(context.node, STORE_BACKOFF);
    const binding = readBinding(context.options.file, context.node.raft.log.lastIndex);
    this.lastKey = binding && new WitnessKey(context, exchange, storeChecks, binding, false);
  }

  /** The key of the latest configuration, if this node is bound to it. */
  get key(): WitnessKey | undefined {
    return this.#context.node.raft.witness.isBound ? this.lastKey : undefined;
  }

  /** Why the leader's last attempt to arm has failed. */
  get problem(): string | undefined {
    return this.#isUpdateNeeded ? this.#task.problem : undefined;
  }

  tick(): void {
    if (this.#isUpdateNeeded) this.#task.run(() => this.update());
  }

  /** Must be called when the latest configuration has changed. */
  configurationChanged(): void {
    const { role, configurationIndex } = this.#context.node.raft;
    this.#appendedIndex = role === 'leader' ? configurationIndex : undefined;
  }

  /**
   * Answers the core's request to close a configuration that this node is not bound to. Restoring an old copy of the directory
   * may have lost the binding, so the peer must confirm that it is unbound too.
   */
  async closeWithoutBinding(): Promise<void> {
    const { node } = this.#context;
    const { term, configurationIndex: index, witness } = node.raft;
    const peer = witness.peer!;
    const isAppendedLocally = this.#appendedIndex === index;
    if (!isAppendedLocally && this.#exchange.latestResponse(peer.id) === undefined) {
      await this.#exchange.send(peer, { kind: 'greet' }).catch(describeFailure);
    }
    if (node.raft.term !== term || node.raft.configurationIndex !== index) return;
    const answer = this.#exchange.latestResponse(peer.id);
    const isPeerUnbound = answer === 'unsupported' || (answer !== undefined && answer.bound !== index);
    node.step({ kind: isAppendedLocally || isPeerUnbound ? 'notArmed' : 'closeFailed' });
  }

  /** Arms the configuration, or drops its key if no witness may be used. Rejects with DqliteError or FileError. */
  update(): Promise<void> {
    const running = this.#running.then(() => (this.#isUpdateNeeded ? this.#update() : undefined));
    this.#running = running.catch(() => {});
    return running;
  }

  /** Durably binds this node to a configuration for the leader of `term`. Rejects if it is already bound to it. */
  async bind(binding: WitnessBinding, term: Term): Promise<WitnessKey> {
    const { node } = this.#context;
    const { witness, configuration } = node.raft;
    const isNew = witness.index !== binding.index && binding.voters === voterIds(configuration);
    if (isNew) node.step({ kind: 'bind', index: binding.index, term });
    if (!isNew || witness.index !== binding.index) throw concurrentChangeError();
    void this.lastKey?.proof.removeProbe();
    const key = (this.lastKey = new WitnessKey(this.#context, this.#exchange, this.#storeChecks, binding, true));
    const written = this.#context.writeIdFile({ [BINDING_KEY]: encodeBinding(binding) });
    key.arming = written.catch(() => {});
    await written;
    return key;
  }

  /** Whether the leader must arm a new key, or abandon the current one. */
  get #isUpdateNeeded(): boolean {
    const { node, setting } = this.#context;
    const { witness } = node.raft;
    if (!witness.mayArm) return false;
    if (this.#isHalfBound || this.#isKeyUnsafe) return true;
    const { key } = this;
    const answer = this.#exchange.latestResponse(witness.peer!.id);
    if (setting?.location === undefined || answer === 'unsupported') return key !== undefined;
    if (key === undefined) return answer !== undefined;
    // Renew a claimed key too. The peer voted for this node without knowing that it had won, and the store may lose that claim.
    return key.binding.version !== setting.version || key.lastStatus === 'missing' || witness.decision !== undefined;
  }

  /** Whether only one of the two voters is bound to the latest configuration. The leader corrects that at once, even if the store is down. */
  get #isHalfBound(): boolean {
    const { witness, configurationIndex } = this.#context.node.raft;
    const answer = this.#exchange.latestResponse(witness.peer!.id);
    return typeof answer === 'object' && (answer.bound === configurationIndex) !== witness.isBound;
  }

  /** Whether either voter has found that both could win the key. The leader then disarms at once. */
  get #isKeyUnsafe(): boolean {
    const { key } = this;
    if (key === undefined) return false;
    const answer = this.#exchange.latestResponse(this.#context.node.raft.witness.peer!.id);
    return key.hazard !== undefined || (typeof answer === 'object' && answer.isKeyUnsafe === true);
  }

  async #update(): Promise<void> {
    const { node, setting } = this.#context;
    const { raft } = node;
    const peer = raft.witness.peer!;
    const answer = this.#exchange.latestResponse(peer.id);
    if (setting?.location === undefined || answer === 'unsupported') return this.#renew();
    if (this.#isHalfBound || this.#isKeyUnsafe) await this.#renew();
    const { location, version } = setting;
    // Keep the old key until the new store is verified, because the peer may still be able to use the old key.
    const storeId = await this.#storeChecks.verify(location, [peer]);
    if (this.key !== undefined && !this.#isUpdateNeeded) return;
    if (this.key !== undefined) await this.#renew();
    if (!raft.witness.mayArm || raft.witness.peer?.id !== peer.id) throw concurrentChangeError();
    const { term, configurationIndex: index, configuration } = raft;
    const binding = { index, version, storeId, voters: voterIds(configuration), location };
    // Bind the follower first. If the follower then fails, this node is still unbound and can demote it without the store.
    await this.#exchange.send(peer, { kind: 'bind', term, binding: encodeBinding(binding) });
    const key = await this.bind(binding, term);
    node.step({ kind: 'arm', index });
    await key.arming;
    if (key.lastStatus !== 'armed')
      throw key.problem === undefined ? concurrentChangeError() : new DqliteError('IO', key.problem);
    await this.#exchange.send(peer, { kind: 'read' });
    node.logger.info({ location, peer: peer.address }, 'the witness is armed');
  }

  /** Appends an identical configuration to get a new key. This works even if the old key cannot be closed. */
  async #renew(): Promise<void> {
    const { node } = this.#context;
    const { key } = this;
    // The new entry cannot commit without the peer. If the peer is down, a takeover or demotion must come first.
    const confirm = async (): Promise<void> => {
      if (!(await this.#context.confirmLeadership()) || !node.raft.witness.mayArm || this.key !== key)
        throw concurrentChangeError();
    };
    const isKeyUsable = (): boolean =>
      key !== undefined && key.problem === undefined && !this.#isKeyUnsafe && node.raft.witness.decision === undefined;
    // The peer needs the old key to take over from a leader whose disk has failed.
    if (isKeyUsable() && !(await node.disk.testWrite()))
      throw new DqliteError('IO', 'the witness was not updated, because the leader cannot write to its disk');
    await confirm();
    if (isKeyUsable()) {
      node.step({ kind: 'willClose' });
      await key!.decide('closed').catch(describeFailure);
      await confirm();
    }
    const error = await new Promise(resolve => node.renewConfiguration(resolve));
    if (error !== undefined) throw concurrentChangeError();
  }
}

const concurrentChangeError = (): DqliteError =>
  new DqliteError('CONFIGURATION', 'the leader or the membership changed while the witness was being updated');
