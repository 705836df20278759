/** The SQLite instance that all in-memory databases of this thread share. */

import { Instance } from '../../../core/sqlite/index.ts';
import { enlargeStack } from '../../../core/sqlite/internals/stack.ts';

let shared: Instance | undefined;

export function plainSqlite(): Instance {
  if (shared === undefined) enlargeStack((shared = new Instance()).exports);
  return shared;
}
