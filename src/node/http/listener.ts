/** Listens for HTTP or HTTPS clients. */

import http, { type IncomingMessage, type OutgoingHttpHeaders, type ServerResponse } from 'node:http';
import https from 'node:https';
import net, { type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import {
  CLIENT_CERTIFICATE_OPTIONS,
  repeatEvery,
  isLoopback,
  listenHost,
  nextTurn,
  parseAddress,
  realClock,
  sleep,
} from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import { EVERYBODY } from '../../core/engine/index.ts';
import { HttpAuthenticator } from './access.ts';
import { consoleFile, consoleFileName } from '../console/index.ts';
import { rejectUpgrade, READ_TOKEN_HEADER, sendFailure } from './exchange.ts';
import { failureOf } from './failure.ts';
import type { HttpOptions } from './options.ts';
import { hasProbePath, notReady, probeOf } from './probes.ts';
import type { HttpService } from './service.ts';

const HEADERS_TIMEOUT_MS = 5000;
const CONNECTION_CHECK_MS = 1000;
/**
 * How long an idle connection stays open. This must exceed the load balancer's idle timeout (600 s on Google Cloud), or
 * a request could arrive just as this node closes the connection.
 */
const KEEP_ALIVE_MS = 620_000;
/** With more than this many open connections, keep-alive is disabled. */
const MAX_KEEP_ALIVE_SOCKETS = 5000;
/** Idle time before the first TCP keep-alive probe, which detects WebSocket clients that have vanished. */
const TCP_KEEP_ALIVE_MS = 60_000;
const MAX_CONNECTIONS = 10_000;
/**
 * A stopping node keeps serving for this long, with keep-alive disabled. It then closes only the connections that
 * stayed idle, so few requests are lost in transit.
 */
const DRAIN_MS = 1000;
/** How long a stopping node may spend accepting pending connections. */
const SHUTDOWN_ACCEPT_MS = 500;
/** During shutdown, how long a just-accepted connection may take to send its first request. */
const FIRST_REQUEST_GRACE_MS = 300;
/** How long requests may keep running after the listener has closed. */
const CLOSE_GRACE_MS = 5000;
const POLL_MS = 20;

/** Whether a request is a CORS preflight. A probe can have the same method, and an Origin header too. */
function isPreflight(request: IncomingMessage): boolean {
  const { method, headers } = request;
  if (method !== 'OPTIONS' || headers.origin === undefined) return false;
  return headers['access-control-request-method'] !== undefined || probeOf(request) === undefined;
}

/** The response to a CORS preflight request. */
const preflightHeaders = ({ headers }: IncomingMessage): OutgoingHttpHeaders => ({
  'access-control-allow-methods': 'GET, HEAD, POST, PUT',
  'access-control-allow-headers': headers['access-control-request-headers'] ?? 'authorization, content-type',
  'access-control-max-age': '86400',
});

const SERVER_OPTIONS = {
  // Java's client always requests an HTTP/2 upgrade. This option serves it over HTTP/1.1 instead.
  shouldUpgradeCallback: (request: IncomingMessage) => isWebSocket(request),
  headersTimeout: HEADERS_TIMEOUT_MS,
  connectionsCheckingInterval: CONNECTION_CHECK_MS,
  keepAliveTimeout: KEEP_ALIVE_MS,
  // Disable the request timeout, because a large upload may take hours.
  requestTimeout: 0,
  noDelay: true,
  keepAlive: true,
  keepAliveInitialDelay: TCP_KEEP_ALIVE_MS,
};

export class HttpListener {
  readonly #server: http.Server;
  readonly #service: HttpService;
  readonly #authenticator: HttpAuthenticator;
  /** The last response on each connection. */
  readonly #lastResponses = new Map<Socket, ServerResponse>();
  #acceptedCount = 0;
  #isStopping = false;
  /** During shutdown, the requests that are paused until the listener has closed. */
  #pausedRequests: (() => void)[] | undefined = undefined;

  /** Checks the options by listening briefly. Rejects with the error that the constructor or `listen` would throw. */
  static async check(options: HttpOptions, isInsecure: boolean): Promise<void> {
    const server = createServer(options, isInsecure);
    server.on('connection', socket => socket.destroy());
    await listenOn(server, options.address);
    await new Promise(resolve => server.close(resolve));
  }

  /** `isInsecure` allows unauthenticated access from the network. Throws DqliteError CONFIGURATION. */
  constructor(service: HttpService, options: HttpOptions, isInsecure: boolean) {
    this.#server = createServer(options, isInsecure);
    this.#service = service;
    this.#authenticator = new HttpAuthenticator(options, isInsecure);
    this.#server.on('request', (request, response) => this.#respond(request, response));
    this.#server.on('upgrade', (request, socket, head) => this.#upgrade(request, socket, head));
    this.#server.on('connection', () => this.#acceptedCount++);
    this.#server.maxConnections = MAX_CONNECTIONS;
  }

  #respond(request: IncomingMessage, response: ServerResponse): void {
    if (this.#pausedRequests !== undefined)
      return void this.#pausedRequests.push(() => this.#respond(request, response));
    this.#track(request, response);
    normalizeAbsoluteUrl(request);
    const page = request.method === 'GET' ? consoleFileName(request.url ?? '/', request.headers.accept) : undefined;
    if (page !== undefined) return void this.#sendConsoleFile(request, response, page);
    this.#serve(request, response);
  }

  /** Sends a console file without authentication: the file has no user data, and browsers load it without a token. */
  async #sendConsoleFile(request: IncomingMessage, response: ServerResponse, name: string): Promise<void> {
    let file;
    try {
      file = await consoleFile(name);
    } catch {
      response.writeHead(503, { 'content-type': 'text/plain', connection: 'close' });
      return void response.end("The console cannot be loaded: check this node's installation, and restart it.\n");
    }
    if (file === undefined) return this.#serve(request, response);
    response.writeHead(200, { ...file.headers, connection: 'close' }).end(file.body);
  }

  #serve(request: IncomingMessage, response: ServerResponse): void {
    let user = EVERYBODY;
    try {
      if (this.#authenticator.hasTokens && request.headers.origin !== undefined) {
        // Any origin is safe, because clients authenticate with a token that browsers never send automatically.
        response.setHeader('access-control-allow-origin', '*');
        response.setHeader('access-control-expose-headers', READ_TOKEN_HEADER);
      }
      if (this.#isStopping && probeOf(request) !== undefined) throw notReady('this node is shutting down');
      if (this.#authenticator.hasTokens && isPreflight(request))
        return void response.writeHead(204, preflightHeaders(request)).end();
      // Health checks are unauthenticated, so do not keep their connections open.
      if (hasProbePath(request)) response.setHeader('connection', 'close');
      else user = this.#authenticator.authenticate(request);
    } catch (error) {
      return sendFailure({ request, response }, failureOf(error));
    }
    return void this.#service.serve({ request, response, user, isForwarded: false });
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    socket.on('error', () => {}); // A 'close' event follows.
    normalizeAbsoluteUrl(request);
    try {
      this.#authenticator.authenticate(request, true);
    } catch (error) {
      return rejectUpgrade(socket, failureOf(error));
    }
    return this.#service.upgrade(request, socket, head, this.#authenticator);
  }

  /** Starts listening, and resolves with the bound address. Rejects with DqliteError. */
  listen(address: string): Promise<string> {
    return listenOn(this.#server, address);
  }

  /** The address that the name in `listen` has resolved to. */
  get ipAddress(): string {
    const { address, port } = this.#server.address() as net.AddressInfo;
    return `${net.isIPv6(address) ? `[${address}]` : address}:${port}`;
  }

  /** Replaces the tokens and the certificate. Throws OpenSSL's error if the certificate cannot be used. */
  renew(options: HttpOptions): void {
    const { cert, key, clientCa } = options;
    if (this.#server instanceof https.Server && cert !== undefined) {
      this.#server.setSecureContext(tlsOptions(cert, key, clientCa));
    }
    this.#authenticator.renew(options);
    this.#service.closeRevoked(this.#authenticator);
  }

  /** Tracks a response. Disables keep-alive if there are too many connections or the node is stopping. */
  #track({ socket }: IncomingMessage, response: ServerResponse): void {
    if (!this.#lastResponses.has(socket)) socket.once('close', () => this.#lastResponses.delete(socket));
    this.#lastResponses.set(socket, response);
    if (this.#isStopping || this.#lastResponses.size > MAX_KEEP_ALIVE_SOCKETS)
      response.setHeader('connection', 'close');
  }

  /** Waits up to `DRAIN_MS` for clients to close their connections. */
  async #drain(): Promise<void> {
    this.#isStopping = true;
    for (const response of this.#lastResponses.values()) {
      if (!response.headersSent) response.setHeader('connection', 'close');
    }
    const endMs = realClock.monotonicMs() + DRAIN_MS;
    while (this.#lastResponses.size > 0 && realClock.monotonicMs() < endMs) {
      await sleep(realClock, POLL_MS, true);
    }
  }

  /**
   * Accepts pending connections, which the kernel would reset when the listener closes. Node.js accepts one per event
   * loop turn. Requests are paused in the meantime, because busy clients would otherwise keep opening new connections.
   */
  async #acceptBacklog(): Promise<void> {
    this.#pausedRequests = [];
    const endMs = realClock.monotonicMs() + SHUTDOWN_ACCEPT_MS;
    for (let accepted = -1; accepted !== this.#acceptedCount && realClock.monotonicMs() < endMs;) {
      accepted = this.#acceptedCount;
      await nextTurn();
    }
  }

  /** Stops listening. Running requests get `CLOSE_GRACE_MS` to finish. */
  async close(): Promise<void> {
    await this.#drain();
    await this.#acceptBacklog();
    const server = this.#server;
    // Bypass the HTTP server's `close`, which would drop new connections whose first request is still in transit.
    const closed = new Promise(resolve => net.Server.prototype.close.call(server, resolve));
    const held = this.#pausedRequests ?? [];
    this.#pausedRequests = undefined;
    for (const serve of held) serve();
    const firstRequestsMs = realClock.monotonicMs() + FIRST_REQUEST_GRACE_MS;
    const closeIdle = (): void => {
      if (realClock.monotonicMs() > firstRequestsMs) server.closeIdleConnections();
      // Node counts WebSockets as connections of the server, but does not close them.
      this.#service.sockets.closeIdle();
    };
    const idle = repeatEvery(realClock, POLL_MS, () => realClock.defer(closeIdle));
    const closeAll = (): void => {
      server.closeAllConnections();
      this.#service.sockets.close();
    };
    const limit = realClock.setTimer(CLOSE_GRACE_MS, closeAll, true);
    closeIdle();
    await closed;
    idle.cancel();
    limit.cancel();
    server.close(); // Stops the server's periodic connection checks.
  }
}

const isWebSocket = ({ headers }: IncomingMessage): boolean => headers.upgrade?.toLowerCase() === 'websocket';

/** Converts an absolute URL from a proxy to a path. Its host overrides the Host header (RFC 9112, section 3.2.2). */
function normalizeAbsoluteUrl(request: IncomingMessage): void {
  const [, host, rest = ''] = /^https?:\/\/([^/?#]+)(.*)$/i.exec(request.url ?? '') ?? [];
  if (host === undefined) return;
  request.headers.host = host;
  request.url = rest.startsWith('/') ? rest : `/${rest}`;
}

function tlsOptions(cert: string, key: string | undefined, ca: string | undefined): https.ServerOptions {
  const base = { cert, ...(key === undefined ? {} : { key }), minVersion: 'TLSv1.2' } as const;
  return ca === undefined ? base : { ...base, ca, ...CLIENT_CERTIFICATE_OPTIONS };
}

function createServer(options: HttpOptions, isInsecure: boolean): http.Server {
  const { address, cert, key, clientCa } = options;
  const isProtected = (options.tokens ?? []).length > 0 || options.clientCa !== undefined;
  if (!isProtected && !isInsecure && !isLoopback(address)) {
    throw new DqliteError('CONFIGURATION', `anyone who can reach ${address} could read and write all databases`, {
      hint: `give the node a token of at least 16 characters with ${setting('http-token-file')}, or accept the risk with ${setting('insecure')}`,
    });
  }
  return cert === undefined
    ? http.createServer(SERVER_OPTIONS)
    : https.createServer({ ...SERVER_OPTIONS, ...tlsOptions(cert, key, clientCa) });
}

function listenOn(server: http.Server, address: string): Promise<string> {
  const parsed = parseAddress(address);
  if (parsed.kind !== 'tcp')
    throw new DqliteError('CONFIGURATION', `the HTTP address must be host:port, not ${address}`);
  const { host, port } = parsed;
  return new Promise((resolve, reject) => {
    server.once('error', error => {
      reject(
        new DqliteError('CONFIGURATION', `HTTP cannot listen on ${address}: ${messageOf(error)}`, { cause: error }),
      );
    });
    server.listen(port, listenHost(host), () => {
      const bound = server.address();
      const boundPort = typeof bound === 'object' && bound !== null ? bound.port : port;
      resolve(`${host.includes(':') ? `[${host}]` : host}:${boundPort}`);
    });
  });
}
