/** Reads a node's options from `DQLITE_*` variables, for `embed` and the synchronous driver. `Node.start` reads none. */

import type { Protection } from '../../base/host/index.ts';
import { readEnvJoin, readEnvOptional, readEnvStrict, type Environment } from '../../base/lib/environment.ts';
import type { NodeOptions } from '../options.ts';

/** The options that decide which data a node uses. */
export type MemberIdentity = { readonly [Name in 'address' | 'directory' | 'join']?: NodeOptions[Name] | undefined };

/** Fills in omitted options from the environment, without fallback values. Throws TypeError for a malformed variable. */
export function memberIdentityOf(explicit: MemberIdentity, env: Environment): MemberIdentity {
  return {
    address: explicit.address ?? readEnvStrict(env, 'DQLITE_ADDRESS'),
    directory: explicit.directory ?? readEnvStrict(env, 'DQLITE_DIRECTORY'),
    join: explicit.join ?? readEnvJoin(env),
  };
}

/** Returns the explicit secret or certificates, or else the secret in the environment. Undefined if there is none. */
export function protectionOf({ secret, secretFile, tls }: Protection, env: Environment): Protection | undefined {
  const explicit = Object.entries({ secret, secretFile, tls }).filter(([, value]) => value !== undefined);
  if (explicit.length > 0) return Object.fromEntries(explicit);
  if (readEnvOptional(env, 'DQLITE_SECRET') !== undefined) return { secret: env['DQLITE_SECRET'] };
  const file = readEnvOptional(env, 'DQLITE_SECRET_FILE');
  return file === undefined ? undefined : { secretFile: file };
}
