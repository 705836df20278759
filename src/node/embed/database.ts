/** One database of `embed`: its client, and the startup that this client's calls wait for (design rules, "Embedded databases"). */

import { applicationEnv, createLazyClientHost, nodejsHost, stderrLogger } from '../../base/host/index.ts';
import { withErrField, withNet, type Host, type Logger, type LogLevel, type Net } from '../../base/host/index.ts';
import { commandText } from '../../base/lib/command-text.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { Client } from '../../client/client.ts';
import type { CallGate } from '../../client/host.ts';
import { instanceEpochOf, type ClientHost } from '../../client/internal.ts';
import type { MigrationStatusOptions } from '../../client/migrations/migrate.ts';
import { clientNetOf, evidenceSamplerOf, grantReceiverOf, runningNodeOf, type Node } from '../node.ts';
import { MEMBER_WAIT_MS, waitForCluster, waitUntilJoined, type StartupWait } from '../startup/wait.ts';
import { developmentNet, notRunningError } from './development-record.ts';
import type { ManagedNode } from './managed-node.ts';
import type { EmbedOptions } from './options.ts';
import { embedWarnings, resolveEmbedSettings, type EmbedSettings } from './settings.ts';

type Target = EmbedSettings & { readonly host: ReturnType<typeof createLazyClientHost> };
type NodeTarget = Exclude<Target, { readonly mode: 'client' }>;

export class DatabaseStartup implements CallGate {
  readonly client: Client;
  /** Those of the latest `embed` call, so that a hot reload replaces the callbacks. */
  options: EmbedOptions;
  readonly #managed: ManagedNode;
  /** The host of the clients that `start` itself uses, which must not wait for it. */
  readonly #ungatedHost: ClientHost;
  #resolved: Target | undefined = undefined;
  #isStarted = false;
  #starting: Promise<void> | undefined = undefined;
  /** Why the database has not started, until the next attempt. */
  #failure: { readonly cause: unknown } | undefined = undefined;
  /** Set while another process runs the development node. It starts the node here if that process has exited. */
  #takeOver: (() => Promise<Node | undefined>) | undefined = undefined;

  /** Throws DqliteError USAGE for invalid client options. */
  constructor(options: EmbedOptions, managed: ManagedNode) {
    this.options = options;
    this.#managed = managed;
    const { servers: _servers, ...clientOptions } = options.client ?? {};
    const net: Net = {
      listen: (address, accept) => this.#target.host.net.listen(address, accept),
      connect: (address, timeoutMs) => this.#connect(address, timeoutMs),
      flush: () => {},
    };
    const host: Host = withNet(nodejsHost(), net);
    this.#ungatedHost = host;
    const clientHost = Object.defineProperties(
      {
        ...host,
        gate: this,
        loadCredentials: () => this.#loadSettings(),
        defaultEpoch: (id: string | undefined) => instanceEpochOf(applicationEnv(), this.#target.servers, id),
      },
      {
        embeddedAddress: { get: () => managed.node?.address },
        evidenceSampler: { get: () => managed.node && evidenceSamplerOf(managed.node) },
        grantReceiver: { get: () => managed.node && grantReceiverOf(managed.node) },
      },
    );
    const { database } = options;
    this.client = Client.createUnresolved({ ...clientOptions, database }, clientHost, () => this.#target.servers);
  }

  #createLogger(defaultLevel: LogLevel = 'warn'): Logger {
    const { logger, stderrLevel = defaultLevel } = this.options.node ?? {};
    return logger === undefined ? stderrLogger(stderrLevel, 'dqlite-node') : withErrField(logger);
  }

  /** Reads the settings on first use, because a build has none. Throws DqliteError CONFIGURATION or USAGE. */
  get #target(): Target {
    if (this.#resolved !== undefined) return this.#resolved;
    const settings = resolveEmbedSettings(this.options, applicationEnv());
    return (this.#resolved = { ...settings, host: createLazyClientHost(nodejsHost(), settings.protection) });
  }

  /** Throws DqliteError CONFIGURATION or USAGE. A running node has its own credentials. */
  #loadSettings(): void {
    const { host } = this.#target;
    if (this.#managed.node === undefined) host.loadCredentials?.();
  }

  get isClosed(): boolean {
    return !this.#isStarted && (this.#starting ?? this.#failure) !== undefined;
  }

  opening(): Promise<void> | undefined {
    return this.#isStarted ? undefined : this.#awaitStart();
  }

  async #awaitStart(): Promise<void> {
    // A call also waits for a `start` that directly follows it.
    await Promise.resolve();
    await this.#starting?.catch(() => {
      if (this.#failure === undefined) throw new DqliteError('CLOSED', 'the client was closed', { committed: false });
    });
    if (this.#failure === undefined) return;
    const { cause } = this.#failure;
    const hint = 'fix the cause, and call start() again';
    const message = `the database ${this.options.database} has not started: ${messageOf(cause)}`;
    throw new DqliteError('CONFIGURATION', message, { cause, hint, committed: false });
  }

  async #connect(address: string, timeoutMs: number): ReturnType<Net['connect']> {
    const target = this.#target;
    if (target.mode === 'development') return this.#connectInDevelopment(target, timeoutMs);
    const { node } = this.#managed;
    return (node === undefined || target.mode === 'client' ? target.host.net : clientNetOf(node)).connect(
      address,
      timeoutMs,
    );
  }

  /** Ignores the address that the client asks for, because that one may belong to another project's node. */
  async #connectInDevelopment(
    { host, node: { directory } }: NodeTarget,
    timeoutMs: number,
  ): ReturnType<Net['connect']> {
    let { node } = this.#managed;
    if (node === undefined) {
      const open = await developmentNet(host.net, directory)
        .connect('', timeoutMs)
        .catch(() => undefined);
      if (open) return open;
      node = await this.#takeOver?.();
    }
    if (node === undefined) throw notRunningError(directory);
    return clientNetOf(node).connect(node.address, timeoutMs);
  }

  /** `stopped` resolves when an earlier `stop` has finished. Calls that overlap share one attempt. */
  start(stopped: Promise<unknown>, signal: AbortSignal): Promise<void> {
    return (this.#starting ??= this.#attempt(stopped, signal));
  }

  async #attempt(stopped: Promise<unknown>, signal: AbortSignal): Promise<void> {
    this.#failure = undefined;
    try {
      // A call that directly follows `start` must wait for it, and not find the client closed.
      this.client.ensureOpen();
      await stopped;
      signal.throwIfAborted();
      while (!this.client.ensureOpen()) {
        await this.client.close();
        signal.throwIfAborted();
      }
      await this.#prepare(signal);
      signal.throwIfAborted();
      this.#isStarted = true;
    } catch (error) {
      const cause: unknown = signal.aborted ? signal.reason : error;
      if (!signal.aborted && !this.#isStarted) this.#failure = { cause };
      throw cause;
    } finally {
      if (!signal.aborted) this.#starting = undefined;
    }
  }

  async #prepare(signal: AbortSignal): Promise<void> {
    const target = this.#target;
    const { migrations, migrate } = this.options;
    const logger = this.#createLogger();
    if (!this.#isStarted)
      for (const warning of embedWarnings(target, this.options, applicationEnv())) logger.warn({}, warning);
    const wait: StartupWait = {
      clock: target.host.clock,
      timeoutMs: MEMBER_WAIT_MS,
      signal: migrate?.signal === undefined ? signal : AbortSignal.any([signal, migrate.signal]),
      report: (text, hint) => logger.warn({ hint }, text),
    };
    const clusterWait = {
      ...wait,
      servers: target.servers,
      connect: async (waitMs: number) => this.#createSetupClient(waitMs),
    };
    if (target.mode === 'client') {
      target.host.loadCredentials?.();
      if (migrations === undefined) return;
      await waitForCluster({ ...clusterWait, mayBootstrap: () => false });
      await using setup = this.#createSetupClient(MEMBER_WAIT_MS);
      return await checkNothingPending(setup, this.options.database, migrations, {
        ignoreHistory: migrate?.ignoreHistory,
        signal: wait.signal,
      });
    }
    const node = await this.#startNode(target, signal);
    this.#takeOver = node === undefined ? () => this.#startNode(target, signal) : undefined;
    if (node === undefined && !this.#isStarted)
      this.#createLogger('info').info(
        { directory: target.node.directory },
        'using the development node of another process',
      );
    await waitForCluster({ ...clusterWait, mayBootstrap: () => target.mode === 'member' && node?.role === undefined });
    await waitUntilJoined(() => this.#managed.node && runningNodeOf(this.#managed.node).state.joining, wait);
    if (migrations === undefined) return;
    await using setup = this.#createSetupClient(MEMBER_WAIT_MS);
    await setup.migrate(migrations, { ...migrate, signal: wait.signal });
  }

  #startNode({ mode, node, httpTokenFile }: NodeTarget, signal: AbortSignal): Promise<Node | undefined> {
    return this.#managed.start({
      options: node,
      httpTokenFile,
      isDevelopment: mode === 'development',
      logger: this.#createLogger(),
      noticeLogger: this.#createLogger('info'),
      onFailure: error => (this.options.node?.onFailure ?? exitProcess)(error),
      signal,
    });
  }

  #createSetupClient(acquireTimeoutMs: number): Client {
    const { database, client: { doubleQuotedStrings } = {} } = this.options;
    // The join list comes first, because `cluster.bootstrap` depends on its order.
    const members = this.#managed.node?.configuration.servers.map(({ address }) => address) ?? [];
    const servers = [...new Set([...this.#target.servers, ...members])];
    return Client.create({ servers, database, acquireTimeoutMs, doubleQuotedStrings }, this.#ungatedHost);
  }

  /** The caller must first abort the signal of a running start. Resolves when that start and the running calls have ended. */
  async stop(timeoutMs: number): Promise<void> {
    const starting = this.#starting;
    this.#starting = undefined;
    this.#takeOver = undefined;
    await Promise.all([starting?.catch(() => {}), this.client.close({ timeoutMs })]);
    this.#isStarted = false;
  }
}

/** Rejects unless every file is applied. A changed or newer migration is no obstacle, so that a deployment can roll back. */
async function checkNothingPending(
  db: Client,
  database: string,
  directory: string,
  options: MigrationStatusOptions,
): Promise<void> {
  const files = await db.migrationStatus(directory, options);
  const pending = files.filter(({ state }) => state === 'pending' || state === 'blocked' || state === 'failed');
  if (pending.length === 0) return;
  throw new DqliteError(
    'CONFIGURATION',
    `${database} is missing ${countWithNoun(pending.length, 'migration')}, starting with ${pending[0]!.name}`,
    {
      hint:
        `a process without a node does not migrate: run "${commandText(['migrate', database, directory])}" first. ` +
        'To start on the old schema, omit the option migrations',
    },
  );
}

/** The node has already logged the error. */
function exitProcess(): never {
  process.exit(1);
}
