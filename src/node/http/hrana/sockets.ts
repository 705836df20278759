/** Accepts WebSockets. The leader serves them, and other nodes relay each message to the leader. */

import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { WebSocket, WebSocketServer } from 'ws';
import { UnreadResponse } from '../../../core/engine/index.ts';
import type { Net } from '../../../base/host/types.ts';
import type { RaftPeer } from '../../../core/raft/index.ts';
import type { Engine } from '../../../core/engine/index.ts';
import { CLIENT_HEADER, PEER_HEADER, peerOf, forwardedUser, type HttpAuthenticator } from '../access.ts';
import { RequestReservation, MAX_BODY_BYTES, type HttpMemoryBudget } from '../body.ts';
import { HttpFailure, failureOf, HttpUnsupported } from '../failure.ts';
import {
  HranaSocket,
  CLOSE_PROTOCOL_ERROR,
  CLOSE_SERVICE_RESTART,
  CLOSE_TRY_AGAIN_LATER,
  LEADER_CHANGED_REASON,
} from './socket.ts';
import type { SocketHost } from './socket.ts';
import { MemberAgent } from '../forwarding/member-agent.ts';
import { requireObject, type JsonFields } from '../shape.ts';

export interface SocketServerNode extends Omit<SocketHost, 'database' | 'user' | 'version'> {
  readonly engine: Engine;
  readonly net: Net;
}

const PROTOCOLS = ['hrana3', 'hrana2', 'hrana1'];
const HELLO_TIMEOUT_MS = 10_000;
const CONNECT_TIMEOUT_MS = 5000;
/** How long a client may take to answer a close frame. */
const CLOSE_TIMEOUT_MS = 2000;
/** Reading from one side pauses while the other side has this many unsent bytes. */
const MAX_PENDING_BYTES = 1024 * 1024;

/** The maximum number of bytes that a client may send before it presents a token. */
const MAX_HELLO_BYTES = 64 * 1024;
/** `ws` throws if a close reason exceeds 123 bytes. Three are reserved for the U+FFFD that replaces a truncated character. */
const MAX_REASON_BYTES = 120;

const CLOSE_POLICY_VIOLATION = 1008;
const SHUTDOWN_REASON = 'this node is shutting down';

interface UpgradeOptions {
  readonly database: string;
  /** Checks the token in the first message. Undefined if another member has checked the client. */
  readonly access: HttpAuthenticator | undefined;
  /** Finds the node that serves the database. */
  readonly target: () => Promise<'here' | RaftPeer>;
}

interface SocketState {
  readonly inbox: Inbox;
  /** Whether every request has been answered. */
  isIdle: () => boolean;
  /** Set if this node serves the socket, instead of relaying it. */
  served?: HranaSocket;
  /** The client's identity. Undefined before authentication, or if another member authenticated it. */
  user: string | undefined;
}

export class HranaSocketServer {
  readonly #node: SocketServerNode;
  readonly #openSockets = new Map<WebSocket, SocketState>();
  readonly #server = new WebSocketServer({
    noServer: true,
    maxPayload: MAX_BODY_BYTES,
    perMessageDeflate: false,
    closeTimeout: CLOSE_TIMEOUT_MS,
    handleProtocols: offered => PROTOCOLS.find(protocol => offered.has(protocol)) ?? false,
  });

  constructor(node: SocketServerNode) {
    this.#node = node;
  }

  /** Answers the opening handshake. */
  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer, { database, access, target }: UpgradeOptions): void {
    this.#server.handleUpgrade(request, socket, head, client => {
      trackPartialMessages(client, socket, this.#node.memory);
      const inbox = new Inbox(client);
      const state: SocketState = { inbox, isIdle: () => true, user: undefined };
      this.#openSockets.set(client, state);
      client.on('close', () => this.#openSockets.delete(client));
      client.on('error', () => {}); // A 'close' event follows.
      let helloBytes = head.length;
      const count = (bytes: Buffer): void => {
        helloBytes += bytes.length;
        if (helloBytes > MAX_HELLO_BYTES) client.terminate();
      };
      if (access !== undefined) socket.on('data', count);
      this.#awaitHello(client, inbox, request, access, user => {
        socket.off('data', count);
        if (access !== undefined) state.user = user;
        const peer = peerOf(request, access === undefined);
        target()
          .then(found => {
            if (client.readyState !== client.OPEN) return;
            if (found === 'here') this.#serve(client, state, { database, user, peer });
            else this.#relayToLeader(client, state, { address: found.address, url: request.url ?? '/', user, peer });
          })
          .catch((error: unknown) => inbox.close(CLOSE_TRY_AGAIN_LATER, failureOf(error).message));
      });
    });
  }

  /** Closes the connections that have no pending requests. Called when the node is stopping. */
  closeIdle(): void {
    for (const { inbox, isIdle } of this.#openSockets.values())
      if (isIdle()) inbox.close(CLOSE_SERVICE_RESTART, SHUTDOWN_REASON);
  }

  /**
   * Closes each connection that this node has served as the leader, once its requests are answered. Its client then
   * reconnects before the next request. A member that relays the connection passes the close on.
   */
  readonly closeServed = (): void => {
    for (const { inbox, served } of this.#openSockets.values())
      served?.whenIdle(() => inbox.close(CLOSE_SERVICE_RESTART, LEADER_CHANGED_REASON));
  };

  /** Closes connections whose token has been revoked. */
  closeRevoked(access: HttpAuthenticator): void {
    for (const { inbox, user } of this.#openSockets.values()) {
      if (user !== undefined && !access.isStillValid(user))
        inbox.close(CLOSE_POLICY_VIOLATION, 'the token was revoked');
    }
  }

  close(): void {
    for (const socket of this.#openSockets.keys()) socket.terminate();
  }

  /** Waits for `hello`, checks its token, and calls `onHello` with the client's identity. */
  #awaitHello(
    client: WebSocket,
    inbox: Inbox,
    request: IncomingMessage,
    access: HttpAuthenticator | undefined,
    onHello: (user: string) => void,
  ): void {
    const timer = this.#node.clock.setTimer(HELLO_TIMEOUT_MS, () => client.terminate());
    client.on('close', () => timer.cancel());
    inbox.deliverTo((data, isBinary) => {
      timer.cancel();
      inbox.pause();
      const message = parseMessage(data, isBinary);
      if (message?.['type'] !== 'hello') return inbox.close(CLOSE_PROTOCOL_ERROR, 'the first message must be a hello');
      let user: string;
      try {
        user =
          access?.authenticateWebSocket(request, message['jwt']) ??
          forwardedUser(request, this.#node.engine.permissions);
      } catch (error) {
        const { message: text, code } = failureOf(error);
        client.send(JSON.stringify({ type: 'hello_error', error: { message: text, code } }), { binary: false });
        return inbox.close(CLOSE_POLICY_VIOLATION, text);
      }
      client.send('{"type":"hello_ok"}', { binary: false });
      return onHello(user);
    });
  }

  #serve(client: WebSocket, state: SocketState, served: Pick<SocketHost, 'database' | 'user' | 'peer'>): void {
    const { inbox } = state;
    const socket = new HranaSocket(client, { ...this.#node, ...served, version: client.protocol === 'hrana3' ? 3 : 2 });
    state.isIdle = () => socket.isIdle;
    state.served = socket;
    inbox.deliverTo((data, isBinary) => {
      const message = parseMessage(data, isBinary);
      if (message?.['type'] === 'request') socket.onMessage(message, data.length);
      // Clients may send a new token at any time. It is acknowledged but ignored.
      else if (message?.['type'] === 'hello') client.send('{"type":"hello_ok"}', { binary: false });
      else inbox.close(CLOSE_PROTOCOL_ERROR, 'invalid Hrana message');
    });
  }

  #relayToLeader(
    client: WebSocket,
    state: SocketState,
    { address, url, user, peer }: { address: string; url: string; user: string; peer: string | undefined },
  ): void {
    const { inbox } = state;
    let unanswered = 0;
    state.isIdle = () => unanswered === 0;
    const agent = new MemberAgent(this.#node, address);
    const leader = new WebSocket(`ws://member${url}`, client.protocol === '' ? [] : [client.protocol], {
      agent,
      headers: { [CLIENT_HEADER]: user, ...(peer !== undefined && { [PEER_HEADER]: peer }) },
      // Do not answer the leader's pings here. They are relayed, because they check that the client is alive.
      autoPong: false,
      maxPayload: Number.MAX_SAFE_INTEGER,
      perMessageDeflate: false,
      handshakeTimeout: CONNECT_TIMEOUT_MS,
    });
    leader.on('open', () => {
      leader.send('{"type":"hello","jwt":null}', { binary: false });
      inbox.deliverTo((data, isBinary) => {
        unanswered++;
        relayMessage(client, leader, data, isBinary);
      });
    });
    let isGreeted = false;
    const unread = new UnreadResponse(this.#node.engine.unread, () => client.terminate());
    const countUnread = (): void => unread.set(client.bufferedAmount);
    leader.on('message', (data, isBinary) => {
      if (isGreeted) {
        unanswered--;
        relayMessage(leader, client, data, isBinary, countUnread);
        countUnread();
      }
      isGreeted = true;
    });
    leader.on('ping', data => client.ping(data));
    client.on('pong', data => {
      // `pong` throws if the connection is not open yet.
      if (leader.readyState === leader.OPEN) leader.pong(data);
    });
    leader.on('error', error => {
      inbox.close(
        CLOSE_TRY_AGAIN_LATER,
        error instanceof HttpUnsupported ? error.message : `the connection to ${address} was lost`,
      );
    });
    leader.on('close', (code, reason) => {
      agent.destroy();
      // Relay only CLOSE_SERVICE_RESTART. Some codes cannot be sent, such as 1006, which means that no close frame arrived.
      inbox.close(code === CLOSE_SERVICE_RESTART ? CLOSE_SERVICE_RESTART : CLOSE_TRY_AGAIN_LATER, String(reason));
    });
    client.on('close', () => {
      unread.set(0);
      leader.terminate();
    });
  }
}

/** The header size of a client's ping or pong frame. */
const CONTROL_HEADER_BYTES = 6;

/** Accounts for the memory of partially received messages. Must be called before other listeners are added. */
function trackPartialMessages(client: WebSocket, socket: Duplex, memory: HttpMemoryBudget): void {
  const reservation = new RequestReservation(memory, () => client.terminate());
  const count = (size: number): void => {
    try {
      reservation.grow(size);
    } catch {
      client.terminate();
    }
  };
  // Count the bytes before `ws` processes them, because it may complete and release the message immediately.
  socket.prependListener('data', (bytes: Buffer) => count(bytes.length));
  client.on('message', () => reservation.release());
  const ignore = (data: Buffer): void => count(-data.length - CONTROL_HEADER_BYTES);
  client.on('ping', ignore);
  client.on('pong', ignore);
  client.on('close', () => reservation.release());
}

type Receiver = (data: Buffer, isBinary: boolean) => void;

/** Buffers a client's messages while there is no receiver. Several can arrive before the socket is paused. */
class Inbox {
  readonly #socket: WebSocket;
  readonly #pending: Parameters<Receiver>[] = [];
  #receiver: Receiver | undefined = undefined;

  constructor(socket: WebSocket) {
    this.#socket = socket;
    socket.on('message', (data, isBinary) => {
      if (this.#receiver === undefined) this.#pending.push([data, isBinary]);
      else this.#receiver(data, isBinary);
    });
  }

  pause(): void {
    this.#receiver = undefined;
    this.#socket.pause();
  }

  /** Closes the connection. Keeps reading until the client has answered the close message. */
  close(code: number, reason: string): void {
    this.deliverTo(() => {});
    this.#socket.close(code, Buffer.from(reason).subarray(0, MAX_REASON_BYTES).toString());
  }

  deliverTo(receiver: Receiver): void {
    this.#receiver = receiver;
    this.#socket.resume();
    for (const [data, isBinary] of this.#pending.splice(0)) receiver(data, isBinary);
  }
}

/** Relays a message, and calls `sent` once it is written. Pauses `from` while `to` has too many unsent bytes. */
function relayMessage(from: WebSocket, to: WebSocket, data: Buffer, binary: boolean, sent = (): void => {}): void {
  to.send(data, { binary }, () => {
    sent();
    if (from.isPaused && to.bufferedAmount < MAX_PENDING_BYTES) from.resume();
  });
  if (to.bufferedAmount >= MAX_PENDING_BYTES) from.pause();
}

function parseMessage(data: Buffer, isBinary: boolean): JsonFields | undefined {
  if (isBinary) return undefined;
  try {
    return requireObject(JSON.parse(data.toString()), 'message');
  } catch (error) {
    if (error instanceof SyntaxError || error instanceof HttpFailure) return undefined;
    throw error;
  }
}
