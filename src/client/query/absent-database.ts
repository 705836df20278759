/** Helps users who have misspelt the name of a database: a server opens any name, and creates it with the first write. */

import { DqliteError } from '../../lib/errors.ts';
import type { Cluster } from '../admin/cluster.ts';

const PATIENCE_MS = 2000;
const MAX_NAMES = 10;

/** Returns an error that names the databases of the cluster; undefined if this one is there, or if nobody knows. */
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
    hint: names.length === 0 ? 'it has no databases yet' : `it has ${names.slice(0, MAX_NAMES).join(', ')}${more}`,
  });
}
