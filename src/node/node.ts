/** The API for applications that embed a node. The node runs in a worker thread or in the application's thread. */

import type { Client, Databases } from '../client/index.ts';
import type { ClusterStatus, NodeMetrics } from '../client/cluster/index.ts';
import {
  lazyImport,
  absolutePath,
  checkRuntime,
  checkSyncAllowed,
  HttpsPort,
  publishUnhandledFailure,
  stderrLogger,
  withErrField,
} from '../base/host/index.ts';
import type { ByteStream, Net, PeerKind, Protection } from '../base/host/index.ts';
import type { HttpOptions } from './http/options.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { withBigintToJson } from '../base/lib/json.ts';
import type { Configuration, RaftPeer, ServerRole, ServerId } from '../core/raft/index.ts';
import { normalizeOptions, checkHttp, type NodeOptions } from './options.ts';
import { loadClient, NodeClients, type OwnClientOptions, type OwnDatabasesOptions } from './clients.ts';
import type { ReplicaEvent } from '../core/replica/index.ts';
import type { RunningNode } from './running-node.ts';

const loadLocalNode = lazyImport(() => import('./local-node.ts'));
const loadRemoteNode = lazyImport(() => import('./thread/remote-node.ts'));

/** A change of the node's role, of the leader, or of the cluster's configuration. */
export type NodeEvent = ReplicaEvent;

/** Returns the implementation behind a `Node`. For internal use only. */
export let runningNodeOf: (node: Node) => RunningNode;

/** Returns the network of a node's clients. For internal use only. */
export let clientNetOf: (node: Node) => Net;

/** Returns the source of read evidence for a node's clients. For internal use only. */
export let evidenceSamplerOf: (node: Node) => NodeClients['evidenceSampler'];

/** Returns what runs the transactions of a node's clients in this thread. For internal use only. */
export let grantReceiverOf: (node: Node) => NodeClients['grantReceiver'];

export class Node {
  static {
    runningNodeOf = node => node.#node;
    clientNetOf = node => node.#clients.net;
    evidenceSamplerOf = node => node.#clients.evidenceSampler;
    grantReceiverOf = node => node.#clients.grantReceiver;
  }

  readonly id: ServerId;
  readonly address: string;
  /** The address that the node listens on. */
  readonly boundAddress: string;
  /** The address of the HTTP endpoint. Undefined unless `http` is set. */
  readonly httpAddress: string | undefined;
  readonly #node: RunningNode;
  readonly #ownsListener: boolean;
  readonly #clients: NodeClients;
  /** The node's share of the application's HTTPS server, if the `server` option is set. */
  readonly #httpsPort: HttpsPort | undefined;

  /**
   * Starts a node, and resolves when it accepts connections. A sole voter is already the leader at that point. Rejects
   * with DqliteError USAGE (invalid options), DAMAGED, LOCKED, CONFIGURATION, IO or UNSUPPORTED.
   */
  static async start(options: NodeOptions): Promise<Node> {
    checkRuntime();
    const { stderrLevel = 'warn', ...given } = withAbsolutePaths(normalizeOptions(options));
    if (given.host === undefined) checkSyncAllowed();
    const checked = {
      ...given,
      ...(given.http && { http: { ...given.http, requiresAuthentication: isProtected(given) } }),
      logger: given.logger === undefined ? stderrLogger(stderrLevel, 'dqlite-node') : withErrField(given.logger),
      onFailure: given.onFailure ?? publishUnhandledFailure,
    };
    const { server, tls, ...others } = checked;
    if (server === undefined) return Node.#start(checked, undefined);
    const port = new HttpsPort(server, tls!, checked.logger);
    const node = await Node.#start(
      { ...others, dial: port.dial, serverHasNoMemberCa: tls!.memberCa === undefined },
      port,
    );
    port.serve((stream, head, from) => node.accept(stream, head, from));
    return node;
  }

  static async #start(options: NodeOptions, port: HttpsPort | undefined): Promise<Node> {
    if (!(options.thread ?? options.host === undefined)) {
      const { LocalNode } = await loadLocalNode();
      return new Node(await LocalNode.start(options), options, port);
    }
    const { RemoteNode } = await loadRemoteNode();
    const starting = RemoteNode.start(options);
    // Load the client while the node's thread starts. If that fails, `connect` reports it.
    loadClient().catch(() => {});
    return new Node(await starting, options, port);
  }

  private constructor(node: RunningNode, options: NodeOptions, port: HttpsPort | undefined) {
    this.#httpsPort = port;
    this.#node = node;
    this.#ownsListener = options.dial === undefined;
    this.#clients = new NodeClients(node, options);
    const { id, address, boundAddress, httpAddress } = node.self;
    this.id = id;
    this.address = address;
    this.boundAddress = boundAddress;
    this.httpAddress = httpAddress;
  }

  /**
   * Returns a client that uses this node's addresses and secret. It follows the leader automatically, and
   * `node.close()` closes it. This method resolves immediately; queries wait up to `acquireTimeoutMs` for a leader,
   * including before the cluster is bootstrapped. Rejects with DqliteError USAGE or CLOSED.
   *
   *     const db = await node.connect('app.db');
   */
  connect(database: string, options: OwnClientOptions = {}): Promise<Client> {
    return this.#clients.connect(database, options);
  }

  /**
   * Like `connect`, for many databases. Reads always go to the leader.
   *
   *     const tenants = await node.connectMany({ create: false });
   */
  connectMany(options: OwnDatabasesOptions = {}): Promise<Databases> {
    return this.#clients.connectMany(options);
  }

  /** Whether this node is the leader and is serving SQL. */
  get isLeader(): boolean {
    return this.#node.state.isLeader;
  }

  /** The leader, as far as this node knows. */
  get leader(): RaftPeer | undefined {
    return this.#node.state.leader;
  }

  /** This node's role in the cluster's configuration; undefined if it is not a member. With `join`, a node notices its removal, or its demotion to a spare, within about 20 s. */
  get role(): ServerRole | undefined {
    return this.#node.state.role;
  }

  /**
   * The unique cluster id, as 32 hexadecimal digits. Undefined if this node has not joined a cluster, or if C dqlite
   * bootstrapped the cluster and it has no id yet.
   */
  get clusterId(): string | undefined {
    return this.#node.state.clusterId;
  }

  /** Yields an event for each subsequent role, leader or membership change. */
  events(): AsyncIterableIterator<NodeEvent> {
    return this.#node.events();
  }

  /**
   * If this node is the leader, transfers leadership to another voter, if any. `close` does this too. Open
   * transactions get 0.5 s to finish. Resolves with true if another node is now the leader.
   */
  handover(): Promise<boolean> {
    return this.#node.handover();
  }

  get configuration(): Configuration {
    return this.#node.state.configuration;
  }

  /**
   * Replaces the secret or certificates for new connections, without closing existing ones. Throws DqliteError USAGE if
   * the node was started without encryption, or CONFIGURATION if the new credentials are invalid.
   */
  renew(protection: Protection): void {
    if (this.#httpsPort !== undefined && protection.tls !== undefined) return this.#httpsPort.renew(protection.tls);
    this.#node.renew(protection);
    this.#clients.renew(protection);
  }

  /** Replaces the HTTP server's tokens and certificate, but not its address. Throws DqliteError USAGE or CONFIGURATION. */
  renewHttp(http: HttpOptions): void {
    checkHttp(http);
    this.#node.renewHttp(http);
  }

  /**
   * Serves a connection that the application accepted, on a node started with `dial`. `head` holds any bytes already
   * read from the stream. `from` states whether the peer is a member or a client, which the application must have
   * verified. Only members can replicate. Clients get the permissions of `everybody` (docs/operations/security.md).
   */
  accept(stream: ByteStream, head: Uint8Array, from: PeerKind): void {
    if (this.#ownsListener) {
      throw new DqliteError(
        'USAGE',
        'accept() requires the dial option: without dial, the node listens for connections itself',
        { hint: 'start the node with the dial option' },
      );
    }
    this.#node.accept(stream, head, from);
  }

  /** Returns the node's metrics. If the node runs in a worker thread, they can be up to 250 ms old. */
  metrics(): NodeMetrics {
    return this.#node.metrics();
  }

  /**
   * Queries all members in parallel, with a timeout of 2 s. Resolves even if some are down; see `problems`.
   * `JSON.stringify` writes ids as strings.
   */
  async status(): Promise<ClusterStatus> {
    const status = await this.#node.status();
    for (const member of status.members) withBigintToJson(member);
    return status;
  }

  /**
   * Stops the node gracefully. Clients from `connect` reject new calls and get up to 5 s to finish running ones. The
   * node then transfers leadership to another voter, and its vote to a standby if there is one. Other clients see a
   * short pause but no error. When this resolves, all acknowledged writes are on disk, and the directory and address are released.
   */
  async close(): Promise<void> {
    await this.#clients.close();
    try {
      await this.#node.close();
    } finally {
      this.#httpsPort?.close();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** Resolves relative paths now, because the application may change its working directory while the node runs. */
function withAbsolutePaths(options: NodeOptions): NodeOptions {
  const { directory, secretFile, host } = options;
  if (host !== undefined) return options;
  const absolute = { ...options, directory: absolutePath(directory) };
  return secretFile === undefined ? absolute : { ...absolute, secretFile: absolutePath(secretFile) };
}

/** Whether clients need the node's credentials. `dial` does not count, because the application protects those streams. */
function isProtected({ secret, secretFile, tls, insecure }: NodeOptions): boolean {
  return (secret ?? secretFile ?? tls) !== undefined && insecure !== true;
}
