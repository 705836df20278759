/** Detects misspelled database names. A server opens any name, and creates the database on the first write. */

import { DqliteError } from '../../base/lib/errors.ts';
import type { Cluster } from '../admin/cluster.ts';

const PATIENCE_MS = 2000;
const MAX_NAMES = 10;

/** Returns an error that lists the cluster's databases, or undefined if this one exists or the list is unavailable. */
export async function absentDatabase(cluster: Cluster, database: string): Promise<DqliteError | undefined> {
  let names: readonly string[];
  try {
    names = (await cluster.databases({ timeoutMs: PATIENCE_MS })).map(({ name }) => name);
  } catch {
    // C dqlite does not list them.
    return undefined;
  }
  if (names.includes(database)) return undefined;
  const more = names.length > MAX_NAMES ? `, and ${names.length - MAX_NAMES} more` : '';
  return new DqliteError('CONFIGURATION', `the cluster has no database "${database}"`, {
    hint:
      names.length === 0
        ? 'no database has been created yet'
        : `its databases are ${names.slice(0, MAX_NAMES).join(', ')}${more}`,
  });
}
