/**
 * Stand-ins for the functions that an application defines. SQLite needs them to compile a statement over a schema that
 * calls them in a CHECK constraint, an index or a generated column.
 */

import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { FUNCTION_FLAGS } from './constants.ts';
import type { WasmInstance } from './internals/instance.ts';
import type { Pointer } from './internals/wasm.ts';

const DETERMINISTIC = 0x800;
const ANY_ARGUMENT_COUNT = -1;
/** Matches SQLite's errors for an undefined function, in a new statement or in the stored schema, and ignores a hint. */
const MISSING_FUNCTION_ERROR = /^(?:no such function: (.+?)|unknown function: (.+?)\(\))(?: \(.+\))?$/s;

/**
 * Runs `work`. Each time it fails on a missing function, registers the stub `call` under that name and retries. `work` must
 * report the failure as a SqlError, or as a DqliteError whose cause is a SqlError.
 */
export function withStubFunctions<Result>(
  { exports, heap }: Pick<WasmInstance, 'exports' | 'heap'>,
  db: Pointer,
  call: Pointer,
  work: () => Result,
): Result {
  for (const defined = new Set<string>(); ;) {
    try {
      return work();
    } catch (error) {
      const match = MISSING_FUNCTION_ERROR.exec(messageOf(error instanceof DqliteError ? error.cause : error));
      const name = match?.[1] ?? match?.[2];
      if (name === undefined || defined.has(name)) throw error;
      defined.add(name);
      const bytes = encodeUtf8(`${name}\0`);
      const text = exports.sqlite3_malloc(bytes.length);
      if (text === 0) throw error;
      heap.bytes.set(bytes, text);
      exports.sqlite3_create_function_v2(
        db,
        text,
        ANY_ARGUMENT_COUNT,
        FUNCTION_FLAGS | DETERMINISTIC,
        0,
        call,
        0,
        0,
        0,
      );
      exports.sqlite3_free(text);
    }
  }
}
