/** The SQLite instance that all in-memory databases of this thread share. */

import { Instance } from '../../sqlite/index.ts';
import { enlargeStack } from '../../sqlite/internals/stack.ts';

let shared: Instance | undefined;

export function plainSqlite(): Instance {
  if (shared === undefined) enlargeStack((shared = new Instance()).exports);
  return shared;
}
