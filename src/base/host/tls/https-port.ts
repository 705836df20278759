/**
 * Tunnels connections between nodes through their applications' HTTPS servers, so that users and the database share one
 * port (docs/reference/embed.md). LXD and microcluster do the same, with the same URL path.
 */

import type http from 'node:http';
import type https from 'node:https';
import type tls from 'node:tls';
import { messageOf } from '../../lib/errors.ts';
import { parseAddress } from '../address.ts';
import { socketLookup } from '../name-lookup.ts';
import type { ByteStream, CertificateFiles, Credentials, Dial, Logger, PeerKind } from '../types.ts';
import { CertificateCredentials } from './credentials.ts';

/** The part of an `https.Server` that a node needs. */
export interface HttpsServer {
  on(event: string, listener: (...values: unknown[]) => void): unknown;
  removeListener(event: string, listener: (...values: unknown[]) => void): unknown;
  listenerCount(event: string): number;
}

type AcceptStream = (stream: ByteStream, head: Uint8Array, from: PeerKind) => void;

const LOOKUP_TIMEOUT_MS = 30_000;
const UPGRADE_PATH = '/internal/database';
const UPGRADE_HEADERS = { Connection: 'Upgrade', Upgrade: 'dqlite' };

export class HttpsPort {
  readonly #server: HttpsServer;
  readonly #logger: Logger;
  #credentials: Credentials;
  #accept: AcceptStream | undefined = undefined;
  readonly #upgradeListener = (...[request, stream, head]: unknown[]): void =>
    this.#handleUpgrade(request as http.IncomingMessage, stream as tls.TLSSocket, head as Uint8Array);

  /** Throws DqliteError CONFIGURATION for certificates that cannot be used. */
  constructor(server: HttpsServer, files: CertificateFiles, logger: Logger) {
    this.#server = server;
    this.#logger = logger;
    this.#credentials = new CertificateCredentials(files);
  }

  /** Replaces the certificates for new connections. Throws DqliteError CONFIGURATION. */
  renew(files: CertificateFiles): void {
    this.#credentials = new CertificateCredentials(files);
  }

  readonly dial: Dial = (address, signal) => {
    const target = parseAddress(address);
    if (target.kind !== 'tcp') return Promise.reject(new Error('the address of an HTTPS server must be host:port'));
    const { host, port } = target;
    // `agent: false` prevents TLS session resumption, in which the server would not see the client certificate.
    const options = {
      ...this.#credentials.client(host),
      host,
      port,
      path: UPGRADE_PATH,
      headers: UPGRADE_HEADERS,
      agent: false,
      lookup: socketLookup({ timeoutMs: LOOKUP_TIMEOUT_MS, signal }),
      signal,
    };
    return new Promise((resolve, reject) => {
      const request = loadHttps().request(options as https.RequestOptions);
      request.once('upgrade', (_response, stream, head) => {
        if (head.length > 0) stream.unshift(head);
        resolve(stream);
      });
      request.once('response', response => {
        response.destroy();
        reject(new Error(`its HTTPS server returned status ${response.statusCode} for ${UPGRADE_PATH}`));
      });
      request.once('error', reject);
      request.end();
    });
  };

  /** Passes the connections of other nodes to `accept` from now on. */
  serve(accept: AcceptStream): void {
    this.#accept = accept;
    this.#server.on('upgrade', this.#upgradeListener);
  }

  close(): void {
    this.#server.removeListener('upgrade', this.#upgradeListener);
  }

  #handleUpgrade({ url }: http.IncomingMessage, stream: tls.TLSSocket, head: Uint8Array): void {
    if (url !== UPGRADE_PATH) {
      // Node.js leaves upgrade requests to the listeners, so close the connection unless another listener exists.
      if (this.#server.listenerCount('upgrade') === 1) stream.destroy();
      return;
    }
    let kind: PeerKind;
    try {
      kind = this.#identify(stream);
    } catch (error) {
      this.#logger.warn({ peer: stream.remoteAddress, reason: messageOf(error) }, 'a connection was refused');
      stream.end('HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 0\r\n\r\n');
      return;
    }
    const headers = Object.entries(UPGRADE_HEADERS).map(([name, value]) => `${name}: ${value}\r\n`);
    stream.write(`HTTP/1.1 101 Switching Protocols\r\n${headers.join('')}\r\n`);
    this.#accept!(stream, head, kind);
  }

  /**
   * Returns the peer's kind, or throws. Rejects resumed TLS sessions, because Node.js reports them as `authorized` even if
   * the client never presented a certificate.
   */
  #identify(stream: tls.TLSSocket): PeerKind {
    if (!stream.encrypted) throw new Error("the application's server uses HTTP, not HTTPS");
    if (stream.isSessionReused()) throw new Error('it resumed a TLS session and presented no certificate');
    return this.#credentials.identify(stream).kind ?? 'client';
  }
}

/** Loads `node:https` at the first call. Most programs do not need it. */
function loadHttps(): typeof https {
  return process.getBuiltinModule('node:https');
}
