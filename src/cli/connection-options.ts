/** The options for connecting to a cluster: its servers, and the secret or certificates. */

import { statSync } from 'node:fs';
import {
  readCredentialFile,
  createClientHost,
  nodejsHost,
  parseAddress,
  validateServerAddresses,
  type CredentialReader,
  type Host,
  type Protection,
} from '../base/host/index.ts';
import { messageOf } from '../base/lib/errors.ts';
import { withoutQuotes } from '../base/lib/user-text.ts';
import { secretVariable, serversVariable } from './environment.ts';
import { section, text, repeated, type OptionValues, type OptionTable } from './options.ts';
import { MissingServerError, UsageError } from './usage.ts';

export const TLS_OPTIONS: OptionTable<Record<'tls-cert' | 'tls-key' | 'tls-ca', string>> = {
  'tls-cert': text('FILE')`PEM certificate, instead of a secret. Requires --tls-key and --tls-ca`,
  'tls-key': text('FILE')`private key for --tls-cert`,
  'tls-ca': text('FILE')`certificate authority that the other side must be signed by`,
};

export interface CredentialValues extends OptionValues<typeof TLS_OPTIONS> {
  readonly 'secret-file'?: string | undefined;
  /** The contents of DQLITE_SECRET, where `serve` or `run` has filled them in. */
  readonly secret?: string | undefined;
}

interface ClientValues extends CredentialValues {
  readonly servers?: string[] | undefined;
  readonly insecure?: boolean | undefined;
}

export const CONNECTION_OPTIONS: OptionTable<Omit<ClientValues, 'secret' | 'insecure'>> = section('Connection', {
  servers: {
    ...repeated('LIST')`comma-separated server addresses; one reachable server is enough (or DQLITE_SERVERS)`,
    short: 's',
  },
  'secret-file': text('FILE')`the cluster secret or a client credentials file (or DQLITE_SECRET_FILE; DQLITE_SECRET
    holds the contents instead of a path)`,
  ...TLS_OPTIONS,
});

/**
 * Returns the servers, and a `Host` that connects with the given secret or certificates. It falls back to plain text only if
 * `mayBePlain` returns true. Throws UsageError or DqliteError CONFIGURATION.
 */
export function clusterTargetOf(
  values: ClientValues,
  mayBePlain?: () => boolean,
): { readonly servers: string[]; readonly host: Host } {
  const servers = serversOf(values);
  return { servers, host: createClientHost(nodejsHost(), clientProtectionOf(values), mayBePlain) };
}

/** Loads the secret or certificates from the flags. Throws UsageError or DqliteError CONFIGURATION. */
export function protectionOf(
  values: CredentialValues & { readonly 'tls-member-ca'?: string },
  read: CredentialReader = readCredentialFile,
): Protection {
  const { 'secret-file': secretFile, 'tls-cert': cert, 'tls-key': key, 'tls-ca': ca } = values;
  const memberCa = values['tls-member-ca'];
  if ([cert, key, ca, memberCa].some(file => file !== undefined)) {
    if (secretFile !== undefined) throw new UsageError('--secret-file cannot be combined with --tls-cert');
    if (cert === undefined || key === undefined || ca === undefined) {
      throw new UsageError('--tls-cert, --tls-key and --tls-ca must be used together');
    }
    const tls = { cert: read(cert), key: read(key), ca: read(ca) };
    return { tls: { ...tls, memberCa: memberCa === undefined ? undefined : read(memberCa) } };
  }
  return secretFile === undefined ? { secret: values.secret } : { secretFile };
}

/** Like `protectionOf`, but falls back to the environment. */
export function clientProtectionOf(values: ClientValues): Protection {
  const protection = protectionOf(values);
  if (Object.values(protection).some(value => value !== undefined)) return protection;
  return secretVariable(values.servers && serversOption(values.servers), values.insecure === true);
}

/** Returns the servers from `-s`, or else from the environment. Throws UsageError or DqliteError CONFIGURATION. */
export function serversOf(values: ClientValues): string[] {
  if (values.servers !== undefined) return serversOption(values.servers);
  const variable = serversVariable();
  if (variable === undefined)
    throw new MissingServerError('no server address: use -s host:port, or set DQLITE_SERVERS');
  return serversOption(variable.servers, variable.name);
}

/** Returns the secret and private key files that are world-readable. */
export function worldReadableKeyFiles(values: CredentialValues): string[] {
  const files = [values['secret-file'], values['tls-key']].filter(file => file !== undefined);
  // On Windows, the file mode does not reflect the permissions.
  return process.platform === 'win32' ? [] : files.filter(isWorldReadable);
}

function isWorldReadable(file: string): boolean {
  try {
    return (statSync(file).mode & 0o004) !== 0;
  } catch {
    return false; // The next attempt to read the file reports the error.
  }
}

/** Returns the addresses of `-s host:port,host:port`, which can be given several times. Throws UsageError. */
export function serversOption(texts: readonly string[], option = '-s'): string[] {
  const servers = texts.flatMap(text => withoutQuotes(text).split(',')).filter(text => text.trim() !== '');
  if (servers.length === 0) throw new UsageError(`${option} requires at least one server address`);
  return servers.map(server => addressOption(server, option));
}

/** Returns the trimmed address. Rejects a bare number, such as a port without a host. Throws UsageError. */
export function addressOption(text: string, option: string): string {
  try {
    return validateServerAddresses([text])[0]!;
  } catch (error) {
    throw invalidAddressError(option, error);
  }
}

/** Checks a member's address. Unlike `addressOption`, it accepts a bare number: LXD uses 1 for an unclustered node. */
export function checkMemberAddress(address: string, option: string): void {
  try {
    parseAddress(address);
  } catch (error) {
    throw invalidAddressError(option, error);
  }
}

const invalidAddressError = (option: string, error: unknown): UsageError =>
  new UsageError(`${option}: ${messageOf(error)}: expected host:port, [ipv6]:port or @name`);
