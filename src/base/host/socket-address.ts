/** Converts between dqlite's addresses and those of Node's sockets. */

import { randomBytes } from 'node:crypto';
import type net from 'node:net';
import { DqliteError } from '../lib/errors.ts';
import { setting } from '../lib/setting-names.ts';
import { isSrvName, parseAddress, type ParsedAddress } from './address.ts';
import { errorCodeOf, systemErrorText } from './system-text.ts';

/** The maximum length of an abstract name in bytes, without the leading NUL. */
const ABSTRACT_NAME_SIZE = 107;

const listenHints = (): Readonly<Record<string, string>> => ({
  EADDRINUSE: 'choose another address, or stop the process that is using this one',
  EADDRNOTAVAIL:
    'this address does not belong to this machine: choose a local address. If other nodes must connect to this ' +
    `address, set the listen address separately with ${setting('bind')}`,
  ENOTFOUND: 'this host name cannot be resolved: correct it, or use the IP address',
  EACCES: 'ports below 1024 require root: choose a higher port',
});

export function listenError(address: string, error: Error): DqliteError {
  const hint = listenHints()[errorCodeOf(error)] ?? 'choose another address';
  return new DqliteError('IO', `cannot listen on ${address}: ${systemErrorText(error)}`, { cause: error, hint });
}

/** Returns a hint for a failed connection to `address`, or undefined if its server may simply be down. */
export function connectHint(address: string, error: unknown): string | undefined {
  if (isSrvName(address)) return 'the SRV record was not found in DNS: correct its name, or use host:port';
  const parsed = parseAddress(address);
  if (parsed.kind === 'tcp' && !address.endsWith(`:${parsed.port}`)) {
    return `${address} has no port and defaults to port ${parsed.port}: use host:port`;
  }
  return errorCodeOf(error) === 'ENOTFOUND' ? 'correct the host name, or use the IP address' : undefined;
}

/** Returns the options for Node's sockets. Throws DqliteError UNSUPPORTED where abstract sockets do not work. */
export function socketTarget(
  parsed: ParsedAddress,
  address: string,
): { host: string; port: number } | { path: string } {
  if (parsed.kind === 'tcp') return { host: parsed.host, port: parsed.port };
  if (process.platform !== 'linux') {
    throw new DqliteError('UNSUPPORTED', `${address}: abstract sockets are supported only on Linux`, {
      hint: 'use host:port',
    });
  }
  const name =
    parsed.name === '' ? randomBytes(ABSTRACT_NAME_SIZE).toString('hex').slice(0, ABSTRACT_NAME_SIZE) : parsed.name;
  return { path: `\0${name}` };
}

export function boundAddress(server: net.Server): string {
  const address = server.address();
  if (typeof address === 'string') return `@${address.replace(/^\0/, '')}`;
  if (address === null) return '';
  return address.family === 'IPv6' ? `[${address.address}]:${address.port}` : `${address.address}:${address.port}`;
}

export function peerAddress(socket: net.Socket): string {
  return socket.remoteAddress === undefined ? 'a local socket' : `${socket.remoteAddress}:${socket.remotePort ?? 0}`;
}
