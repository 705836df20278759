/** Accepts connections up to a limit, and closes them when the node stops. */

import type { Clock, Connection, ConnectionHandlers, Listener, Net } from '../../base/host/types.ts';
import { SharedLimit } from '../../base/lib/shared-limit.ts';
import { SQLITE_AUTH, SQLITE_BUSY } from '../../base/lib/sqlite-codes.ts';
import { Multiplexer } from '../../protocol/multiplex/index.ts';
import type { RequestFailure } from './gateway-node.ts';
import { RequestMemory } from './request-memory.ts';
import { InboundStream, type ClientHandler } from './inbound.ts';
import type { ProtocolHandler } from './stream.ts';

export interface AcceptorOptions {
  readonly net: Net;
  readonly clock: Clock;
  readonly maxConnections: number;
  readonly maxRequestBytes: number;
  /** The limit for buffered requests across all connections, in bytes. */
  readonly maxBufferedBytes: number;
  readonly handler: (inbound: InboundStream, legacy: boolean) => ClientHandler;
  /**
   * Creates the handler for a rejected client. The handler responds to the first request with the reason, but still
   * accepts CONNECT, because members must be able to reach each other regardless of the number of clients.
   */
  readonly rejectingHandler: (inbound: InboundStream, reason: RequestFailure) => ClientHandler;
  /** Returns why a connection must be rejected, such as a bad certificate, or undefined. `maxConnections` is checked separately. */
  readonly refusal: (connection: Connection) => string | undefined;
  readonly userOf: (connection: Connection) => string;
  /** Called for each connection that is dropped because it does not speak dqlite's protocol. */
  readonly logProtocolError: (peer: string, reason: string) => void;
}

/** When the node stops, running requests have this long to finish. */
const REQUEST_GRACE_MS = 500;
/**
 * After the last response, clients have this long to close their connections. Third-party clients may not notice the
 * shutdown until their next request.
 */
const CLOSE_GRACE_MS = 50;
const POLL_MS = 2;
/** At most this many rejected connections get a response. Any others are closed at once. */
const MAX_REJECTED = 100;

/** The number of accepted channels on a multiplexed socket. */
interface ChannelCount {
  accepted: number;
}

export class Acceptor {
  readonly #options: AcceptorOptions;
  readonly #connections = new Set<InboundStream>();
  #rejectedCount = 0;
  /** The number of connections that have switched to raft or HTTP. */
  #switchedCount = 0;
  /** The number of multiplexed sockets with accepted channels. Only their channels count as connections. */
  #multiplexedSocketCount = 0;
  #isShuttingDown = false;
  readonly #limit: SharedLimit;
  readonly #memory: RequestMemory;
  readonly #listeners: Listener[] = [];

  constructor(options: AcceptorOptions) {
    this.#options = options;
    this.#limit = new SharedLimit(options.maxConnections);
    this.#memory = new RequestMemory(options.maxBufferedBytes);
  }

  get connectionCount(): number {
    return this.#connections.size - this.#multiplexedSocketCount;
  }

  /** Whether any request is running, or has arrived and waits for its turn. */
  get isBusy(): boolean {
    return [...this.#connections].some(inbound => inbound.isServing && (inbound.busy || inbound.peek() !== undefined));
  }

  /** Starts listening, and returns the bound address. Rejects with DqliteError. */
  async listen(address: string, net: Net = this.#options.net): Promise<string> {
    const listener = await net.listen(address, connection => this.#accept(connection));
    this.#listeners.push(listener);
    return listener.address;
  }

  async #stopListening(): Promise<void> {
    await Promise.all(this.#listeners.map(listener => listener.close()));
  }

  /**
   * Moves all clients to other nodes without causing errors. Answers the requests that have arrived, then sends "not
   * leader", which each client reads as the response to its next request. Resolves when all clients have disconnected,
   * or after a timeout.
   */
  async drainClients(): Promise<void> {
    const { clock } = this.#options;
    this.#isShuttingDown = true;
    await this.#stopListening();
    for (const inbound of this.#connections) inbound.beginShutdown();
    const startMs = clock.monotonicMs();
    let servedMs = startMs;
    while (this.#connections.size > this.#switchedCount) {
      const nowMs = clock.monotonicMs();
      if ([...this.#connections].some(({ isServing }) => isServing)) servedMs = nowMs;
      if (nowMs - startMs >= REQUEST_GRACE_MS || nowMs - servedMs >= CLOSE_GRACE_MS) return;
      await new Promise<void>(resolve => clock.setTimer(POLL_MS, resolve, true));
    }
  }

  /** Stops accepting and closes all connections. */
  async close(): Promise<void> {
    await this.#stopListening();
    for (const inbound of this.#connections) inbound.drop();
  }

  /** Sets up a new connection. For a channel of a multiplexed socket, `siblings` counts that socket's channels. */
  #accept(connection: Connection, siblings?: ChannelCount): ConnectionHandlers {
    const { clock, maxRequestBytes, handler, rejectingHandler, logProtocolError } = this.#options;
    const rejection = this.#rejectionOf(connection, siblings?.accepted === 0);
    const counted = rejection === undefined ? siblings : undefined;
    const user = this.#options.userOf(connection);
    if (rejection === undefined) this.#limit.take(user);
    if (counted !== undefined && counted.accepted++ === 0) {
      this.#multiplexedSocketCount++;
      this.#limit.release(user);
    }
    let isRefused = rejection !== undefined;
    let isPeer = false;
    const inbound = new InboundStream(connection, {
      clock,
      maxRequestBytes,
      memory: this.#memory,
      isRefused,
      onUnknownProtocol: reason => logProtocolError(connection.peer, reason),
      handler: rejection === undefined ? handler : (refused): ClientHandler => rejectingHandler(refused, rejection),
      onProtocolSwitch: () => {
        isPeer = true;
        this.#switchedCount++;
        if (isRefused) this.#rejectedCount--;
        else this.#limit.release(user);
        isRefused = false;
      },
      multiplex: socket => this.#multiplex(socket),
      closed: closedInbound => {
        this.#connections.delete(closedInbound);
        if (counted !== undefined && --counted.accepted === 0) {
          this.#multiplexedSocketCount--;
          this.#limit.take(user);
        }
        if (isRefused) this.#rejectedCount--;
        else if (isPeer) this.#switchedCount--;
        else this.#limit.release(user);
      },
    });
    this.#connections.add(inbound);
    if (isRefused && ++this.#rejectedCount > MAX_REJECTED) inbound.drop();
    return inbound;
  }

  #multiplex(socket: Connection): ProtocolHandler {
    const { clock, logProtocolError } = this.#options;
    const count = { accepted: 0 };
    return new Multiplexer(socket, clock, {
      mayAccept: () =>
        !this.#isShuttingDown &&
        (this.#rejectedCount < MAX_REJECTED || this.#rejectionOf(socket, count.accepted === 0) === undefined),
      accept: channel => this.#accept(channel, count),
      onProtocolViolation: reason => logProtocolError(socket.peer, reason),
    });
  }

  /**
   * Returns why a connection is rejected, or undefined. `replacesSocket` marks a socket's first channel, which adds nothing
   * to the count.
   */
  #rejectionOf(connection: Connection, replacesSocket: boolean): RequestFailure | undefined {
    const message = this.#options.refusal(connection);
    if (message !== undefined) return { code: SQLITE_AUTH, message };
    const { maxConnections, userOf } = this.#options;
    const used = this.connectionCount - this.#rejectedCount - this.#switchedCount;
    if (replacesSocket || this.#limit.admits(userOf(connection), used)) return undefined;
    return {
      code: SQLITE_BUSY,
      message: `too many connections: this node's limit is ${maxConnections} (maxConnections)`,
    };
  }
}
