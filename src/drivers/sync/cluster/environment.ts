/** Resolves the data directory from DQLITE_DIRECTORY. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { decisive, type Environment } from '../../../base/lib/environment.ts';
import { withoutQuotes } from '../../../base/lib/user-text.ts';

export const DEFAULT_DIRECTORY = 'dqlite-data';

const hasNode = (directory: string): boolean =>
  ['dqlite-node-id', 'metadata1'].some(file => existsSync(path.join(directory, file)));

/**
 * Returns the directory specified by DQLITE_DIRECTORY. Version 0.3.0 took the value literally, so a node's data may be
 * in a directory with quotes or spaces in its name. If exactly one such directory exists, it is used. Throws TypeError
 * if there are several.
 */
export function dataDirectoryOf(env: Environment): string | undefined {
  const name = 'DQLITE_DIRECTORY';
  const literal = env[name];
  if (literal === undefined) return undefined;
  const meant = withoutQuotes(literal);
  if (meant === '') return literal !== '' && hasNode(literal) ? literal : decisive(env, name);
  const spellings = new Set([meant, literal]);
  // The user may have corrected the variable after 0.3.0 created the directory.
  if (!hasNode(meant))
    for (const other of [`"${meant}"`, `'${meant}'`, `${meant} `, `${meant}\r`]) spellings.add(other);
  const [used, ...others] = new Map([...spellings].filter(hasNode).map(one => [path.resolve(one), one])).values();
  if (used === undefined) return decisive(env, name);
  const shown = (directory: string): string => JSON.stringify(path.resolve(directory));
  if (others.length > 0) {
    throw new TypeError(
      `${name} is ${JSON.stringify(literal)}, and both ${shown(used)} and ${shown(others[0]!)} contain node data: ` +
        `make sure that the correct directory is named ${shown(meant)}, and move the other one elsewhere`,
    );
  }
  if (used !== meant) {
    console.error(
      `dqlite-node uses ${shown(used)} for ${name}, because that directory contains the node's data. Rename it to ${shown(meant)}`,
    );
  }
  return used;
}
