/** Reads a node's options from `DQLITE_*` variables, for `embed` and the synchronous driver. `Node.start` reads none. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Protection } from '../../base/host/index.ts';
import { readEnvAddresses, readEnvOptional, readEnvStrict, type Environment } from '../../base/lib/environment.ts';
import { withoutQuotes } from '../../base/lib/user-text.ts';
import type { NodeOptions } from '../options.ts';

/** The options that decide which data a node uses. */
export type MemberIdentity = { readonly [Name in 'address' | 'directory' | 'join']?: NodeOptions[Name] | undefined };

/** Fills in omitted options from the environment, without fallback values. Throws TypeError for a malformed variable. */
export function memberIdentityOf(
  explicit: MemberIdentity,
  env: Environment,
  notify: (text: string) => void,
): MemberIdentity {
  return {
    address: explicit.address ?? readEnvStrict(env, 'DQLITE_ADDRESS'),
    directory: explicit.directory ?? dataDirectoryOf(env, notify),
    join: explicit.join ?? readEnvAddresses(env, 'DQLITE_JOIN'),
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

const hasNodeData = (directory: string): boolean =>
  ['dqlite-node-id', 'metadata1'].some(file => existsSync(path.join(directory, file)));

/**
 * Returns the directory specified by DQLITE_DIRECTORY. Version 0.3.0 took the value literally, so a node's data may be
 * in a directory with quotes or spaces in its name. If exactly one such directory exists, it is used. Throws TypeError
 * if there are several.
 */
export function dataDirectoryOf(env: Environment, notify: (text: string) => void): string | undefined {
  const name = 'DQLITE_DIRECTORY';
  const literal = env[name];
  if (literal === undefined) return undefined;
  const intended = withoutQuotes(literal);
  if (intended === '') return literal !== '' && hasNodeData(literal) ? literal : readEnvStrict(env, name);
  const spellings = new Set([intended, literal]);
  // Try quoted and padded spellings too: the user may have fixed the variable after 0.3.0 created the directory.
  if (!hasNodeData(intended))
    for (const other of [`"${intended}"`, `'${intended}'`, `${intended} `, `${intended}\r`]) spellings.add(other);
  const [used, ...others] = new Map(
    [...spellings].filter(hasNodeData).map(text => [path.resolve(text), text]),
  ).values();
  if (used === undefined) return readEnvStrict(env, name);
  const shown = (directory: string): string => JSON.stringify(path.resolve(directory));
  if (others.length > 0) {
    throw new TypeError(
      `${name} is ${JSON.stringify(literal)}, and both ${shown(used)} and ${shown(others[0]!)} contain node data: ` +
        `make sure that the correct directory is named ${shown(intended)}, and move the other one elsewhere`,
    );
  }
  if (used !== intended) {
    notify(
      `dqlite-node uses ${shown(used)} for ${name}, because that directory contains the node's data. Rename it to ${shown(intended)}`,
    );
  }
  return used;
}
