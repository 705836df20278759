/** The application's handle to a database that is open in the node's thread. */

import { runAsActive } from './activity.ts';
import type { DriverArguments, CallReply, DriverMethod, OpenRequest, MethodResult, ReplicaState } from './messages.ts';
import { unwrapReply, type NodeThreadProxy } from './node.ts';
import { applicationTimeZone } from './time-zone.ts';

export class DatabaseHandle {
  /** Whether the last reply reported an open transaction on the leader. A local transaction opens one to hold the write lock. */
  inTransaction = false;
  /** Whether the leader that served the last call runs C dqlite. */
  leaderRunsC = false;
  isClosed = false;
  readonly #thread: NodeThreadProxy;
  readonly #id: number;
  readonly #database: string;
  #timeZone: string | undefined = undefined;

  static open(thread: NodeThreadProxy, request: OpenRequest): DatabaseHandle {
    const handle = new DatabaseHandle(thread, request, thread.rpc.callSync(thread.livenessCheck(), 'open', request));
    thread.isBehindByDatabase.set(request.database, true);
    return handle;
  }

  /** `opened` is the reply to `open`. Throws SqlFailure if that call failed. */
  constructor(thread: NodeThreadProxy, { database }: OpenRequest, opened: CallReply) {
    this.#thread = thread;
    this.#database = database;
    this.#id = unwrapReply(opened) as number;
  }

  /** Whether the local replica may be missing writes that the application made through any handle. */
  get isReplicaBehind(): boolean {
    return this.#thread.isBehindByDatabase.get(this.#database)!;
  }

  /** Catches up with what other processes and threads of this machine have committed. */
  catchUpWithSiblings(): void {
    if (!this.#isChangedBySiblings()) return;
    this.call('refresh');
    this.#thread.changedBySiblings.delete(this.#database);
  }

  #isChangedBySiblings(): boolean {
    const { siblings, changedBySiblings } = this.#thread;
    if (siblings === undefined) return false;
    if (siblings.hasNewCommits(this.#database)) changedBySiblings.add(this.#database);
    return changedBySiblings.has(this.#database);
  }

  /**
   * Returns `current` if the replica has every write that was acknowledged before the running callback began, and the
   * writes of this thread and its siblings since then. Throws SqlFailure if there is no leader.
   */
  confirm(needsReplica: boolean): ReplicaState {
    const { confirmations, changedBySiblings, observesAllCommits } = this.#thread;
    const isKnownBehind = this.#isChangedBySiblings() || this.isReplicaBehind;
    if (observesAllCommits && !isKnownBehind) return 'current';
    const known = confirmations.get(this.#database);
    const isReusable = known === 'current' ? !isKnownBehind : !needsReplica;
    if (known !== undefined && isReusable) return known;
    const state = this.call('confirm', needsReplica);
    confirmations.set(this.#database, state);
    if (state === 'current') changedBySiblings.delete(this.#database);
    return state;
  }

  /** Makes the next local read confirm again, because the replica was replaced or the leader has returned newer rows. */
  discardConfirmation(): void {
    const { confirmations } = this.#thread;
    if (confirmations.get(this.#database) === 'current') confirmations.delete(this.#database);
  }

  /** Blocks until the node's thread responds. Throws SqlFailure. */
  call<M extends DriverMethod>(method: M, ...values: DriverArguments<M>): MethodResult<M> {
    this.#sendTimeZone();
    const entry = this.#thread.isLockedByEmbed(this.#database) ? 'callUnderEmbedLock' : 'call';
    const reply = this.#thread.rpc.callSync(this.#thread.livenessCheck(), entry, this.#id, method, ...values);
    return this.#applyReply(reply) as MethodResult<M>;
  }

  /** Like `call`, without blocking. */
  async callAsync<M extends DriverMethod>(method: M, ...values: DriverArguments<M>): Promise<MethodResult<M>> {
    this.#sendTimeZone();
    const reply = await this.#thread.request(rpc => rpc.call('call', this.#id, method, ...values));
    return this.#applyReply(reply) as MethodResult<M>;
  }

  /** The application can change `TZ` while it runs. */
  #sendTimeZone(): void {
    const timeZone = applicationTimeZone();
    if (timeZone !== this.#timeZone) this.#thread.rpc.send('setTimeZone', this.#id, timeZone);
    this.#timeZone = timeZone;
  }

  #applyReply(reply: CallReply): unknown {
    this.inTransaction = reply.inTransaction;
    this.leaderRunsC = reply.leaderRunsC;
    this.#thread.isBehindByDatabase.set(this.#database, reply.isReplicaBehind);
    if (reply.mayHaveCommitted === true) this.#thread.siblings?.recordCommit(this.#database);
    return unwrapReply(reply);
  }

  /** Acquires a distributed lock. Marks the replicas of other databases as stale: the previous owner may have written to them. */
  lock(...values: DriverArguments<'lock'>): void {
    this.call('lock', ...values);
    const { isBehindByDatabase: behind } = this.#thread;
    for (const database of behind.keys()) if (database !== this.#database) behind.set(database, true);
  }

  /** Warns in the background if `sql` depends on the time zone, and the leader can only use a different one. */
  checkTimeZone(sql: string): void {
    this.#thread.timeZone.checkSql(this.#database, sql);
  }

  /** Runs a local statement under the write lock, and signals the activity to the node's thread. */
  runAsActive<T>(statement: () => T): T {
    return runAsActive(this.#thread.threadStatus, this.#id, statement);
  }

  close(): void {
    this.isClosed = true;
    this.inTransaction = false;
    this.call('close');
  }
}
