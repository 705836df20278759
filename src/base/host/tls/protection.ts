/** Turns the `secret` and `tls` options into credentials. */

import path from 'node:path';
import { DqliteError } from '../../lib/errors.ts';
import { ChannelNet } from '../channel-net.ts';
import type { Credentials, Dial, EncryptedNet, Host, Net, Protection } from '../types.ts';
import { CertificateCredentials, SecretCredentials } from './credentials.ts';
import { SecretFile } from './secret-file.ts';
import { parseSecretFile } from './secret.ts';

/** Returns a `SecretFile` for the `secretFile` option, if set, so that the caller can reload it later. */
export function secretFileOf({ secretFile }: Protection): SecretFile | undefined {
  return secretFile === undefined ? undefined : new SecretFile(secretFile);
}

/**
 * Returns the credentials that the options specify, or undefined for no encryption. `file` is the result of `secretFileOf`.
 * Throws DqliteError USAGE or CONFIGURATION.
 */
export function credentialsOf(
  protection: Protection,
  file: SecretFile | undefined = secretFileOf(protection),
): Credentials | undefined {
  const { secret, tls } = protection;
  checkExclusive(protection);
  if (secret !== undefined) return new SecretCredentials(parseSecretFile(secret, 'the secret'));
  if (file !== undefined) return file.readIfChanged();
  return tls === undefined ? undefined : new CertificateCredentials(tls);
}

function checkExclusive({ secret, secretFile, tls }: Protection): void {
  if ([secret, secretFile, tls].filter(given => given !== undefined).length > 1) {
    throw new DqliteError('USAGE', 'secret, secretFile and tls are mutually exclusive');
  }
}

function checkTypes({ secret, secretFile, tls }: Protection): void {
  for (const [name, value] of Object.entries({ secret, secretFile })) {
    if (value !== undefined && typeof value !== 'string')
      throw new DqliteError('USAGE', `the "${name}" option must be a string`);
  }
  if (tls !== undefined && (typeof tls !== 'object' || tls === null))
    throw new DqliteError('USAGE', 'the "tls" option must be an object with cert, key and ca');
}

/** Returns a copy of `host` that uses `net` as its network. */
export function withNet(host: Host, net: Host['net']): Host {
  const { clock, random, files, readPermits, sameBytes, copyBytes, threads, memory, blockingFile, temporaryFile } =
    host;
  return {
    objectsAt: location => host.objectsAt(location),
    ...{ clock, random, files, readPermits, sameBytes, copyBytes, threads, memory, blockingFile, temporaryFile, net },
    encrypted: options => host.encrypted(options),
    computedMs: () => host.computedMs(),
    accepts: (address, timeoutMs) => host.accepts(address, timeoutMs),
    serversAt: (address, mustBeCurrent) => host.serversAt(address, mustBeCurrent),
  };
}

/** Returns the host for a client. With a secret or certificates, the client connects in plain text only if `allowsPlainText` returns true. */
export function createClientHost(
  host: Host,
  { dial, ...protection }: Protection & { readonly dial?: Dial | undefined } = {},
  allowsPlainText: () => boolean = () => false,
): Host {
  if (dial !== undefined) {
    const { secret, secretFile, tls } = protection;
    if ((secret ?? secretFile ?? tls) === undefined) return withNet(host, new ChannelNet(dial, host.clock));
    throw new DqliteError(
      'USAGE',
      'dial cannot be combined with secret or tls: it must return streams that are already encrypted',
    );
  }
  const file = secretFileOf(protection);
  const credentials = credentialsOf(protection, file);
  if (credentials === undefined) return host;
  const net = host.encrypted({ credentials, onHandshakeFailed: () => {}, allowsPlainText });
  return withNet(host, file === undefined ? net : withSecretReload(net, file));
}

/**
 * Like `createClientHost`, but reads and parses the credentials only when `loadCredentials` is called, or a connection is opened.
 * Those throw DqliteError CONFIGURATION until the credentials are usable. Throws DqliteError USAGE.
 */
export function createLazyClientHost(
  host: Host,
  options: Protection & { readonly dial?: Dial | undefined },
): Host & { readonly loadCredentials?: () => void } {
  if (options.dial !== undefined) return createClientHost(host, options);
  checkExclusive(options);
  checkTypes(options);
  const { secret, secretFile, tls } = options;
  // The application may change its working directory or its options before the first call.
  const protection = { secret, secretFile: secretFile && path.resolve(secretFile), tls: tls && { ...tls } };
  let loaded: Net | undefined;
  const load = (): Net => (loaded ??= protectedNet(host, protection));
  const net: Net = {
    listen: async (address, accept) => load().listen(address, accept),
    connect: async (address, timeoutMs) => load().connect(address, timeoutMs),
    flush: () => loaded?.flush(),
  };
  return { ...withNet(host, net), loadCredentials: load };
}

/** Throws DqliteError CONFIGURATION, with `committed: false` because the call that needs the credentials has not been sent. */
function protectedNet(host: Host, protection: Protection): Net {
  const { tls } = protection;
  const missing = (['cert', 'key', 'ca'] as const).find(name => tls !== undefined && tls[name] === undefined);
  if (missing !== undefined) throw new DqliteError('CONFIGURATION', `tls.${missing} is not set`, { committed: false });
  try {
    return createClientHost(host, protection).net;
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    throw new DqliteError(error.code, error.message, { hint: error.hint, cause: error.cause, committed: false });
  }
}

/** Reads the secret file again before each connection, because the secret may be replaced while the program runs. */
function withSecretReload(net: EncryptedNet, file: SecretFile): Net {
  return {
    listen: (address, accept) => net.listen(address, accept),
    connect: (address, timeoutMs) => {
      try {
        const credentials = file.readIfChanged();
        if (credentials !== undefined) net.renew(credentials);
      } catch {
        // The file may be missing or incomplete while it is replaced. Connect with the secret that was read before.
      }
      return net.connect(address, timeoutMs);
    },
    flush: () => net.flush(),
  };
}
