/** The SQLite instance that all in-memory databases of this thread share. */

import { WasmInstance } from '../../../core/sqlite/index.ts';
import { enlargeStack } from '../../../core/sqlite/internals/stack.ts';

let shared: WasmInstance | undefined;

export function plainSqlite(): WasmInstance {
  if (shared === undefined) enlargeStack((shared = new WasmInstance()).exports);
  return shared;
}
