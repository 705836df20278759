/** Addresses that stand for several servers: SRV records, and host names with several IP addresses. */

import { promises as dns } from 'node:dns';
import net from 'node:net';
import { isServiceName, parseAddress } from './address.ts';

/** See `Host.serversAt`. */
export function serversAt(address: string): Promise<readonly string[]> | undefined {
  const parsed = parseAddress(address);
  if (parsed.kind !== 'tcp' || net.isIP(parsed.host) !== 0 || parsed.host === 'localhost') return undefined;
  const found = isServiceName(address) ? targetsOf(address) : machinesOf(address, parsed);
  // Connecting to the unresolved address then fails with an error that explains what is wrong with the name.
  return found.catch(() => [address]);
}

async function targetsOf(service: string): Promise<string[]> {
  const records = await dns.resolveSrv(service);
  return records.length === 0 ? [service] : records.map(({ name, port }) => `${name}:${port}`).toSorted();
}

/** The name comes first, because user-supplied certificates list host names, not IP addresses. */
async function machinesOf(address: string, { host, port }: { host: string; port: number }): Promise<string[]> {
  const all = await dns.lookup(host, { all: true });
  // A machine usually has one address of each family.
  const families = [4, 6].map(family => all.filter(one => one.family === family).map(one => one.address));
  const several = families.find(({ length }) => length > 1) ?? [];
  return [address, ...several.toSorted().map(ip => (net.isIPv6(ip) ? `[${ip}]:${port}` : `${ip}:${port}`))];
}
