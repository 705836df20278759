/** Reads a node's options from `DQLITE_*` variables, for `serve`, `run`, `embed` and the drop-in drivers. `Node.start` reads none. */

import path from 'node:path';
import type { Protection } from '../../base/host/index.ts';
import {
  readEnvJoin,
  readEnvOptional,
  readEnvSecret,
  readEnvStrict,
  rejectEmptyCredential,
} from '../../base/lib/environment.ts';
import type { Environment } from '../../base/lib/environment.ts';
import type { ArchiveOptions } from '../../recovery/archive/index.ts';
import { witnessOf, type NodeOptions } from '../options.ts';
import { withS3Variables } from './s3-variables.ts';

/** The options that decide which data a node uses. */
export type MemberIdentity = { readonly [Name in 'address' | 'directory' | 'join']?: NodeOptions[Name] | undefined };

interface GivenStores {
  readonly archive?: string | (Omit<ArchiveOptions, 'to'> & { readonly to?: string | undefined }) | undefined;
  readonly witness?: NodeOptions['witness'];
}

/** Fills in omitted options from the environment, without fallback values. Throws TypeError for a malformed variable. */
export function memberIdentityOf(explicit: MemberIdentity, env: Environment): MemberIdentity {
  return {
    address: explicit.address ?? readEnvStrict(env, 'DQLITE_ADDRESS'),
    directory: explicit.directory ?? readEnvStrict(env, 'DQLITE_DIRECTORY'),
    join: explicit.join ?? readEnvJoin(env),
  };
}

/**
 * Returns the explicit secret or certificates, or else the secret in the environment. Undefined if there is none. Throws TypeError
 * for an empty variable, unless the node is meant to run without a secret.
 */
export function protectionOf(
  { secret, secretFile, tls, insecure }: Protection & Pick<NodeOptions, 'insecure'>,
  env: Environment,
): Protection | undefined {
  const explicit = Object.entries({ secret, secretFile, tls }).filter(([, value]) => value !== undefined);
  return explicit.length > 0 ? Object.fromEntries(explicit) : readEnvSecret(env, insecure);
}

/** Returns the token file for a node that serves HTTP and has no explicit tokens. Throws TypeError like `protectionOf`. */
export function httpTokenFileOf(
  { http, insecure }: Pick<NodeOptions, 'http' | 'insecure'>,
  env: Environment,
): string | undefined {
  if (http === undefined || http.tokens !== undefined) return undefined;
  if (insecure !== true && http.clientCa === undefined) rejectEmptyCredential(env, 'DQLITE_HTTP_TOKEN_FILE');
  const file = readEnvOptional(env, 'DQLITE_HTTP_TOKEN_FILE');
  return file && path.resolve(file);
}

/** Throws TypeError for a relative path, because the processes that share the variable may have different working directories. */
export function archiveVariableOf(env: Environment): string | undefined {
  const to = readEnvStrict(env, 'DQLITE_ARCHIVE');
  if (to === undefined || to.includes('://') || path.isAbsolute(to)) return to;
  throw new TypeError(`DQLITE_ARCHIVE must be an absolute path or an s3:// URL, not "${to}"`);
}

/** Fills in the archive's location, and the S3 options of the archive and the witness. Throws TypeError. */
export function storesOf(explicit: GivenStores, env: Environment): Pick<NodeOptions, 'archive' | 'witness'> {
  const given = typeof explicit.archive === 'string' ? { to: explicit.archive } : explicit.archive;
  const to = given?.to ?? archiveVariableOf(env);
  // `Node.start` rejects archive options without a location.
  const archive = (given ?? to) === undefined ? undefined : ({ ...given, to } as ArchiveOptions);
  const witness = witnessOf(explicit);
  // A witness without S3 options of its own uses those of the archive.
  const inherits = archive !== undefined && Object.values(witness ?? {}).filter(Boolean).length === 1;
  return {
    archive: archive && withS3Variables(archive, env),
    witness: witness && (inherits ? witness : withS3Variables(witness, env)),
  };
}
