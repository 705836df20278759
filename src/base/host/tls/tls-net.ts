/** `Net` over TLS. */

import net from 'node:net';
import type tls from 'node:tls';
import { DqliteError, messageOf } from '../../lib/errors.ts';
import { hostOf, parseAddress, parseServerAddress } from '../address.ts';
import { socketLookup } from '../name-lookup.ts';
import { NodejsConnection } from '../nodejs-connection.ts';
import { ACCEPT_OPTIONS, KEEP_ALIVE_MS, listenOn, NodejsNet } from '../nodejs-net.ts';
import { Outbox } from '../outbox.ts';
import { connectHint, peerAddress, socketTarget } from '../socket-address.ts';
import { sharedBufferReader } from '../socket-reader.ts';
import { errorCodeOf } from '../system-text.ts';
import type {
  Connection,
  ConnectionHandlers,
  Credentials,
  EncryptedNet,
  EncryptionOptions,
  Listener,
} from '../types.ts';
import { handshakeHint, handshakeErrorText } from './handshake-errors.ts';
import { loadTls } from './node-tls.ts';

/** The first byte of a TLS connection. No version of dqlite's protocol begins with it. */
const TLS_HANDSHAKE_BYTE = 0x16;
const HANDSHAKE_TIMEOUT_MS = 10_000;
/** The maximum number of concurrent TLS handshakes per listener. */
const MAX_HANDSHAKES = 256;

export class TlsNet implements EncryptedNet {
  readonly #outbox = new Outbox();
  readonly #plainNet = new NodejsNet();
  readonly #options: EncryptionOptions;
  #credentials: Credentials;
  /** The credentials for the next outgoing connection. During a secret rotation, they switch to the secret that a server last presented. */
  #outgoingCredentials: Credentials;
  readonly #servers = new Set<tls.Server>();

  constructor(options: EncryptionOptions) {
    this.#options = options;
    this.#credentials = this.#outgoingCredentials = options.credentials;
  }

  renew(credentials: Credentials): void {
    if (this.#servers.size > 0) {
      const options = credentials.server();
      for (const server of this.#servers) server.setSecureContext(options);
    }
    this.#credentials = this.#outgoingCredentials = credentials;
  }

  async listen(address: string, accept: (connection: Connection) => ConnectionHandlers): Promise<Listener> {
    const target = socketTarget(parseAddress(address), address);
    const handshakes = new PendingHandshakes();
    const tlsServer = this.#createTlsServer(handshakes, accept);
    const server = net.createServer(ACCEPT_OPTIONS, socket => {
      const peer = handshakes.begin(socket);
      socket.on('error', () => {}); // a `close` event always follows an error
      socket.setTimeout(HANDSHAKE_TIMEOUT_MS, () => socket.destroy());
      socket.once('readable', () => {
        const first = socket.read() as Buffer | null;
        if (first === null) return socket.destroy();
        socket.setTimeout(0);
        socket.unshift(first);
        if (first[0] === TLS_HANDSHAKE_BYTE) return tlsServer.emit('connection', socket);
        handshakes.end(socket);
        return attach(new NodejsConnection(socket, { peer, outbox: this.#outbox }), accept);
      });
    });
    const listener = await listenOn(server, target, address);
    this.#servers.add(tlsServer);
    const close = (): Promise<void> => {
      this.#servers.delete(tlsServer);
      return listener.close();
    };
    return { address: listener.address, close };
  }

  /** Returns a TLS server that does not listen. It runs the handshake on sockets passed to it as `connection` events. */
  #createTlsServer(handshakes: PendingHandshakes, accept: (connection: Connection) => ConnectionHandlers): tls.Server {
    const options = { ...this.#credentials.server(), ...ACCEPT_OPTIONS, handshakeTimeout: HANDSHAKE_TIMEOUT_MS };
    const tlsServer = loadTls().createServer(options);
    tlsServer.on('secureConnection', socket => {
      const peer = handshakes.end(plainSocketOf(socket));
      let identity: Pick<Connection, 'kind' | 'client' | 'defect'>;
      try {
        identity = this.#credentials.identify(socket);
      } catch (error) {
        identity = { defect: messageOf(error) };
      }
      attach(new NodejsConnection(socket, { peer, ...identity, outbox: this.#outbox, copiesData: true }), accept);
    });
    tlsServer.on('tlsClientError', (error, socket) => {
      this.#options.onHandshakeFailed(handshakes.end(plainSocketOf(socket)), handshakeErrorText(error));
      socket.destroy();
    });
    return tlsServer;
  }

  async connect(address: string, timeoutMs: number): Promise<(handlers: ConnectionHandlers) => Connection> {
    try {
      return await this.#connectSecurely(address, timeoutMs);
    } catch (error) {
      const isPlain = error instanceof DqliteError && error.cause instanceof NotTlsError;
      if (!isPlain || !this.#options.allowsPlainText()) throw error;
      return this.#plainNet.connect(address, timeoutMs);
    }
  }

  flush(): void {
    this.#outbox.flush();
    this.#plainNet.flush();
  }

  #connectSecurely(
    address: string,
    timeoutMs: number,
    credentials = this.#outgoingCredentials,
  ): Promise<(handlers: ConnectionHandlers) => Connection> {
    const parsed = parseServerAddress(address);
    const target = { ...socketTarget(parsed, address), lookup: socketLookup({ timeoutMs }) };
    return new Promise((resolve, reject) => {
      const reading = sharedBufferReader.connectOptions(bytes => connection.received(bytes));
      const options = credentials.client(parsed.kind === 'tcp' ? parsed.host : 'localhost');
      const socket = loadTls().connect({ ...target, ...options, ...reading } as object as tls.ConnectionOptions);
      const made = { peer: address, kind: 'member', outbox: this.#outbox, copiesData: true } as const;
      const connection = new NodejsConnection(socket, made);
      let isConnected = false;
      const fail = (error: Error): void => {
        socket.destroy();
        const isPlain = isConnected && NOT_TLS_CODES.includes(errorCodeOf(error));
        const cause = isPlain
          ? new NotTlsError('it does not use TLS, or it closed the connection', { cause: error })
          : error;
        const hint = isPlain
          ? 'if that server is unencrypted, connect without a secret or certificate'
          : (handshakeHint(error) ?? connectHint(address, error));
        reject(
          connectError('CONNECTION', address, isPlain ? cause.message : handshakeErrorText(error), { cause, hint }),
        );
      };
      socket.setTimeout(timeoutMs, () => fail(new Error(`no response within ${timeoutMs} ms`)));
      socket.once('error', fail);
      socket.once('connect', () => {
        isConnected = true;
        socket.setNoDelay(true);
        socket.setKeepAlive(true, KEEP_ALIVE_MS);
      });
      socket.once('secureConnect', () => {
        try {
          if (credentials.identify(socket).kind === 'client')
            throw new Error('it presented a client certificate instead of a member certificate');
        } catch (error) {
          // Close gracefully, so that the server receives this side's certificate and can log the reason too.
          socket.end(() => socket.destroy());
          const reasons = { cause: error, hint: WRONG_CREDENTIALS_HINT };
          return reject(connectError('CONFIGURATION', address, messageOf(error), reasons));
        }
        const suiting = credentials.credentialsForServer(socket);
        if (suiting !== undefined) {
          if (this.#outgoingCredentials === credentials) this.#outgoingCredentials = suiting;
          resolve(this.#connectSecurely(address, timeoutMs, suiting));
          socket.destroy();
          return;
        }
        socket.setTimeout(0);
        socket.removeListener('error', fail);
        socket.pause();
        resolve(handlers => connection.start(handlers));
      });
    });
  }
}

function connectError(
  code: 'CONNECTION' | 'CONFIGURATION',
  address: string,
  reason: string,
  details: { readonly cause: unknown; readonly hint: string | undefined },
): DqliteError {
  return new DqliteError(code, `cannot connect to ${address}: ${reason}`, details);
}

/** Error codes from servers that do not speak TLS: they end the connection, or answer in plain text. */
const NOT_TLS_CODES: readonly string[] = ['ECONNRESET', 'ERR_SSL_WRONG_VERSION_NUMBER'];

const WRONG_CREDENTIALS_HINT = "use the secret or a certificate from this server's cluster";

/** The server probably does not speak TLS. */
class NotTlsError extends Error {}

/** Connections in a handshake, oldest first. One is dropped at the limit, so stalled ones cannot block others. */
class PendingHandshakes {
  readonly #sockets = new Set<net.Socket>();
  /** The address of each socket, because a closed socket no longer has it. */
  readonly #peers = new WeakMap<net.Socket, string>();

  begin(socket: net.Socket): string {
    const peer = peerAddress(socket);
    if (this.#sockets.size >= MAX_HANDSHAKES) this.#oldestOfBusiestHost().destroy();
    this.#peers.set(socket, peer);
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    return peer;
  }

  /** Stops tracking the socket's handshake, and returns the peer's address. */
  end(socket: net.Socket): string {
    this.#sockets.delete(socket);
    return this.#peers.get(socket) ?? peerAddress(socket);
  }

  /** Returns the oldest connection from the machine with the most pending handshakes. */
  #oldestOfBusiestHost(): net.Socket {
    const hosts = new Map<string, net.Socket[]>();
    for (const socket of this.#sockets) {
      const host = hostOf(this.#peers.get(socket)!);
      hosts.set(host, [...(hosts.get(host) ?? []), socket]);
    }
    return [...hosts.values()].reduce((most, next) => (next.length > most.length ? next : most))[0]!;
  }
}

/**
 * Returns the TCP socket under a TLS socket, from a private Node.js field. If a later version removes that field,
 * `PendingHandshakes` counts the connection until it closes, not only until its handshake ends.
 */
function plainSocketOf(socket: tls.TLSSocket): net.Socket {
  return (socket as unknown as { _parent?: net.Socket })._parent ?? socket;
}

function attach(connection: NodejsConnection, accept: (connection: Connection) => ConnectionHandlers): void {
  connection.attach(accept(connection));
}
