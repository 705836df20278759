/** Chooses the source address of a forwarded connection, so that the application does not take a remote client for a local one. */

import net from 'node:net';
import { networkInterfaces } from 'node:os';
import { isLoopback, lookUpHost } from '../../base/host/index.ts';
import { addressText, LOOKUP_TIMEOUT_MS, type Endpoint, type Source } from './endpoint.ts';

/** One way to reach a target. */
export interface ForwardRoute {
  readonly endpoint: Endpoint;
  /** Undefined lets the operating system choose. */
  readonly source?: Source;
}

/**
 * The ports above Linux's ephemeral range. Linux does not reuse an ephemeral port of a bound socket during TIME_WAIT, so 500
 * connections per second would use up that range for the whole machine. It does reuse a port that the caller names.
 */
const FIRST_SOURCE_PORT = 61_000;
const SOURCE_PORT_COUNT = 65_536 - FIRST_SOURCE_PORT;
let connectionCount = 0;

/** A listener on `::` reports IPv4 addresses with this prefix. */
const withoutIpv6Prefix = (address: string): string => address.replace(/^::ffff:(?=\d+\.)/i, '');

const isLoopbackIp = (host: string): boolean => isLoopback(addressText({ host, port: 1 }));

/** A wildcard means loopback, but with a source address, Linux would connect to that address instead. */
function withoutWildcard(host: string): string {
  if (!/^[0.:]+$/.test(host)) return host;
  return net.isIPv4(host) ? '127.0.0.1' : '::1';
}

/** Returns the routes to try, in order. Rejects if the target's name does not resolve, or if the client has no route. */
export async function routesFor(client: net.Socket, endpoint: Endpoint): Promise<ForwardRoute[]> {
  const { remoteAddress } = client;
  if (remoteAddress !== undefined && isLoopbackIp(withoutIpv6Prefix(remoteAddress))) return [{ endpoint }];
  const hosts = await resolve(endpoint.host ?? 'localhost');
  if (!hosts.some(isLoopbackIp)) return [{ endpoint }];
  const routes = hosts.flatMap((host): ForwardRoute[] => {
    const resolved = { host, port: endpoint.port };
    if (!isLoopbackIp(host)) return [{ endpoint: resolved }];
    const localAddress = sourceFor(net.isIP(host), withoutIpv6Prefix(client.localAddress ?? ''));
    if (localAddress === undefined) return [];
    const localPort = FIRST_SOURCE_PORT + (connectionCount++ % SOURCE_PORT_COUNT);
    // The second route is for a port that is still in use.
    return [{ localAddress, localPort }, { localAddress }].map(source => ({ endpoint: resolved, source }));
  });
  if (routes.length === 0) throw new Error(`this machine has no address from which to reach ${hosts.join(' or ')}`);
  return routes;
}

async function resolve(host: string): Promise<string[]> {
  const found = net.isIP(host) === 0 ? await lookUpHost(host, { timeoutMs: LOOKUP_TIMEOUT_MS }) : [{ address: host }];
  return found.map(({ address }) => withoutWildcard(withoutIpv6Prefix(address)));
}

/** Prefers the address that the client has connected to. A link-local IPv6 address cannot reach the loopback interface. */
function sourceFor(family: number, preferred: string): string | undefined {
  const isUsable = (address: string): boolean =>
    net.isIP(address) === family && !/^fe[89ab]/i.test(address) && !isLoopbackIp(address);
  if (isUsable(preferred)) return preferred;
  return Object.values(networkInterfaces())
    .flatMap(addresses => addresses ?? [])
    .find(({ address }) => isUsable(address))?.address;
}
