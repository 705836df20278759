/** Authenticates HTTP clients by token or certificate. Only an unprotected node serves its data to local clients without either. */

import { createHash, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { TLSSocket } from 'node:tls';
import { setting } from '../../base/lib/setting-names.ts';
import { EVERYBODY, UNVERIFIED_IDENTITY, type Permissions } from '../../core/engine/index.ts';
import { clientIdOfCertificate } from '../../base/host/index.ts';
import { HttpFailure } from './failure.ts';
import { ConnectionStream } from './forwarding/connection-stream.ts';
import type { HttpOptions } from './options.ts';

const LOOPBACK_HOST = /^(?:localhost|127(?:\.\d{1,3}){3}|\[::1\])(?::\d+)?$/i;

const noTokensMessage = (): string =>
  'this node has a secret or certificates, so HTTP requires a token, but none is configured: create one with ' +
  `"openssl rand -hex 32 > http.token", and restart the node with ${setting('http-token-file')}`;

const digest = (text: string): Buffer => createHash('sha256').update(text).digest();

const hasValidCertificate = (socket: object): socket is TLSSocket =>
  'authorized' in socket && socket.authorized === true;

/**
 * Returns the identity of a client that presents a certificate. A cross-origin request is never authenticated this way,
 * because browsers send the certificate on behalf of any web page.
 */
function userOfCertificate({ headers, socket }: IncomingMessage): string | undefined {
  if (!hasValidCertificate(socket) || isCrossOrigin(headers)) return undefined;
  return clientIdOfCertificate(socket.getPeerX509Certificate()!.raw);
}

const userOfTokenHash = (hash: Buffer): string => `token:${hash.toString('hex')}`;

/** A forwarding member identifies the client in this header. The header is ignored in direct client requests. */
export const CLIENT_HEADER = 'dqlite-node-client';

/** Returns the client's identity in a forwarded request. It defaults to `everybody`. */
export function forwardedUser({ headers, socket }: IncomingMessage, permissions: Permissions): string {
  // Without a member CA, the sender may be a client that claims to be another one.
  const isUnverified = socket instanceof ConnectionStream && socket.peerKind === 'unverified';
  if (isUnverified && permissions.state.isOn) return UNVERIFIED_IDENTITY;
  const user = headers[CLIENT_HEADER];
  return typeof user === 'string' && /^(?:key|token):[0-9a-f]{64}$/.test(user) ? user : EVERYBODY;
}

/** A forwarding member passes the client's address in this header. */
export const PEER_HEADER = 'dqlite-node-peer';

/** Returns the client's address, for operators. */
export function peerOf({ headers, socket }: IncomingMessage, isForwarded: boolean): string | undefined {
  const { remoteAddress, remotePort } = socket;
  if (isForwarded) return headers[PEER_HEADER] as string | undefined;
  return remoteAddress === undefined ? undefined : `${remoteAddress.replace(/^::ffff:/, '')}:${remotePort}`;
}

/** Whether a browser sent the request from a page of a different origin. */
const isCrossOrigin = ({ host = '', origin }: IncomingMessage['headers']): boolean =>
  origin !== undefined && /^https?:\/\/(.+)$/i.exec(origin)?.[1]?.toLowerCase() !== host.toLowerCase();

/** Classifies the sender by its browser headers: a non-browser client, a same-origin page or a cross-origin page. */
function classifySender(headers: IncomingMessage['headers']): 'program' | 'ownPage' | 'otherPage' {
  const { origin, 'sec-fetch-site': site = origin === undefined ? 'none' : 'same-origin' } = headers;
  if (origin === undefined && site === 'none') return 'program';
  return site === 'same-origin' && !isCrossOrigin(headers) ? 'ownPage' : 'otherPage';
}

/** A WebSocket handshake with this path would open the database `metrics`. */
const isMetricsRequest = ({ method, url = '/', headers }: IncomingMessage): boolean =>
  method === 'GET' && url.split('?', 1)[0] === '/metrics' && headers.upgrade?.toLowerCase() !== 'websocket';

export class HttpAuthenticator {
  /** Whether `insecure` is set. Without tokens, it lets non-browser requests use any Host header. */
  readonly #isInsecure: boolean;
  /** `renew` cannot change this, so removing all tokens does not open the node. */
  readonly #requiresAuthentication: boolean;
  #tokens: readonly Buffer[] = [];
  /** Whether clients without a token must present a certificate. */
  #needsCertificate = false;

  constructor(options: HttpOptions, isInsecure: boolean) {
    this.#isInsecure = isInsecure;
    this.#requiresAuthentication = options.requiresAuthentication === true;
    this.renew(options);
  }

  /** Replaces the accepted tokens and the certificate requirement. */
  renew({ tokens = [], clientCa }: HttpOptions): void {
    this.#tokens = tokens.map(digest);
    this.#needsCertificate = clientCa !== undefined;
  }

  /** Whether clients authenticate with tokens. Only then may web pages of other origins use the endpoint. */
  get hasTokens(): boolean {
    return this.#tokens.length > 0;
  }

  /** Returns whether the token of an authenticated client is still valid. */
  isStillValid(user: string): boolean {
    return !user.startsWith('token:') || this.#tokens.some(known => user === userOfTokenHash(known));
  }

  /** Authenticates a WebSocket by its handshake, or else by the token in its first message. Returns the identity or throws HttpFailure. */
  authenticateWebSocket(request: IncomingMessage, token: unknown): string {
    const usesHandshakeAuth =
      this.#tokens.length === 0 ||
      userOfCertificate(request) !== undefined ||
      request.headers.authorization !== undefined;
    if (usesHandshakeAuth) return this.authenticate(request);
    const user = typeof token === 'string' ? this.#userOfToken(token) : undefined;
    if (user !== undefined) return user;
    throw new HttpFailure('UNAUTHORIZED', 'the token is missing or invalid', 401);
  }

  /** Returns the client identity for a token, or undefined if the token is invalid. */
  #userOfToken(token: string): string | undefined {
    const given = digest(token);
    let isKnown = false;
    for (const known of this.#tokens) if (timingSafeEqual(known, given)) isKnown = true;
    return isKnown ? userOfTokenHash(given) : undefined;
  }

  /** Returns the client's identity, or throws HttpFailure. `allowsLateToken` lets a WebSocket send its token in the first message. */
  authenticate(request: IncomingMessage, allowsLateToken = false): string {
    const { headers } = request;
    const certified = userOfCertificate(request);
    if (certified !== undefined) return certified;
    if (this.#tokens.length > 0) {
      const { authorization } = headers;
      if (authorization === undefined && allowsLateToken) return EVERYBODY;
      const token = /^Bearer +(\S+) *$/i.exec(authorization ?? '')?.[1];
      const user = token === undefined ? undefined : this.#userOfToken(token);
      if (user !== undefined) return user;
      const message =
        token === undefined ? 'a token is required: send "Authorization: Bearer <token>"' : 'the token is invalid';
      throw new HttpFailure('UNAUTHORIZED', message, 401);
    }
    if (this.#needsCertificate) {
      const message = 'a client certificate is required; cross-origin browser requests require a token';
      throw new HttpFailure('UNAUTHORIZED', message, 401);
    }
    if (this.#requiresAuthentication && !isMetricsRequest(request))
      throw new HttpFailure('FORBIDDEN', noTokensMessage(), 403);
    this.#checkBrowserRequest(headers);
    return EVERYBODY;
  }

  /** Rejects cross-origin browser requests. Also checks the Host header, to prevent DNS rebinding. Throws HttpFailure. */
  #checkBrowserRequest(headers: IncomingMessage['headers']): void {
    const sender = classifySender(headers);
    if (sender === 'otherPage') {
      throw new HttpFailure(
        'FORBIDDEN',
        `browser requests require a token: start the node with ${setting('http-token-file')}`,
        403,
      );
    }
    const allowsAnyHost = this.#isInsecure && sender === 'program';
    if (!allowsAnyHost && !LOOPBACK_HOST.test(headers.host ?? '')) {
      const message = `without a token, the host in the URL must be localhost or 127.0.0.1, not ${JSON.stringify(headers.host)}`;
      throw new HttpFailure('FORBIDDEN', message, 403);
    }
  }
}
