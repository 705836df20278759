/**
 * `Net` over streams that the application opens: for a node behind the application's own HTTPS server, and for clients
 * that connect to such nodes. A node on a dedicated thread receives the application's streams as `StreamProxy`s.
 */

import net from 'node:net';
import { duplexPair } from 'node:stream';
import { DqliteError } from '../lib/errors.ts';
import { PairedConnection } from './connection-pair.ts';
import { NodejsConnection } from './nodejs-connection.ts';
import { KEEP_ALIVE_MS } from './nodejs-net.ts';
import { Outbox } from './outbox.ts';
import { nextTick } from './real-clock.ts';
import { StreamProxy } from './shared-stream.ts';
import { peerAddress } from './socket-address.ts';
import { systemErrorText } from './system-text.ts';
import type { ByteStream, Clock, Connection, ConnectionHandlers, Dial, Listener, Net, PeerKind } from './types.ts';

/** The property in which an in-process stream stores its peer's address. */
const PEER_ADDRESS = Symbol('peer');

/** Sets the socket options that a node needs. Returns the peer's address, for log messages. */
export function prepareStream(stream: ByteStream): string {
  if (stream instanceof StreamProxy) return stream.peer;
  if (!(stream instanceof net.Socket))
    return (stream as { readonly [PEER_ADDRESS]?: string })[PEER_ADDRESS] ?? 'a byte stream';
  stream.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS).setTimeout(0);
  return peerAddress(stream);
}

/**
 * Returns the two ends of an in-process stream. Closing either end closes the other. `peer` is the peer address that the second
 * end reports in log messages.
 */
export function streamPair(peer?: string): [ByteStream, ByteStream] {
  const [one, other] = duplexPair();
  if (peer !== undefined) Object.assign(other, { [PEER_ADDRESS]: peer });
  one.once('close', () => other.destroy());
  other.once('close', () => one.destroy());
  return [one, other];
}

export class ChannelNet implements Net {
  readonly #outbox = new Outbox();
  readonly #dial: Dial;
  readonly #clock: Clock;
  #onConnection: ((connection: Connection) => ConnectionHandlers) | undefined = undefined;

  constructor(dial: Dial, clock: Clock) {
    this.#dial = dial;
    this.#clock = clock;
  }

  /** Opens no socket. Connections arrive through the `accept` method. */
  listen(address: string, accept: (connection: Connection) => ConnectionHandlers): Promise<Listener> {
    this.#onConnection = accept;
    const close = (): Promise<void> => {
      this.#onConnection = undefined;
      return Promise.resolve();
    };
    return Promise.resolve({ address, close });
  }

  /** Accepts an incoming stream as a connection. `head` holds the bytes that were already read from the stream. */
  accept(stream: ByteStream, head: Uint8Array, kind: PeerKind): void {
    if (this.#onConnection === undefined) {
      stream.destroy();
      return;
    }
    const connection = this.#createConnection(stream, prepareStream(stream), kind);
    // The stream starts flowing one tick after `start`, so `head` is delivered first.
    if (head.length > 0) nextTick(() => connection.received(head));
    connection.start(this.#onConnection(connection));
  }

  /** Connects a client in this thread to the listener, as a member. `peer` names the client in log messages. */
  connectLocally(peer: string): (handlers: ConnectionHandlers) => Connection {
    const [ours, theirs] = PairedConnection.pair(peer, 'member');
    if (this.#onConnection === undefined) theirs.destroy();
    else theirs.start(this.#onConnection(theirs));
    return handlers => ours.start(handlers);
  }

  async connect(address: string, timeoutMs: number): Promise<(handlers: ConnectionHandlers) => Connection> {
    const stream = await this.#dialWithTimeout(address, timeoutMs);
    prepareStream(stream);
    const connection = this.#createConnection(stream, address, 'member');
    return handlers => connection.start(handlers);
  }

  flush(): void {
    this.#outbox.flush();
  }

  #createConnection(stream: ByteStream, peer: string, kind: PeerKind): NodejsConnection {
    const isSocket = stream instanceof net.Socket;
    const isTls = isSocket && 'encrypted' in stream;
    return new NodejsConnection(stream, {
      peer,
      kind,
      outbox: this.#outbox,
      copiesData: isTls,
      retainsData: !isSocket,
    });
  }

  #dialWithTimeout(address: string, timeoutMs: number): Promise<ByteStream> {
    const controller = new AbortController();
    const { signal } = controller;
    return new Promise((resolve, reject) => {
      const fail = (cause: unknown): void =>
        reject(new DqliteError('CONNECTION', `cannot connect to ${address}: ${systemErrorText(cause)}`, { cause }));
      const onTimeout = (): void => {
        controller.abort();
        fail(new Error(`no response within ${timeoutMs} ms`));
      };
      const timer = this.#clock.setTimer(timeoutMs, onTimeout, true);
      const dial = async (): Promise<void> => {
        const stream = await this.#dial(address, signal);
        if (signal.aborted) stream.destroy();
        else if (stream.destroyed) throw new Error('dial() returned a stream that is already closed');
        else resolve(stream);
      };
      dial()
        .catch(fail)
        .finally(() => timer.cancel());
    });
  }
}
