/** The API for programs that embed a node. The node itself runs in a thread of its own, or in that of the program. */

import type { Client } from '../client/index.ts';
import type { ClusterStatus, NodeMetrics } from '../cluster/index.ts';
import {
  absolutePath,
  checkRuntime,
  HttpsPort,
  stderrLogger,
  type ByteStream,
  type PeerKind,
  type Protection,
} from '../host/index.ts';
import type { HttpOptions } from '../http/options.ts';
import { DqliteError } from '../lib/errors.ts';
import { withTextIds } from '../lib/json.ts';
import type { Configuration, Peer, Role, ServerId } from '../raft/index.ts';
import { checkedOptions, checkHttp, type NodeOptions } from './options.ts';
import { OwnClients, type OwnClientOptions } from './own-clients.ts';
import type { ReplicaEvent } from '../replica/index.ts';
import type { RunningNode } from './running-node.ts';

/** A change of the node's role, of the leader, or of the cluster's configuration. */
export type NodeEvent = ReplicaEvent;

/** Returns the node behind the API. Only for this package. */
export let runningNodeOf: (node: Node) => RunningNode;

export class Node {
  static {
    runningNodeOf = node => node.#node;
  }

  readonly id: ServerId;
  readonly address: string;
  /** The address that the node listens on. */
  readonly boundAddress: string;
  /** The address of the HTTP endpoint; undefined without the option `http`. */
  readonly httpAddress: string | undefined;
  readonly #node: RunningNode;
  readonly #listens: boolean;
  readonly #clients: OwnClients;
  /** The port of the application's HTTPS server, if the node uses it. */
  readonly #port: HttpsPort | undefined;

  /**
   * Starts a node. Resolves when it accepts connections; the only voter of a cluster leads by then. Rejects with
   * DqliteError: USAGE for wrong options, DAMAGED, LOCKED, CONFIGURATION, IO, UNSUPPORTED.
   */
  static async start(options: NodeOptions): Promise<Node> {
    checkRuntime();
    const { stderrLevel = 'warn', ...given } = withAbsolutePaths(checkedOptions(options));
    const checked = { ...given, logger: given.logger ?? stderrLogger(stderrLevel, 'dqlite-node') };
    const { server, tls, ...others } = checked;
    if (server === undefined) return Node.#start(checked, undefined);
    const port = new HttpsPort(server, tls!, checked.logger);
    const node = await Node.#start({ ...others, dial: port.dial }, port);
    port.serve((stream, head, from) => node.accept(stream, head, from));
    return node;
  }

  static async #start(options: NodeOptions, port: HttpsPort | undefined): Promise<Node> {
    if (!(options.thread ?? options.host === undefined)) {
      const { LocalNode } = await import('./local-node.ts');
      return new Node(await LocalNode.start(options), options, port);
    }
    const { RemoteNode } = await import('./thread/remote-node.ts');
    return new Node(await RemoteNode.start(options), options, port);
  }

  private constructor(node: RunningNode, options: NodeOptions, port: HttpsPort | undefined) {
    this.#port = port;
    this.#node = node;
    this.#listens = options.dial === undefined;
    this.#clients = new OwnClients(node, options);
    const { id, address, boundAddress, httpAddress } = node.self;
    this.id = id;
    this.address = address;
    this.boundAddress = boundAddress;
    this.httpAddress = httpAddress;
  }

  /**
   * Returns a client of the cluster's databases, for this program. It needs no addresses and no secret: the node knows
   * them. It works on every node, whichever leads. Resolves at once; calls wait for a leader for up to
   * `acquireTimeoutMs`, also while the cluster is not founded yet. `close` of the node closes it. Rejects with
   * DqliteError USAGE or CLOSED.
   *
   *     const db = await node.connect('app.db');
   */
  connect(database: string, options: OwnClientOptions = {}): Promise<Client> {
    return this.#clients.connect(database, options);
  }

  /** Whether this node leads and serves SQL. */
  get isLeader(): boolean {
    return this.#node.state.isLeader;
  }

  /** The leader, as far as this node knows. */
  get leader(): Peer | undefined {
    return this.#node.state.leader;
  }

  /** This node's role in the cluster's configuration; undefined if it is not a member. */
  get role(): Role | undefined {
    return this.#node.state.role;
  }

  /**
   * The identity of the cluster, 32 hexadecimal digits that no other cluster has. Undefined: this node has joined none
   * yet, or the cluster was founded by C dqlite and has none yet.
   */
  get clusterId(): string | undefined {
    return this.#node.state.clusterId;
  }

  /** Changes of role, leader and configuration from this call on. */
  events(): AsyncIterableIterator<NodeEvent> {
    return this.#node.events();
  }

  /**
   * Hands leadership to another voter, if this node leads and there is one; `close` does the same. Open transactions have
   * 0.5 s to end. Resolves with whether another node leads now.
   */
  handover(): Promise<boolean> {
    return this.#node.handover();
  }

  get configuration(): Configuration {
    return this.#node.state.configuration;
  }

  /**
   * Replaces the secret or the certificates for new connections. Open connections stay. Throws DqliteError USAGE if the
   * node was started without encryption, CONFIGURATION if the new ones cannot be used.
   */
  renew(protection: Protection): void {
    if (this.#port !== undefined && protection.tls !== undefined) return this.#port.renew(protection.tls);
    this.#node.renew(protection);
    this.#clients.renew(protection);
  }

  /**
   * Replaces the tokens and the certificate of the HTTP server. Its address stays. Throws DqliteError USAGE or
   * CONFIGURATION.
   */
  renewHttp(http: HttpOptions): void {
    checkHttp(http);
    this.#node.renewHttp(http);
  }

  /**
   * Serves a connection that the application has accepted, when the node was started with `dial`. `head`: bytes that
   * the application has already read from the stream. `from`: whether the other end is a member or a client, which the
   * application must have checked. A client has the rights of everybody (docs/operations/security.md). Only a member can
   * replicate.
   */
  accept(stream: ByteStream, head: Uint8Array, from: PeerKind): void {
    if (this.#listens) {
      throw new DqliteError(
        'USAGE',
        'accept() is only for nodes with the option dial, because others listen themselves',
        {
          hint: 'start it with dial',
        },
      );
    }
    this.#node.accept(stream, head, from);
  }

  /** Returns the node's metrics. With a thread of its own they are up to 0.25 s old. */
  metrics(): NodeMetrics {
    return this.#node.metrics();
  }

  /**
   * Asks all members at the same time for their state, each for up to 2 s. Resolves even if members are down:
   * `problems` lists what is wrong. `JSON.stringify` writes ids as strings.
   */
  async status(): Promise<ClusterStatus> {
    const status = await this.#node.status();
    for (const member of status.members) withTextIds(member);
    return status;
  }

  /**
   * Stops the node. First the clients from `connect` get up to 5 s for the calls under way, and refuse new ones. Then
   * the node hands leadership to another voter, and its vote to a standby if there is one. So other clients wait for a
   * moment but get no error. When it resolves, all acknowledged writes are on the disk, and the directory and the
   * address are free.
   */
  async close(): Promise<void> {
    await this.#clients.close();
    try {
      await this.#node.close();
    } finally {
      this.#port?.close();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** The program may change its working directory while the node runs. */
function withAbsolutePaths(options: NodeOptions): NodeOptions {
  const { directory, secretFile, host } = options;
  if (host !== undefined) return options;
  const absolute = { ...options, directory: absolutePath(directory) };
  return secretFile === undefined ? absolute : { ...absolute, secretFile: absolutePath(secretFile) };
}
