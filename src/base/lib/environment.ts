/**
 * Reads and cleans up `DQLITE_*` variables. Unlike a shell, `docker --env-file` and systemd leave quotes, whitespace and
 * carriage returns in values.
 */

import { DqliteError } from './errors.ts';
import { withoutQuotes } from './user-text.ts';

export type Environment = Readonly<Record<string, string | undefined>>;

/** Matches a stray quote, a comment, or a `~` or `$VARIABLE` that a shell would have expanded. */
const SHELL_SYNTAX = /^["'~]|["']$|\s#|\$[{A-Za-z_]/;

/** Returns the value of a variable. An empty one counts as unset. */
export const readEnvOptional = (env: Environment, name: string): string | undefined =>
  withoutQuotes(env[name] ?? '') || undefined;

/**
 * Reads a variable that determines which data the node uses. Throws TypeError if it is empty or malformed: an empty
 * value often comes from a failed substitution, and falling back to the default would start an empty cluster.
 */
export function readEnvStrict(env: Environment, name: string): string | undefined {
  if (env[name] === undefined) return undefined;
  const value = withoutQuotes(env[name]);
  if (value === '') throw new TypeError(`${name} is empty: set a value, or remove the variable`);
  if (SHELL_SYNTAX.test(value)) {
    throw new TypeError(
      `${name} is ${JSON.stringify(env[name])}: remove comments and stray quotes, and expand ~ and $VARIABLES`,
    );
  }
  return value;
}

/** Parses a variable as a comma-separated list of addresses. Throws TypeError like `readEnvStrict`. */
export function readEnvAddresses(env: Environment, name: string): string[] | undefined {
  if (env[name] === undefined) return undefined;
  // The quotes can be around the list, or around each address.
  const texts = withoutQuotes(env[name]).split(',');
  const addresses = texts.filter(text => text.trim() !== '');
  return (addresses.length > 0 ? addresses : ['']).map(text => readEnvStrict({ [name]: text }, name)!);
}

/** Splits a list of addresses without validating it, for a variable whose mistakes must not fail the caller. */
export const readEnvList = (env: Environment, name: string): string[] =>
  (env[name] ?? '').split(/[\s,"']+/).filter(Boolean);

/** Throws TypeError if a credential's variable is set but empty. That usually comes from a failed substitution, and would leave data open. */
export function rejectEmptyCredential(env: Environment, name: string): void {
  if (env[name] !== undefined && readEnvOptional(env, name) === undefined)
    throw new TypeError(`${name} is empty: set a value, or remove the variable`);
}

/** Returns the cluster secret or its file, or undefined if neither variable has a value. Throws TypeError for an empty one, unless `isOptional`. */
export function readEnvSecret(
  env: Environment,
  isOptional = false,
): { readonly secret: string } | { readonly secretFile: string } | undefined {
  if (readEnvOptional(env, 'DQLITE_SECRET') !== undefined) return { secret: env['DQLITE_SECRET']! };
  const secretFile = readEnvOptional(env, 'DQLITE_SECRET_FILE');
  if (secretFile !== undefined) return { secretFile };
  if (!isOptional) for (const name of ['DQLITE_SECRET', 'DQLITE_SECRET_FILE']) rejectEmptyCredential(env, name);
  return undefined;
}

/** Whether a comma-separated list has an empty entry. If `$PEERS` is unset in `$SELF,$PEERS`, each machine would bootstrap alone. */
export const hasEmptyEntry = (list: string): boolean =>
  withoutQuotes(list)
    .split(',')
    .some(entry => entry.trim() === '');

/** Reads a node's join list. Throws TypeError like `readEnvStrict`, and for an empty entry. */
export function readEnvJoin(env: Environment): string[] | undefined {
  const addresses = readEnvAddresses(env, 'DQLITE_JOIN');
  const list = env['DQLITE_JOIN'];
  if (list === undefined || !hasEmptyEntry(list)) return addresses;
  throw new TypeError(
    `DQLITE_JOIN has an empty entry: ${JSON.stringify(list)}. Add the missing address, or remove the extra comma`,
  );
}

/** Calls `read`, and converts a TypeError to DqliteError CONFIGURATION. */
export function withConfigErrors<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw error instanceof TypeError ? new DqliteError('CONFIGURATION', error.message) : error;
  }
}
