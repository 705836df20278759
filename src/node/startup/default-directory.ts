/** The data directory of the drop-in drivers, the hook and `run` if none is configured. It depends on the working directory. */

import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { canonicalPath, isInside } from '../../recovery/source/canonical-path.ts';

export const DEFAULT_DIRECTORY = 'dqlite-data';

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

/** Returns that warning only if the directory would be created. An existing one may hold the node's data. */
export const newDirectoryRisk = (databases: readonly string[]): string | undefined =>
  existsSync(DEFAULT_DIRECTORY) ? undefined : defaultDirectoryRisk(databases);

/** Throws TypeError if `newDirectoryRisk` returns a warning. */
export function checkDefaultDirectory(databases: readonly string[]): void {
  const risk = newDirectoryRisk(databases);
  if (risk !== undefined) throw new TypeError(risk);
}
