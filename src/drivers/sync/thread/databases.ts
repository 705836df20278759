/**
 * Manages the databases that a synchronous application has opened, and handles its calls. This class owns neither a
 * thread nor a node, so the simulator can run it too.
 */

import { sleep } from '../../../base/host/index.ts';
import type { MessagePort } from '../../../base/host/mailbox.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { Client } from '../../../client/index.ts';
import { STORED_ROW_OPTIONS } from '../../../client/internal.ts';
import type { Node } from '../../../node/index.ts';
import { runningNodeOf } from '../../../node/node.ts';
import type { SharedExpiry } from '../lock-signal.ts';
import type {
  CallReply,
  BeginResult,
  CallError,
  OpenRequest,
  DriverArguments,
  DriverMethod,
  MethodResult,
  ReplicaState,
} from '../replicated/messages.ts';
import { Int32Ids } from '../int32-ids.ts';
import type { WatchOptions } from '../types.ts';
import { ReplicaSelector, type ReplicaSource } from './replicas.ts';
import { toCallError } from './failures.ts';
import { startFeed } from './feed.ts';
import type { Freshness } from './freshness.ts';
import type { PinnedReplicaVersion, DriverReplica } from './driver-replica.ts';
import { checkWriteLockNotOwn, createEmbedHolder, findWriteLockHolder, type LockHolder } from './own-locks.ts';
import { knownOutageError, ReadConfirmer } from './read-confirmer.ts';
import { SoleVoterMonitor } from './sole-voter.ts';
import { DriverSession, sendTimeZone, type CallEffects, type SessionHost } from './session.ts';
import { STARTUP_TIMEOUT_MS } from '../replicated/options.ts';

const RETRY_MS = 50;
/** The minimum wait for a leader. It applies even if the application does not want to wait for locks. */
const MIN_LEADER_WAIT_MS = 5000;
/** The minimum `timeout` that enables `STARTUP_TIMEOUT_MS`. An application with a shorter timeout expects lock errors. */
const STARTUP_WAIT_THRESHOLD_MS = 5000;
/** The minimum time that a call waits for the replica, regardless of its `timeout`. */
const MIN_CATCH_UP_WAIT_MS = 1000;
/** A change feed that finds no node for this long emits an error, which may end the application. */
const FEED_LEADER_WAIT_MS = 30_000;

/** The calls that need a leader, and fail immediately in a known outage unless a transaction is open. */
const FAIL_FAST_METHODS: ReadonlySet<DriverMethod> = new Set([
  ...(['run', 'rows', 'iterate', 'script'] as const),
  ...(['begin', 'blockWriters', 'file', 'export'] as const),
]);

/** Access to this machine's node, from a primary or a secondary process. */
export interface NodeAccess extends SessionHost, ReplicaSource {
  /** Returns undefined if the node runs in another process or thread. */
  node(): Node | undefined;
  /** Keeps calling `tryStartNode` while no leader responds. Returns a function that stops the attempts. */
  startNodeIfLost(): () => void;
  /** Asks the node of this machine whether it knows a leader, if it runs in another process or thread. Never rejects. */
  nodeKnowsLeader?(): Promise<boolean>;
  /** Tells the application's thread whether this thread's node is the leader and the only voter. */
  publishSoleVoter?(isSoleVoter: boolean): void;
  /** Streams a database from the leader to a new file. Simulated processes have no files. */
  export?(database: string, path: string): Promise<void>;
}

interface OpenDatabase extends LockHolder {
  readonly id: number;
  readonly session: DriverSession;
  readonly database: string;
  readonly isAsync: boolean;
  /** The version that is pinned for the application's transaction. */
  pinnedVersion: PinnedReplicaVersion | undefined;
}

type CallHandlers = {
  [M in DriverMethod]: (opened: OpenDatabase, ...values: DriverArguments<M>) => Promise<MethodResult<M>>;
};

type Timeouts = Pick<DriverSession, 'timeoutMs' | 'minWaitMs'>;

const leaderWaitMsOf = ({ timeoutMs, minWaitMs }: Timeouts): number =>
  Math.max(timeoutMs, minWaitMs, MIN_LEADER_WAIT_MS);

export class OpenDatabases {
  readonly #access: NodeAccess;
  readonly #clock: NodeAccess['clock'];
  readonly #databases = new Map<number, OpenDatabase>();
  readonly #byName = new Map<string, readonly OpenDatabase[]>();
  /** Has an entry for a database only during `callUnderEmbedLock`. */
  readonly #embedHolders = new Map<string, LockHolder>();
  readonly #replicas: ReplicaSelector;
  readonly #confirmer: ReadConfirmer;
  readonly #soleVoter: SoleVoterMonitor;
  readonly #ids = new Int32Ids(this.#databases);
  #isStarting = true;
  #isExiting = false;

  constructor(access: NodeAccess) {
    this.#access = access;
    this.#clock = access.clock;
    this.#replicas = new ReplicaSelector(access);
    this.#confirmer = new ReadConfirmer(access);
    this.#soleVoter = new SoleVoterMonitor(isSoleVoter => access.publishSoleVoter?.(isSoleVoter));
  }

  /** Replaces the long startup timeouts with the normal ones, because the application may now be serving requests. */
  markStarted(): void {
    this.#isStarting = false;
    for (const { session } of this.#databases.values()) session.minWaitMs = 0;
  }

  /** Makes calls wait for a leader even in a known outage, because an exit handler cannot retry later. */
  markExiting(): void {
    this.#isExiting = true;
  }

  /** Tells the leader that the application's transaction is still active. */
  keepAlive(id: number): void {
    const opened = this.#databases.get(id);
    // If this fails, the application gets an error at COMMIT.
    if (opened?.pinnedVersion !== undefined) opened.session.keepAlive().catch(() => {});
  }

  setTimeZone(id: number, name: string): void {
    const opened = this.#databases.get(id);
    if (opened !== undefined) opened.session.timeZone = name;
  }

  /** Shares the database's replica over `port`. If there is none, closes the port, so reads go to the leader. */
  share(database: string, port: MessagePort): void {
    const replica = this.#replicaOf(database);
    if (replica === undefined) port.close();
    else replica.share(database, port);
  }

  /** Returns the replica to read. Checks for a local node each time, because this process may have taken over the node. */
  #replicaOf(database: string): DriverReplica | undefined {
    const node = this.#access.node();
    if (node !== undefined) this.#replicas.useNodeReplica(node, database);
    return this.#replicas.replicaFor(database);
  }

  readonly #handlers: CallHandlers = {
    run: ({ session }, sql, values) => session.run(sql, values),
    rows: ({ session }, sql, values, limit) => session.rows(sql, values, limit),
    iterate: ({ session }, sql, values) => session.iterate(sql, values),
    more: ({ session }, cursor) => session.fetchBatch(cursor),
    stop: ({ session }, cursor) => session.closeCursor(cursor),
    script: ({ session }, sql) => session.script(sql),
    ensureReplica: opened => this.#ensureReplica(opened),
    refresh: ({ database }) => this.#refreshReplica(database),
    confirm: (opened, needsReplica) => this.#confirm(opened, needsReplica),
    setLockTimeout: (opened, timeoutMs) => this.#setLockTimeout(opened, timeoutMs),
    begin: (opened, needsReplica) => this.#begin(opened, needsReplica),
    commit: ({ session, pinnedVersion }, shipped) => session.commit(shipped, pinnedVersion!.index),
    rollBack: ({ session }, counters, isFailedCommit) => session.rollBack(counters, isFailedCommit),
    blockWriters: ({ session }) => session.blockWriters(),
    unblockWriters: ({ session }) => session.unblockWriters(),
    lock: (opened, name, expiry) => this.#lock(opened, name, expiry),
    unlock: (opened, name) => this.#unlock(opened, name),
    file: ({ session, database }) => session.file(database),
    watch: (opened, options, port) => this.#watch(opened, options, port),
    export: ({ database }, path) => this.#access.export!(database, path),
    close: opened => this.#close(opened),
  };

  /** Handles one call from the application's thread. Never rejects. */
  async call<M extends DriverMethod>(id: number, method: M, ...values: DriverArguments<M>): Promise<CallReply> {
    const opened = this.#databases.get(id)!;
    const { database, isAsync } = opened;
    const work = (): Promise<unknown> => this.#handlers[method](opened, ...values);
    // Pass no database to `respond`: no read follows a close, so the replica does not need to catch up.
    if (method === 'close') return this.respond(work);
    if (this.#access.node() === undefined && !isAsync) this.#replicas.recordUse(database);
    // The local node learns of an election before the search for a leader does.
    if (this.#mayFailFast(opened, method, values[0]) && !(await this.#nodeKnowsLeader())) return this.#failFast(opened);
    const replied = method === 'confirm' ? this.#respondToConfirm(work, opened) : this.respond(work, opened);
    opened.lastCall = replied;
    const reply = await replied;
    this.#trackOutage(reply, opened);
    return reply;
  }

  /** Like `call`, while `embed`'s client in the application's thread holds the database's write lock. */
  async callUnderEmbedLock<M extends DriverMethod>(
    id: number,
    method: M,
    ...values: DriverArguments<M>
  ): Promise<CallReply> {
    const { database } = this.#databases.get(id)!;
    this.#embedHolders.set(database, createEmbedHolder());
    try {
      return await this.call(id, method, ...values);
    } finally {
      this.#embedHolders.delete(database);
    }
  }

  #isKnownOutage(timeouts: Timeouts, isAsync: boolean): boolean {
    return !isAsync && !this.#isExiting && this.#confirmer.isKnownOutage(leaderWaitMsOf(timeouts));
  }

  #mayFailFast({ session, isAsync }: OpenDatabase, method: DriverMethod, firstArgument: unknown): boolean {
    if (!this.#isKnownOutage(session, isAsync)) return false;
    const sql = method === 'run' ? (firstArgument as string) : undefined;
    return FAIL_FAST_METHODS.has(method) && !session.belongsToTransaction(sql);
  }

  async #nodeKnowsLeader(): Promise<boolean> {
    const node = this.#access.node();
    if (node !== undefined) return runningNodeOf(node).state.leader !== undefined;
    return (await this.#access.nodeKnowsLeader?.()) ?? false;
  }

  #failFast({ database, session: { leaderRunsC } }: OpenDatabase): CallReply {
    const failed = toCallError(knownOutageError(), undefined);
    const isReplicaBehind = this.#replicaOf(database)?.freshness.isBehind ?? true;
    return { value: undefined, failed, inTransaction: false, isReplicaBehind, leaderRunsC };
  }

  /** Returns this thread's connections to a database. */
  #connectionsTo(database: string): readonly OpenDatabase[] {
    return this.#byName.get(database) ?? [];
  }

  /** Returns the connections of this thread that have taken the write lock. */
  #lockHoldersOf(database: string): LockHolder[] {
    const holders: LockHolder[] = this.#connectionsTo(database).filter(({ session }) => session.hasWriteLock);
    const embedHolder = this.#embedHolders.get(database);
    if (embedHolder?.session.hasWriteLock === true) holders.push(embedHolder);
    return holders;
  }

  /** Rejects if this thread holds the write lock. Returns undefined if it is known not to, which spares each write an `await`. */
  #checkWriteLockNotOwn(database: string): Promise<void> | undefined {
    const holders = this.#lockHoldersOf(database);
    if (holders.length === 0) return undefined;
    return checkWriteLockNotOwn(holders, () => this.#newClient({ database, isAsync: false }, 0));
  }

  async #lock({ database, session }: OpenDatabase, name: string, expiry: SharedExpiry): Promise<void> {
    if (this.#connectionsTo(database).some(other => other.session.holdsLock(name))) {
      throw new DqliteError('USAGE', `this application already holds the lock ${name}`, {
        hint: 'wait until the function that holds it has finished',
      });
    }
    // Acquiring a lock is a write.
    await this.#checkWriteLockNotOwn(database);
    await session.lock(name, expiry);
    this.#replicas.catchUpMirrors(MIN_CATCH_UP_WAIT_MS);
  }

  /** Releasing a lock is a write, so it continues in the background while a transaction of this thread holds the write lock. */
  async #unlock({ database, session }: OpenDatabase, name: string): Promise<void> {
    const others = this.#lockHoldersOf(database).filter(other => other.session !== session);
    const isBlocked = session.hasWriteLock || (await findWriteLockHolder(others)) !== undefined;
    const released = session.unlock(name);
    if (isBlocked) released.catch(() => {});
    else await released;
  }

  /** Like `respond`, but does not wait for the replica again. */
  async #respondToConfirm(work: () => Promise<unknown>, { database, session }: OpenDatabase): Promise<CallReply> {
    const { value, failed } = await this.respond(work);
    const isReplicaBehind = value !== 'current' && (this.#replicaOf(database)?.freshness.isBehind ?? true);
    return { value, failed, isReplicaBehind, inTransaction: session.inTransaction, leaderRunsC: session.leaderRunsC };
  }

  #trackOutage({ failed, mayHaveCommitted }: CallReply, { session, isAsync }: OpenDatabase): void {
    // A read must not fail because of an outage that the application's own commit has disproved.
    if (failed === undefined && mayHaveCommitted === true) this.#confirmer.endOutage();
    const isTimeout = failed?.hasNoLeader === true && failed.clusterChanged !== true;
    if (isTimeout && !isAsync && session.minWaitMs === 0) this.#confirmer.beginOutage(leaderWaitMsOf(session));
  }

  async #confirm({ database, session }: OpenDatabase, needsReplica: boolean): Promise<ReplicaState> {
    const replica = (): DriverReplica | undefined => this.#replicaOf(database);
    const state = await this.#confirmer.confirm({ replica, waitMs: leaderWaitMsOf(session), needsReplica });
    const node = this.#access.node();
    if (node !== undefined && state === 'current') this.#soleVoter.update(node);
    return state;
  }

  /** Runs `work` and wraps its result or error in a response. Never rejects. */
  async respond(work: () => Promise<unknown>, opened?: OpenDatabase): Promise<CallReply> {
    const access = this.#access;
    const startMs = this.#clock.monotonicMs();
    const stop = access.node() === undefined ? access.startNodeIfLost() : undefined;
    let value: unknown;
    let failed: CallError | undefined;
    let effects: CallEffects | undefined;
    try {
      value = await work();
    } catch (error) {
      effects = opened?.session.takeEffects();
      failed = toCallError(error, effects?.outcome);
      // The process that ran the node may have exited, and no other process may have taken over yet.
      const isRetryable = failed.code === 'SQLITE_BUSY' && failed.hasNoLeader && access.node() === undefined;
      if (isRetryable && (await access.tryStartNode())) return this.respond(work, opened);
      // A call that gives up early, such as a COMMIT during an election, does not prove an outage.
      const hasWaited = opened !== undefined && this.#clock.monotonicMs() - startMs >= leaderWaitMsOf(opened.session);
      if (hasWaited && effects?.foundNoLeader === true) failed = { ...failed, hasNoLeader: true };
    } finally {
      stop?.();
    }
    if (opened === undefined) return { value, failed, inTransaction: false, isReplicaBehind: true, leaderRunsC: false };
    const { inTransaction, leaderRunsC } = opened.session;
    effects ??= opened.session.takeEffects();
    const mayHaveCommitted = effects.needsCatchUp === true && !inTransaction;
    if (!inTransaction) this.#unpin(opened);
    const freshness = this.#replicaOf(opened.database)?.freshness;
    const hasCaughtUp =
      freshness !== undefined && !inTransaction && (await this.#catchUp(opened.session, freshness, effects, startMs));
    const isReplicaBehind = !hasCaughtUp && freshness?.isBehind !== false;
    return { value, failed, inTransaction, isReplicaBehind, leaderRunsC, mayHaveCommitted };
  }

  async #refreshReplica(database: string): Promise<void> {
    const replica = this.#replicaOf(database);
    const caughtUp = replica?.freshness.catchUp(this.#clock.monotonicMs() + MIN_CATCH_UP_WAIT_MS);
    // Do not wait for a replica that is stalled or still in its initial transfer. The leader serves reads meanwhile.
    if (replica?.member !== undefined && !(await replica.freshness.isStalled('catchUp'))) await caughtUp;
  }

  /** Requires the writes of the call that began at `startMs`. Resolves with true if it has waited until the replica applied them. */
  async #catchUp(
    session: DriverSession,
    freshness: Freshness,
    effects: CallEffects,
    startMs: number,
  ): Promise<boolean> {
    const isPrimary = this.#access.node() !== undefined;
    const { isBehind, isCatchingUp } = freshness;
    if (effects.needsCatchUp !== true && (!isBehind || (isCatchingUp && !isPrimary))) return false;
    // Do not wait for a stalled replica again. The leader serves reads meanwhile, so waiting would only add delay.
    if (isPrimary && isBehind && !session.isBlockingWriters && (await freshness.isStalled('catchUp'))) {
      freshness.invalidate();
      return false;
    }
    const endMs = Math.max(startMs + session.timeoutMs, this.#clock.monotonicMs() + MIN_CATCH_UP_WAIT_MS);
    const caughtUp = freshness.catchUp(endMs, effects.index);
    // Wait for a mirror only while writers are blocked. Otherwise the leader serves reads until it catches up.
    return (isPrimary || session.isBlockingWriters) && caughtUp;
  }

  #deadlineOf({ timeoutMs }: DriverSession): number {
    return this.#clock.monotonicMs() + Math.max(timeoutMs, MIN_LEADER_WAIT_MS);
  }

  /** Takes the write lock, waits for the replica to catch up, and pins its version for the transaction. */
  async #begin(opened: OpenDatabase, needsReplica: boolean): Promise<BeginResult | undefined> {
    const { session, database } = opened;
    const endMs = this.#deadlineOf(session);
    const replica = this.#replicaOf(database);
    const begun = await session.begin(replica?.member);
    if (begun === undefined || replica === undefined) return undefined;
    const { freshness } = replica;
    if (freshness.isBehind && !needsReplica && (await freshness.isStalled('catchUp'))) return undefined;
    const isReached = await freshness.catchUp(
      Math.max(endMs, this.#clock.monotonicMs() + MIN_CATCH_UP_WAIT_MS),
      begun.index,
    );
    opened.pinnedVersion = isReached ? replica.pinNewest(database) : undefined;
    return (
      opened.pinnedVersion && {
        table: opened.pinnedVersion.table,
        version: opened.pinnedVersion.version,
        counters: begun.counters,
      }
    );
  }

  async #ensureReplica({ database, session }: OpenDatabase): Promise<void> {
    if (this.#access.node() !== undefined) return;
    const endMs = this.#deadlineOf(session);
    const isDone = async (): Promise<boolean> =>
      (await this.#replicas.waitForMirror(database, endMs)) || this.#replicas.replicaFor(database) !== undefined;
    // The process that ran the node may have exited. If so, this process or another one takes over.
    while (!(await isDone()) && !(await this.#access.tryStartNode()) && this.#clock.monotonicMs() < endMs) {
      await sleep(this.#clock, RETRY_MS, true);
    }
    const waitMs = Math.max(session.timeoutMs, MIN_CATCH_UP_WAIT_MS);
    await this.#replicaOf(database)?.freshness.catchUp(this.#clock.monotonicMs() + waitMs);
  }

  /** Starts a change feed. It gets a dedicated client, because `setLockTimeout` replaces the session's client. */
  async #watch(
    { database, session }: OpenDatabase,
    options: WatchOptions,
    port: Parameters<typeof startFeed>[2],
  ): Promise<void> {
    const client = await this.#newClient(
      { database, isAsync: false },
      Math.max(session.timeoutMs, FEED_LEADER_WAIT_MS),
    );
    const reach = async (index: number): Promise<unknown> =>
      this.#replicas.replicaFor(database)?.waitForIndex(index, MIN_CATCH_UP_WAIT_MS);
    await startFeed(client, options, port, reach);
  }

  #unpin(opened: OpenDatabase): void {
    opened.pinnedVersion?.release();
    opened.pinnedVersion = undefined;
  }

  async open({ database, timeoutMs, isReadOnly, isAsync = false }: OpenRequest): Promise<number> {
    const minWaitMs = this.#isStarting && timeoutMs >= STARTUP_WAIT_THRESHOLD_MS ? STARTUP_TIMEOUT_MS : 0;
    // Only a secondary process needs a leader to connect.
    const mayFailFast = this.#access.node() === undefined && this.#isKnownOutage({ timeoutMs, minWaitMs }, isAsync);
    if (mayFailFast && !(await this.#nodeKnowsLeader())) throw knownOutageError();
    const client = await this.#newClient({ database, isAsync }, timeoutMs);
    // Keep BEGIN deferred for an asynchronous application, whose open transactions could wait for each other's locks.
    const keepsBeginDeferred = isReadOnly || isAsync;
    const session = new DriverSession(client, this.#access, timeoutMs, keepsBeginDeferred);
    session.minLeaderWaitMs = MIN_LEADER_WAIT_MS;
    // Startup may have ended while the client was connecting.
    session.minWaitMs = this.#isStarting ? minWaitMs : 0;
    if (!isAsync) session.checkLockWait = () => this.#checkWriteLockNotOwn(database);
    const id = this.#ids.next();
    const opened = { id, session, database, isAsync, pinnedVersion: undefined, lastCall: undefined };
    this.#databases.set(id, opened);
    this.#byName.set(database, [...this.#connectionsTo(database), opened]);
    return id;
  }

  /** Runs a query on a separate connection, if the leader cannot use `timeZone`. Returns no rows from any other leader. */
  async queryWithoutZone(
    database: string,
    timeZone: string,
    sql: string,
    values: readonly number[],
  ): Promise<readonly unknown[]> {
    await using client = await this.#newClient({ database, isAsync: false }, MIN_LEADER_WAIT_MS);
    await using connection = await client.reserve({ timeoutMs: MIN_LEADER_WAIT_MS });
    if (await sendTimeZone(connection, timeZone)) return [];
    return await connection.query(sql, values, { ...STORED_ROW_OPTIONS, timeoutMs: MIN_LEADER_WAIT_MS });
  }

  #newClient({ database, isAsync }: Pick<OpenDatabase, 'database' | 'isAsync'>, timeoutMs: number): Promise<Client> {
    const acquireTimeoutMs = Math.max(timeoutMs, MIN_LEADER_WAIT_MS);
    return this.#access.connect(database, {
      acquireTimeoutMs,
      lockTimeoutMs: timeoutMs,
      integers: 'bigint',
      // A pool of one connection is not multiplexed, so it could not probe a socket that a firewall has forgotten.
      maxConnections: 2,
      doubleQuotedStrings: isAsync,
    });
  }

  async #setLockTimeout(opened: OpenDatabase, timeoutMs: number): Promise<void> {
    const { session } = opened;
    if (timeoutMs < STARTUP_WAIT_THRESHOLD_MS) session.minWaitMs = 0;
    await session.switchClient(await this.#newClient(opened, timeoutMs), timeoutMs);
  }

  async #close(opened: OpenDatabase): Promise<void> {
    this.#databases.delete(opened.id);
    this.#unpin(opened);
    const { database, session } = opened;
    const others = this.#connectionsTo(database).filter(other => other !== opened);
    if (others.length > 0) this.#byName.set(database, others);
    else {
      this.#byName.delete(database);
      this.#replicas.scheduleExpiry(database);
    }
    await session.close();
  }

  async close(): Promise<void> {
    const sessions = [...this.#databases.values()].map(({ session }) => session);
    await Promise.all([this.#replicas, this.#confirmer, ...sessions].map(part => part.close()));
  }
}
