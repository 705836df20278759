/** `embed`: a node, its migrations and a client for an application in one call. */

import { onHandledStopSignal, realClock, type Timer } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { Client } from '../../client/index.ts';
import { CLOSE_TIMEOUT_MS } from '../clients.ts';
import type { Node } from '../node.ts';
import { throwUsageError } from '../options.ts';
import { threadNodes } from '../startup/thread-nodes.ts';
import { DatabaseStartup } from './database.ts';
import { ManagedNode } from './managed-node.ts';
import { checkEmbedOptions, findDifference, type EmbedOptions } from './options.ts';

export type { EmbedClientOptions, EmbedNodeOptions, EmbedOptions } from './options.ts';

export interface EmbeddedDatabase {
  /** Connects on first use. While `start` is running for the first time, calls wait for it within their own timeouts. */
  readonly client: Client;
  /** The running node, for `status()` and `metrics()`. Undefined before `start`, after `stop`, and if another process runs it. */
  readonly node: Node | undefined;
  /**
   * Starts the node, bootstraps the cluster if necessary, and applies the migrations. Waits up to ten minutes for the other members,
   * and 15 s for a locked directory. A new member also waits for its role and its data. A later call applies new migrations, or
   * repeats a failed start. Rejects with DqliteError.
   */
  readonly start: () => Promise<void>;
  /**
   * Closes the clients of all embedded databases, hands over leadership and closes the node. Running calls get 5 s to finish.
   * The node also stops when the process exits. `stop` is idempotent, and `start` may follow it.
   */
  readonly stop: () => Promise<void>;
}

/** How often a process that has handled a stop signal closes its idle connections. */
const RELEASE_INTERVAL_MS = 250;

/** The embedded databases of a thread. */
class Embedding {
  readonly #managed = new ManagedNode();
  readonly #databases = new Map<string, { readonly startup: DatabaseStartup; readonly result: EmbeddedDatabase }>();
  /** Aborts the starts since the last `stop`. */
  #starts = new AbortController();
  #stopping: Promise<void> = Promise.resolve();
  #endSignalObservation: (() => void) | undefined = undefined;
  #releaseTimer: Timer | undefined = undefined;

  embed(options: EmbedOptions): EmbeddedDatabase {
    checkEmbedOptions(options);
    for (const { startup } of this.#databases.values()) checkNoConflict(startup.options, options);
    const known = this.#databases.get(options.database);
    if (known !== undefined) {
      known.startup.options = options;
      return known.result;
    }
    const managed = this.#managed;
    const startup = new DatabaseStartup(options, managed);
    const result: EmbeddedDatabase = {
      client: startup.client,
      get node() {
        return managed.node;
      },
      start: () => {
        this.#endSignalObservation ??= onHandledStopSignal(() => this.#releaseProcess());
        return startup.start(this.#stopped, this.#starts.signal);
      },
      stop: () => (this.#stopping = this.#stop()),
    };
    this.#databases.set(options.database, { startup, result });
    (threadNodes().embeddedClients ??= new Map()).set(options.database, startup.client);
    return result;
  }

  /** The caller of `stop` gets its error. */
  get #stopped(): Promise<void> {
    return this.#stopping.catch(() => {});
  }

  /** Leaves only running calls and subscriptions to keep the process alive. The stop at exit then closes the node. */
  #releaseProcess(): void {
    this.#managed.unref();
    for (const { startup } of this.#databases.values()) startup.client.stopKeepingIdle();
    this.#releaseTimer = realClock.setTimer(RELEASE_INTERVAL_MS, () => this.#releaseProcess());
  }

  async #stop(): Promise<void> {
    this.#endSignalObservation?.();
    this.#endSignalObservation = undefined;
    this.#releaseTimer?.cancel();
    this.#starts.abort(new DqliteError('CLOSED', 'stop() was called while the database was starting'));
    this.#starts = new AbortController();
    const closing = [...this.#databases.values()].map(({ startup }) => startup.stop(CLOSE_TIMEOUT_MS));
    await Promise.all([this.#stopped, ...closing]);
    await this.#managed.stop();
  }
}

/** All databases share the node, so they must agree on it whichever module loads first. */
function checkNoConflict(earlier: EmbedOptions, later: EmbedOptions): void {
  const isSameDatabase = earlier.database === later.database;
  const compared = ({ node, development = false, ...others }: EmbedOptions): object =>
    isSameDatabase ? { node, development, ...others } : { node, development };
  const difference = findDifference(compared(earlier), compared(later));
  if (difference === undefined) return;
  throwUsageError(
    `embed() was already called for ${earlier.database} with a different value of ${difference}`,
    'pass the same value in every call. If you have just changed it, restart the process',
  );
}

/** Module state would be lost, because a bundler can copy or reload this package. */
const EMBEDDING_KEY = Symbol.for('dqlite-node.embedding');

/**
 * Returns a database whose node runs inside this application (docs/guides/embedding.md). Only `start` starts the node or migrates,
 * so a module can export the result, and a build can import that module. A thread has one node, and one client per database,
 * across bundles and hot reloads. Throws DqliteError USAGE for invalid options, or ones that conflict with an earlier call.
 *
 *     export const database = embed({ database: 'app.db', migrations: 'migrations' });
 *     await database.start();
 */
export function embed(options: EmbedOptions): EmbeddedDatabase {
  return ((globalThis as { [EMBEDDING_KEY]?: Embedding })[EMBEDDING_KEY] ??= new Embedding()).embed(options);
}
