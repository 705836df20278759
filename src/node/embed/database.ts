/** One database of `embed`: its client, and the startup that this client's calls wait for (design rules, "Embedded databases"). */

import { applicationEnv, createLazyClientHost, nodejsHost, stderrLogger, waitAtMost } from '../../base/host/index.ts';
import { withErrField, withNet, type Host, type Logger, type Net } from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { Client } from '../../client/client.ts';
import { instanceEpochOf } from '../../client/internal.ts';
import { clientNetOf, type Node } from '../node.ts';
import type { ManagedNode } from './managed-node.ts';
import type { EmbedOptions } from './options.ts';
import { resolveEmbedSettings, type EmbedSettings } from './settings.ts';

/** How long `start` waits for the other members. Their machines may be deployed or rebooted one after the other. */
const MEMBER_WAIT_MS = 600_000;
/** A connection attempt waits this long for `start`. The client then retries it within the call's own timeouts. */
const START_POLL_MS = 200;

type Target = EmbedSettings & { readonly host: ReturnType<typeof createLazyClientHost> };

export class DatabaseStartup {
  readonly client: Client;
  /** Those of the latest `embed` call, so that a hot reload replaces the callbacks. */
  options: EmbedOptions;
  readonly #managed: ManagedNode;
  #resolved: Target | undefined = undefined;
  #isStarted = false;
  #starting: Promise<void> | undefined = undefined;
  /** Why the database has not started, until the next attempt. */
  #failure: { readonly cause: unknown } | undefined = undefined;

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
    const clientHost = Object.defineProperty(
      {
        ...host,
        loadCredentials: () => this.#checkUsable(),
        defaultEpoch: (id: string | undefined) => instanceEpochOf(applicationEnv(), this.#target.servers, id),
      },
      'embeddedAddress',
      {
        get: () => managed.node?.address,
      },
    );
    const { database } = options;
    this.client = Client.createUnresolved({ ...clientOptions, database }, clientHost, () => this.#target.servers);
  }

  get #logger(): Logger {
    const { logger, stderrLevel = 'warn' } = this.options.node ?? {};
    return logger === undefined ? stderrLogger(stderrLevel, 'dqlite-node') : withErrField(logger);
  }

  /** Reads the settings on first use, because a build has none. Throws DqliteError CONFIGURATION or USAGE. */
  get #target(): Target {
    if (this.#resolved !== undefined) return this.#resolved;
    const settings = resolveEmbedSettings(this.options, applicationEnv());
    return (this.#resolved = { ...settings, host: createLazyClientHost(nodejsHost(), settings.protection) });
  }

  get #mustWait(): boolean {
    return !this.#isStarted && this.#starting !== undefined;
  }

  /** Runs at the start of each call. Throws DqliteError CONFIGURATION or USAGE. */
  #checkUsable(): void {
    const { host } = this.#target;
    if (this.#failure !== undefined) {
      const { cause } = this.#failure;
      const hint = 'fix the cause, and call start() again';
      const message = `the database ${this.options.database} has not started: ${messageOf(cause)}`;
      throw new DqliteError('CONFIGURATION', message, { cause, hint, committed: false });
    }
    if (this.#managed.node === undefined) host.loadCredentials?.();
    // Only opening a socket waits, so this call must not use one that an earlier call has opened.
    if (this.#mustWait) this.client.retireConnections();
  }

  async #connect(address: string, timeoutMs: number): ReturnType<Net['connect']> {
    // A call also waits for a `start` that directly follows it.
    await Promise.resolve();
    const { mode, host } = this.#target;
    if (this.#mustWait) {
      await waitAtMost(host.clock, START_POLL_MS, this.#starting!).catch(() => {});
      if (!this.#isStarted) throw stillStartingError();
    }
    const { node } = this.#managed;
    if (node !== undefined && mode !== 'client') return clientNetOf(node).connect(address, timeoutMs);
    // The development address may belong to another project's node.
    if (mode === 'development') throw notStartedError();
    return host.net.connect(address, timeoutMs);
  }

  /** `stopped` resolves when an earlier `stop` has finished. Calls that overlap share one attempt. */
  start(stopped: Promise<unknown>, signal: AbortSignal): Promise<void> {
    return (this.#starting ??= this.#attempt(stopped, signal));
  }

  async #attempt(stopped: Promise<unknown>, signal: AbortSignal): Promise<void> {
    this.#failure = undefined;
    try {
      // A call that directly follows `start` must wait for it, and not find the client closed.
      this.client.reopen();
      await stopped;
      signal.throwIfAborted();
      while (!this.client.reopen()) {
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
    const { database, migrations } = this.options;
    const logger = this.#logger;
    if (target.mode === 'client') {
      target.host.loadCredentials?.();
      if (migrations === undefined || this.#isStarted) return;
      const hint = `apply them with: dqlite-node migrate ${database} ${migrations}`;
      return logger.warn({ database, hint }, 'skipping the migrations, because this process embeds no node');
    }
    const node = await this.#managed.start({
      options: target.node,
      httpTokenFile: target.httpTokenFile,
      isDevelopment: target.mode === 'development',
      logger,
      onFailure: error => (this.options.node?.onFailure ?? exitProcess)(error),
      signal,
    });
    await this.#migrate(node, signal);
  }

  async #migrate(node: Node, stopSignal: AbortSignal): Promise<void> {
    const { database, migrations, migrate, client: { doubleQuotedStrings } = {} } = this.options;
    const signal = migrate?.signal === undefined ? stopSignal : AbortSignal.any([stopSignal, migrate.signal]);
    const setup = await node.connect(database, { acquireTimeoutMs: MEMBER_WAIT_MS, doubleQuotedStrings });
    try {
      await setup.cluster.bootstrap({ signal });
      await setup.cluster.leader({ signal });
      if (migrations !== undefined) await setup.migrate(migrations, { ...migrate, signal });
    } finally {
      await setup.close();
    }
  }

  /** The caller must first abort the signal of a running start. Resolves when that start and the running calls have ended. */
  async stop(timeoutMs: number): Promise<void> {
    const starting = this.#starting;
    this.#starting = undefined;
    await Promise.all([starting?.catch(() => {}), this.client.close({ timeoutMs })]);
    this.#isStarted = false;
  }
}

/** The node has already logged the error. */
function exitProcess(): never {
  process.exit(1);
}

const stillStartingError = (): DqliteError =>
  new DqliteError('CONNECTION', 'the database is still starting', {
    hint: 'start() waits for the other members and applies the migrations: await it before you serve requests',
  });

const notStartedError = (): DqliteError =>
  new DqliteError('CONNECTION', 'the development node is not running in this thread', {
    hint: "call start() in your framework's startup hook. From another process, set DQLITE_SERVERS to the address that the node logs",
  });
