/** The TCP addresses of `--listen`, `--to` and `--health`. */

import net from 'node:net';
import { socketLookup } from '../../base/host/index.ts';
import { boundAddress } from '../../base/host/socket-address.ts';
import { DqliteError } from '../../base/lib/errors.ts';

export interface Endpoint {
  /** Undefined means all interfaces when listening, and this machine when connecting. */
  readonly host: string | undefined;
  readonly port: number;
}

const CONNECT_TIMEOUT_MS = 1000;
export const LOOKUP_TIMEOUT_MS = 5000;

/** Parses `host:port`, `[ipv6]:port`, `:port` or `port`. Returns undefined if the text is invalid. */
export function parseEndpoint(text: string): Endpoint | undefined {
  const [, ipv6, name, digits] = /^(?:(?:\[([\w:.%]+)\]|([\w.-]+))?:)?(\d{1,5})$/.exec(text) ?? [];
  const port = Number(digits);
  return port >= 1 && port <= 65_535 ? { host: ipv6 ?? name, port } : undefined;
}

export const addressText = ({ host = '', port }: Endpoint): string =>
  `${host.includes(':') ? `[${host}]` : host}:${port}`;

export interface Source {
  readonly localAddress: string;
  readonly localPort?: number;
}

/** Opens a TCP connection that allows each direction to be closed separately. */
export const connectTo = ({ host = 'localhost', port }: Endpoint, source?: Source): net.Socket =>
  net.connect({
    host,
    port,
    ...source,
    allowHalfOpen: true,
    noDelay: true,
    lookup: socketLookup({ timeoutMs: LOOKUP_TIMEOUT_MS }),
  });

export interface ResolvedEndpoint {
  readonly host: string;
  readonly port: number;
}

/** Tries to connect. Resolves with the address that accepted the connection, or with undefined on failure. */
export function probeEndpoint(endpoint: Endpoint): Promise<ResolvedEndpoint | undefined> {
  const socket = connectTo(endpoint).setTimeout(CONNECT_TIMEOUT_MS);
  return new Promise<ResolvedEndpoint | undefined>(resolve => {
    socket.on('error', () => resolve(undefined)).on('timeout', () => resolve(undefined));
    socket.on('connect', () => {
      const { remoteAddress: host, localPort } = socket;
      // Ignore a socket that connected to itself, which happens on Linux if its ephemeral port equals the destination port.
      resolve(host === undefined || localPort === endpoint.port ? undefined : { host, port: endpoint.port });
    });
  }).finally(() => socket.destroy());
}

/** Rejects if the application's port is taken. The supervisor would then forward connections to an unrelated process. */
export async function checkPortFree(to: Endpoint): Promise<void> {
  if (await probeEndpoint(to)) throw new Error(`another process listens on ${addressText(to)}`);
}

/** Resolves with the bound address. `option` names the flag in the error message. Rejects with DqliteError CONFIGURATION. */
export function listenOn(server: net.Server, endpoint: Endpoint, option: string): Promise<string> {
  return new Promise((resolve, reject) => {
    // Keep the handler installed, so that a failed accept later on does not crash the process.
    server.on('error', (cause: NodeJS.ErrnoException) => {
      const message = `cannot listen on ${addressText(endpoint)} (${option}): ${cause.code ?? cause.message}`;
      const hint = 'choose a free port on an address of this machine';
      reject(new DqliteError('CONFIGURATION', message, { cause, hint }));
    });
    server.listen({ ...endpoint }, () => resolve(boundAddress(server)));
  });
}
