/** Addresses that stand for several servers: SRV records, and host names with several IP addresses. */

import { promises as dns } from 'node:dns';
import net from 'node:net';
import { isSrvName, parseAddress } from './address.ts';

/** Resolves an address to the servers behind it. See `Host.serversAt`. */
export function serversAt(address: string): Promise<readonly string[]> | undefined {
  const parsed = parseAddress(address);
  if (parsed.kind !== 'tcp' || net.isIP(parsed.host) !== 0 || parsed.host === 'localhost') return undefined;
  const found = isSrvName(address) ? resolveSrvTargets(address) : resolveHostName(address, parsed);
  // If DNS fails, return the address as is. Connecting to it then reports what is wrong with the name.
  return found.catch(() => [address]);
}

async function resolveSrvTargets(service: string): Promise<string[]> {
  const records = await dns.resolveSrv(service);
  return records.length === 0 ? [service] : records.map(({ name, port }) => `${name}:${port}`).toSorted();
}

/** Returns the address, then its IP addresses if it has several. The name is first because certificates list host names. */
async function resolveHostName(address: string, { host, port }: { host: string; port: number }): Promise<string[]> {
  const all = await dns.lookup(host, { all: true });
  // Use one address family only, because a single machine usually has both an IPv4 and an IPv6 address.
  const families = [4, 6].map(family => all.filter(one => one.family === family).map(one => one.address));
  const several = families.find(({ length }) => length > 1) ?? [];
  return [address, ...several.toSorted().map(ip => (net.isIPv6(ip) ? `[${ip}]:${port}` : `${ip}:${port}`))];
}
