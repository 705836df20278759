/**
 * The worker thread that runs the node of a synchronous application. The node serves other members even while the
 * application is blocked, so applications that wait for each other's nodes cannot deadlock.
 */

import { inspect } from 'node:util';
import {
  lazyImport,
  applicationEnv,
  createClientHost,
  nodejsHost,
  Rpc,
  stderrLogger,
  waitAtMost,
  withNet,
  type ThreadHost,
  type ThreadPort,
} from '../../../base/host/index.ts';
import { backoffDelayMs } from '../../../base/lib/backoff.ts';
import { withConfigErrors } from '../../../base/lib/environment.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { useEntryPoint } from '../../../base/lib/setting-names.ts';
import { fetchReport } from '../../../client/cluster/index.ts';
import { Client } from '../../../client/index.ts';
import { EvidenceSampler, fencingOptions, LeaderAccess, type ClientHost } from '../../../client/internal.ts';
import { checkHasJoinList } from '../../../node/bootstrap/single-node.ts';
import { developmentNet } from '../../../node/embed/development-record.ts';
import { Node } from '../../../node/index.ts';
import { runningNodeOf } from '../../../node/node.ts';
import { httpTokenFileOf, storesOf } from '../../../node/startup/environment.ts';
import { startWithTokenFile } from '../../../node/startup/token-file.ts';
import { MEMBER_WAIT_MS, waitForCluster, waitUntilJoined } from '../../../node/startup/wait.ts';
import type { JoinState } from '../../../protocol/report.ts';
import { printNotice } from '../print.ts';
import { takeActiveHandles } from '../replicated/activity.ts';
import { HEARTBEAT_SLOT, SOLE_VOTER_SLOT } from '../replicated/messages.ts';
import type {
  DriverArguments,
  DriverMethod,
  NodeOwner,
  ThreadMethods,
  ThreadCallbacks,
} from '../replicated/messages.ts';
import { PLACEHOLDER_DATABASE, STARTUP_TIMEOUT_MS, type ThreadNodeOptions } from '../replicated/options.ts';
import { OpenDatabases, type NodeAccess } from './databases.ts';
import { EvidenceConnection } from './evidence-connection.ts';
import { MirrorStream, type MirrorReceiver, type MirrorRequest } from './mirror-stream.ts';

const loadRecovery = lazyImport(() => import('../../../recovery/index.ts'));

const HEARTBEAT_MS = 500;
const CLOSE_DATABASES_MS = 2000;
const EXPORT_STALL_MS = 15_000;
/** How often an active transaction sends a keepalive. Without it, the leader would end the transaction as idle. */
const KEEP_ALIVE_MS = 5000;
/** The delays between leader checks during a call. A call that outlasts the first delay may be waiting for a leader. */
const TAKEOVER_BACKOFF = { firstMs: 30, maxMs: 500 };

export function main(port: ThreadPort, host: ThreadHost): (message: unknown) => void {
  useEntryPoint('driver');
  const application = new Rpc<ThreadCallbacks>(port);
  let thread: SyncThread;
  return application.serve<ThreadMethods>({
    start(options, owner, threadStatus) {
      thread ??= new SyncThread(options, owner, threadStatus, application, host);
      return thread.databases.respond(() => thread.start());
    },
    hasNode: () => thread.node() !== undefined,
    open: request => thread.databases.respond(() => thread.databases.open(request)),
    call: (id, method, ...values) => thread.databases.call(id, method, ...(values as DriverArguments<DriverMethod>)),
    callUnderEmbedLock: (id, method, ...values) =>
      thread.databases.callUnderEmbedLock(id, method, ...(values as DriverArguments<DriverMethod>)),
    queryWithoutZone: (...query) => thread.databases.respond(() => thread.databases.queryWithoutZone(...query)),
    setTimeZone: (id, name) => thread.databases.setTimeZone(id, name),
    share: (database, end) => thread.databases.share(database, end),
    started: () => thread.databases.markStarted(),
    exiting: () => thread.databases.markExiting(),
    end: () => thread.databases.respond(() => thread.end()),
  });
}

class SyncThread implements NodeAccess {
  readonly clock: ThreadHost['clock'];
  readonly random: ThreadHost['random'];
  readonly databases: OpenDatabases;
  readonly #owner: NodeOwner;
  readonly #applicationRpc: Rpc<ThreadCallbacks>;
  readonly #threadStatus: Int32Array;
  readonly #options: ThreadNodeOptions;
  /** How a secondary process gets read evidence from the node of its machine. */
  readonly #evidenceConnection: EvidenceConnection;
  readonly #evidenceSampler: EvidenceSampler;
  #node: Node | undefined = undefined;
  /** The cluster that this process has used as a secondary process. It rejects any other, also after a takeover. */
  #clusterId: string | undefined = undefined;
  #starting: Promise<boolean> | undefined = undefined;
  /** The ids of the handles that have run statements in a transaction since the last keepalive. */
  readonly #activeHandles = new Set<number>();
  #lastKeepAliveMs = 0;

  constructor(
    options: ThreadNodeOptions,
    owner: NodeOwner,
    threadStatus: Int32Array,
    application: Rpc<ThreadCallbacks>,
    { clock, random }: ThreadHost,
  ) {
    this.clock = clock;
    this.random = random;
    this.#applicationRpc = application;
    this.#threadStatus = threadStatus;
    this.#options = options;
    this.#owner = owner;
    this.#evidenceConnection = new EvidenceConnection(clock, options.address, () => this.#createClientHost().net);
    this.#evidenceSampler = new EvidenceSampler(clock, options.address, this.#evidenceConnection.ask);
    this.databases = new OpenDatabases(this);
    this.#heartbeat();
  }

  #heartbeat(): void {
    Atomics.add(this.#threadStatus, HEARTBEAT_SLOT, 1);
    this.clock.setTimer(HEARTBEAT_MS, () => this.#heartbeat());
    for (const id of takeActiveHandles(this.#threadStatus)) this.#activeHandles.add(id);
    const nowMs = this.clock.monotonicMs();
    if (nowMs - this.#lastKeepAliveMs < KEEP_ALIVE_MS) return;
    this.#lastKeepAliveMs = nowMs;
    for (const id of this.#activeHandles) this.databases.keepAlive(id);
    this.#activeHandles.clear();
  }

  async start(): Promise<void> {
    await this.#ensureNodeStarted();
    const connect = async (acquireTimeoutMs: number): Promise<Client> => {
      // The process that ran the node may have exited in the meantime.
      await this.tryStartNode();
      return this.connect(PLACEHOLDER_DATABASE, { acquireTimeoutMs });
    };
    const { join, address } = this.#options;
    const wait = {
      clock: this.clock,
      timeoutMs: (await this.#joinState()) === undefined ? STARTUP_TIMEOUT_MS : MEMBER_WAIT_MS,
      report: (text: string) => this.report(`dqlite-node is ${text}`),
    };
    const mayBootstrap = (): boolean =>
      join !== undefined && this.#owner !== 'supervisor' && this.#node?.role === undefined;
    await waitForCluster({ ...wait, servers: join ?? [address], connect, mayBootstrap });
    await waitUntilJoined(() => this.#joinState(), wait);
  }

  /** Returns the state of this machine's node while it has no data, whichever process runs it. A supervisor has already waited. */
  async #joinState(): Promise<JoinState | undefined> {
    const { address, join } = this.#options;
    if (join === undefined || this.#owner === 'supervisor') return undefined;
    if (this.#node !== undefined) return runningNodeOf(this.#node).state.joining;
    try {
      return (await fetchReport(this.#createClientHost(), address))?.joining;
    } catch {
      // The node's process may have exited. If it is only unreachable, the other members can still serve this process.
      return (await this.#ensureNodeStarted().catch(() => false)) ? this.#joinState() : undefined;
    }
  }

  async end(): Promise<void> {
    // Without a leader, releasing locks and transactions would use up the time that the node has to close.
    await waitAtMost(this.clock, CLOSE_DATABASES_MS, this.databases.close());
    this.#evidenceConnection.close();
    await this.#node?.close();
  }

  /** The application's thread prints the notice, because a worker cannot print while that thread is blocked. */
  report(notice: string): void {
    this.#applicationRpc.sendToBlocked('print', notice);
  }

  publishSoleVoter(isSoleVoter: boolean): void {
    Atomics.store(this.#threadStatus, SOLE_VOTER_SLOT, Number(isSoleVoter));
  }

  get cacheBytes(): number | undefined {
    return this.#options.engine?.cacheBytes;
  }

  node(): Node | undefined {
    // The directory may have been restored or emptied before the takeover.
    return this.#clusterId === undefined || this.#node?.clusterId === this.#clusterId ? this.#node : undefined;
  }

  nodeKnowsLeader(): Promise<boolean> {
    return this.#evidenceConnection.knowsLeader();
  }

  async tryStartNode(): Promise<boolean> {
    return (await this.#ensureNodeStarted().catch(() => false)) && this.node() !== undefined;
  }

  /** Polls for a leader, and starts the node if there is none. The primary process may have exited during the call. */
  startNodeIfLost(): () => void {
    if (this.#owner !== 'driver') return () => {};
    let isDone = false;
    let attempt = 0;
    const checkForLeader = async (): Promise<boolean> => {
      try {
        await new LeaderAccess(this.#createClientHost(), this.#servers).cluster.leader();
        return true;
      } catch {
        return false;
      }
    };
    const check = async (): Promise<void> => {
      const hasLeader = await checkForLeader();
      if (isDone || (!hasLeader && (await this.tryStartNode()))) return;
      timer = this.clock.setTimer(backoffDelayMs(TAKEOVER_BACKOFF, ++attempt), check);
    };
    let timer = this.clock.setTimer(TAKEOVER_BACKOFF.firstMs, check);
    return () => {
      isDone = true;
      timer.cancel();
    };
  }

  /** Starts the node, unless it runs in another process or thread. Resolves with true if it runs in this thread. */
  #ensureNodeStarted(): Promise<boolean> {
    this.#starting ??= this.#startNode().finally(() => (this.#starting = undefined));
    return this.#starting;
  }

  async #startNode(): Promise<boolean> {
    if (this.#node !== undefined) return true;
    if (this.#owner !== 'driver') return false;
    const onFailure = (error: unknown): void => {
      // This thread is useless without its node. The application gets an error on its next call.
      printNotice(`the node has stopped ${inspect(error)}`);
      process.exit(1);
    };
    const stores = withConfigErrors(() => storesOf(this.#options, applicationEnv()));
    const tokenFile = withConfigErrors(() => httpTokenFileOf(this.#options, applicationEnv()));
    await checkHasJoinList(this.#options, nodejsHost().files);
    try {
      const logger = stderrLogger(this.#options.stderrLevel ?? 'warn', 'dqlite-node');
      const options = { ...this.#options, ...stores, logger, thread: false, dedicatedThread: true, onFailure };
      this.#node = await startWithTokenFile(options, tokenFile, Node.start);
      return true;
    } catch (error) {
      if (error instanceof DqliteError && error.code === 'LOCKED') return false;
      throw error;
    }
  }

  async connect(...[database, given]: Parameters<NodeAccess['connect']>): Promise<Client> {
    // The drivers pass values in the order of SQLite's parameter indexes.
    const options = { ...given, numberedParameters: false };
    const node = this.node();
    if (node !== undefined) return node.connect(database, options);
    const target = { ...options, ...fencingOptions(applicationEnv()), database, servers: this.#servers };
    const client = await Client.connect(target, {
      ...this.#createClientHost(),
      evidenceSampler: this.#evidenceSampler,
    });
    this.#clusterId ??= client.clusterId;
    return client;
  }

  async export(database: string, path: string): Promise<void> {
    const { exportDatabase } = await loadRecovery();
    const source = { host: this.#createClientHost(), servers: this.#servers, database };
    // The application's thread scrubs the file, because this one runs the node.
    await exportDatabase({
      ...source,
      path,
      force: false,
      isRaw: true,
      onProgress: () => {},
      stallMs: EXPORT_STALL_MS,
    });
  }

  follow(request: MirrorRequest, receiver: MirrorReceiver): Promise<MirrorStream> {
    return MirrorStream.open(this.#createClientHost().net, this.#options.address, request, receiver);
  }

  get #servers(): string[] {
    const { address, join = [] } = this.#options;
    return [address, ...join];
  }

  #createClientHost(): ReturnType<typeof createClientHost> & ClientHost {
    const host = nodejsHost();
    const base =
      this.#owner === 'development' ? withNet(host, developmentNet(host.net, this.#options.directory)) : host;
    return { ...createClientHost(base, this.#options), clusterId: this.#clusterId };
  }
}
