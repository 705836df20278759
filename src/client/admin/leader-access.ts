/** Access to the leader for callers that use a single connection instead of a pool. */

import type { ClientHost } from '../host.ts';
import { Cluster, type ClusterSettings } from './cluster.ts';
import { PerNodeSockets } from '../pool/node-sockets.ts';
import type { WireConnection } from '../transport/connection.ts';
import { LeaderFinder } from '../transport/leader.ts';
import { checkServers } from '../options.ts';
import { LeaderSession } from '../transport/session.ts';

const TIMEOUT_MS = 5000;
/** How long to wait for a leader. A crashed leader is replaced within a second, and a hung one after 3 to 6 seconds. */
const LEADER_WAIT = { acquireTimeoutMs: 10_000, failsIfAllUnreachable: true };

export class LeaderAccess {
  readonly cluster: Cluster;
  readonly #host: ClientHost;
  readonly #finder: LeaderFinder;
  readonly #doubleQuotedStrings: boolean;
  #sockets: PerNodeSockets | undefined = undefined;
  /** Whether sessions may create their database. See `ConnectOptions`. */
  create = true;

  /**
   * With `clusterId`, accepts only that cluster's leader. `settings` configure `this.cluster`. See `ConnectOptions` for
   * `doubleQuotedStrings`. Throws DqliteError USAGE if `servers` is not a list of addresses.
   */
  constructor(
    host: ClientHost,
    servers: readonly string[],
    doubleQuotedStrings = false,
    clusterId?: string,
    settings: Partial<ClusterSettings> = {},
  ) {
    checkServers(servers);
    this.#host = host;
    this.#doubleQuotedStrings = doubleQuotedStrings;
    this.#finder = new LeaderFinder(host, servers, TIMEOUT_MS, clusterId);
    this.cluster = new Cluster(host, this.#finder, { connectTimeoutMs: TIMEOUT_MS, ...LEADER_WAIT, ...settings });
  }

  /** The id of the leader's cluster, if its servers report one. */
  get clusterId(): string | undefined {
    return this.#finder.clusterId;
  }

  /**
   * Opens a session on the leader. If servers respond but none leads, retries for about 10 s or until `signal` aborts.
   * Rejects with DqliteError; NO_LEADER lists each server's response. The session never times out a cancellation.
   * It serves an operator's tool, so it asks for a separate log entry for each transaction.
   */
  openSession(database: string, signal?: AbortSignal, epoch?: string): Promise<LeaderSession> {
    const isCancelled = (): boolean => signal?.aborted === true;
    return this.#finder.retryUntilLeader(LEADER_WAIT, () => this.#open(database, epoch), isCancelled);
  }

  /** Resolves with a new connection to the leader, for requests without a session. Waits and rejects like `openSession`. */
  connect(): Promise<WireConnection> {
    return this.#finder.retryUntilLeader(LEADER_WAIT, () => this.#finder.connect());
  }

  /** Like `connect`, but connections that are open at the same time share a socket. */
  openChannel(): Promise<WireConnection> {
    const sockets = (this.#sockets ??= new PerNodeSockets(this.#finder, this.#host, TIMEOUT_MS));
    return this.#finder.retryUntilLeader(LEADER_WAIT, () => sockets.connect());
  }

  async #open(database: string, epoch: string | undefined): Promise<LeaderSession> {
    const connection = await this.#finder.connect();
    const doubleQuotedStrings = this.#doubleQuotedStrings;
    const options = { host: this.#host, connectTimeoutMs: TIMEOUT_MS, cancelGraceMs: Infinity, doubleQuotedStrings };
    try {
      return await LeaderSession.open(connection, database, {
        ...options,
        epoch,
        create: this.create,
        separateEntries: true,
      });
    } catch (error) {
      this.#finder.forget(connection);
      throw error;
    }
  }
}
