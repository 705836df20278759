/**
 * The `DQLITE_*` variables. `docker --env-file` and systemd leave quotes, blanks and carriage returns in values that a shell
 * would remove.
 */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { withoutQuotes } from '../../lib/user-text.ts';

export type Environment = Readonly<Record<string, string | undefined>>;

/** A stray quote, a comment, or something that a shell would have expanded. */
const UNPROCESSED = /^["'~]|["']$|\s#|\$[{A-Za-z_]/;

/** Returns the value of a variable. An empty one counts as unset. */
export const optional = (env: Environment, name: string): string | undefined =>
  withoutQuotes(env[name] ?? '') || undefined;

/**
 * For variables that decide which data the node has. An empty one is often a substitution that has failed, and the default
 * would start an empty cluster. Throws TypeError.
 */
export function decisive(env: Environment, name: string): string | undefined {
  if (env[name] === undefined) return undefined;
  const value = withoutQuotes(env[name]);
  if (value === '') throw new TypeError(`${name} is empty: set a value, or remove the variable`);
  if (UNPROCESSED.test(value)) {
    throw new TypeError(
      `${name} is ${JSON.stringify(env[name])}: remove comments and stray quotes, and write out ~ and $VARIABLES`,
    );
  }
  return value;
}

/** Returns the addresses of DQLITE_JOIN. Throws TypeError. */
export function joinOf(env: Environment): string[] | undefined {
  const name = 'DQLITE_JOIN';
  if (env[name] === undefined) return undefined;
  // The quotes can be around the list, or around each address.
  const texts = withoutQuotes(env[name]).split(',');
  const addresses = texts.filter(text => text.trim() !== '');
  return (addresses.length > 0 ? addresses : ['']).map(text => decisive({ [name]: text }, name)!);
}

const hasNode = (directory: string): boolean =>
  ['dqlite-node-id', 'metadata1'].some(file => existsSync(path.join(directory, file)));

/**
 * Returns the directory of DQLITE_DIRECTORY. Version 0.3.0 took the value literally, so a node's data can be in a directory
 * with quotes or blanks in its name. Such a directory is used, or refused if there are several. Throws TypeError.
 */
export function dataDirectoryOf(env: Environment): string | undefined {
  const name = 'DQLITE_DIRECTORY';
  const literal = env[name];
  if (literal === undefined) return undefined;
  const meant = withoutQuotes(literal);
  if (meant === '') return literal !== '' && hasNode(literal) ? literal : decisive(env, name);
  const spellings = new Set([meant, literal]);
  // The variable may have been corrected since.
  if (!hasNode(meant))
    for (const other of [`"${meant}"`, `'${meant}'`, `${meant} `, `${meant}\r`]) spellings.add(other);
  const [used, ...others] = new Map([...spellings].filter(hasNode).map(one => [path.resolve(one), one])).values();
  if (used === undefined) return decisive(env, name);
  const shown = (directory: string): string => JSON.stringify(path.resolve(directory));
  if (others.length > 0) {
    throw new TypeError(
      `${name} is ${JSON.stringify(literal)}, and both ${shown(used)} and ${shown(others[0]!)} hold the data of a node: ` +
        `keep the right one as ${shown(meant)}, and move the other one away`,
    );
  }
  if (used !== meant) {
    console.error(
      `dqlite-node uses ${shown(used)} for ${name}, because its data is there. Rename it to ${shown(meant)}`,
    );
  }
  return used;
}
