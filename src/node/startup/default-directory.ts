/** The data directory of the drop-in drivers, the hook and `run` if none is configured. It depends on the working directory. */

import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { canonicalPath } from '../../recovery/source/canonical-path.ts';

export const DEFAULT_DIRECTORY = 'dqlite-data';

const isInside = (file: string, directory: string): boolean =>
  path.join(canonicalPath(path.resolve(file)), path.sep).startsWith(path.join(canonicalPath(directory), path.sep));

/**
 * Returns a warning if one of the application's databases is meant to outlive the working directory, as on a volume. A temporary
 * database is not, unless the working directory is temporary too.
 */
export function defaultDirectoryRisk(databases: readonly string[]): string | undefined {
  const cwd = process.cwd();
  const isTemporary = (file: string): boolean => isInside(file, tmpdir()) && !isInside(cwd, tmpdir());
  const outside = databases.find(file => !isInside(file, cwd) && !isTemporary(file));
  if (outside === undefined) return undefined;
  return (
    `${canonicalPath(path.resolve(outside))} is outside the working directory, but its data would be stored in ` +
    `${path.resolve(DEFAULT_DIRECTORY)}, which a deployment can replace: set DQLITE_DIRECTORY to a directory that lasts. ` +
    `If this machine already has a ${DEFAULT_DIRECTORY}, such as in an earlier release's directory, move it there first`
  );
}

/** Throws TypeError with that warning if the directory would be created. An existing one may hold the node's data. */
export function checkDefaultDirectory(databases: readonly string[]): void {
  const risk = existsSync(DEFAULT_DIRECTORY) ? undefined : defaultDirectoryRisk(databases);
  if (risk !== undefined) throw new TypeError(risk);
}
