/** Addresses as dqlite writes them: `host:port`, `host`, `[ipv6]:port`, or `@name` for an abstract Unix socket. */

import { canonicalHost, DEFAULT_PORT, HOST_AND_PORT } from '../lib/address-text.ts';
import { DqliteError } from '../lib/errors.ts';
import { redactUrl } from '../lib/redact.ts';

export type ParsedAddress =
  | { readonly kind: 'tcp'; readonly host: string; readonly port: number }
  | { readonly kind: 'abstract'; readonly name: string };

/** Parses an address. Throws DqliteError CONFIGURATION. */
export function parseAddress(address: string): ParsedAddress {
  if (address.startsWith('@')) return { kind: 'abstract', name: address.slice(1) };
  const match = HOST_AND_PORT.exec(address);
  const port = match?.[3] === undefined ? DEFAULT_PORT : Number(match[3]);
  if (match === null || port > 65535) {
    throw new DqliteError('CONFIGURATION', `invalid address "${redactUrl(address)}"`, {
      hint: 'use host:port, [ipv6]:port or @name',
    });
  }
  return { kind: 'tcp', host: (match[1] ?? match[2])!, port };
}

/**
 * Matches a host that is a bare number. Sockets interpret it as an IP address: 9001 means 0.0.35.41. Unclustered LXD uses the
 * placeholder address 1. `0:PORT` is excluded, because it is a common alias for this machine.
 */
const NUMERIC_HOST = /^(?!0+:)(?:\d+|0x[0-9a-f]+)(?::\d+)?$/i;

/** Returns whether the host is a bare number. Connecting to such a host would reach an unintended machine. */
export function hasNumericHost(address: string): boolean {
  return NUMERIC_HOST.test(address);
}

/** Like `parseAddress`, for a server to connect to. Rejects bare numbers, such as a port without its host. */
export function parseServerAddress(address: string): ParsedAddress {
  const parsed = parseAddress(address);
  if (parsed.kind === 'abstract' || !(hasNumericHost(address) || /\s/.test(address))) return parsed;
  throw new DqliteError('CONFIGURATION', `invalid server address "${redactUrl(address)}"`, {
    hint: 'use host:port, such as 127.0.0.1:9001',
  });
}

/** Validates and trims user-supplied server addresses, one per string. Throws DqliteError CONFIGURATION. */
export function validateServerAddresses(texts: readonly string[]): string[] {
  const addresses = texts.map(text => text.trim());
  for (const address of addresses) parseServerAddress(address);
  return addresses;
}

/** Returns the host for `server.listen`. Without one, Node.js listens on `::`, or on 0.0.0.0 if the kernel has no IPv6. */
export function listenHost(host: string | undefined): string | undefined {
  return host === '::' ? undefined : host;
}

/** Returns whether this is the name of an SRV record, such as `_dqlite._tcp.db.example.com`. */
export function isSrvName(address: string): boolean {
  return address.startsWith('_');
}

/** Returns whether only processes on this machine can reach the address. */
export function isLoopback(address: string): boolean {
  const parsed = parseAddress(address);
  return parsed.kind === 'abstract' || LOOPBACK.test(canonicalHost(parsed.host));
}

/** Like `isLoopback`, for a member's address. With a custom `dial`, that can be any text. */
export const isLoopbackMember = (address: string): boolean =>
  (address.startsWith('@') || HOST_AND_PORT.test(address)) && isLoopback(address);

const LOOPBACK = /^(?:localhost|127(?:\.\d+){3}|\[::1\]|\[::ffff:7f[\da-f]{2}:[\da-f]+\])$/;

/** Returns whether the host is a name for other machines to use: neither an IP address nor `localhost`. Never throws. */
export function hasMachineName(address: string): boolean {
  const host = hostOf(address);
  return /^[\w.-]+$/.test(host) && !/^[\d.]+$|(?:^|\.)localhost$/i.test(host);
}

/** Returns whether the address stands for all interfaces. It can be listened on, but not connected to. */
export function isWildcard(address: string): boolean {
  if (!HOST_AND_PORT.test(address)) return false;
  const parsed = parseAddress(address);
  return parsed.kind === 'tcp' && /^(?:0+\.0+\.0+\.0+|[0:]+)$/.test(parsed.host);
}

/** Returns the address of a connection's other end without the port, which differs between connections. */
export function hostOf(peer: string): string {
  return peer.replace(/:\d+$/, '');
}
