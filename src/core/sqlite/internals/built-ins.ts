/**
 * Replaces SQLite's built-in SQL functions directly in the WASM module's function table. Registering new functions under the same
 * names would have side effects: LIKE would stop using indexes, `PRAGMA case_sensitive_like` would restore the old function, and
 * JSON values would become plain text.
 *
 * The functions are found in SQLite's static data, whose layout (`FuncDef` in sqliteInt.h) is specific to this SQLite version.
 */

import { assert } from '../../../base/lib/assert.ts';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import type { Heap } from './heap.ts';
import type { WasmInstance } from './instance.ts';
import type { Pointer } from './wasm.ts';

/** A SQL function as SQLite calls it: with a context, the number of arguments, and an array of pointers to them. */
export type SqlFunction = (context: Pointer, count: number, values: Pointer) => void;

/** SQLite's static data is below this address. */
export const STATIC_DATA_END: number = 320 * 1024;
/** Field offsets in `FuncDef`, in words. `BUILT_IN_FLAGS` holds the flags of a built-in UTF-8 function. */
export const FLAGS_OFFSET = 1;
export const FUNCTION_OFFSET = 4;
export const NAME_OFFSET = 8;
export const BUILT_IN_FLAGS = 0x80_0001;

/** The number of `xInst` calls between checks of `mayContinue`: less than a millisecond of work. */
const CALLS_PER_CHECK = 1000;

/** The results of `findImplementations`. All instances have the same static data, and searching it is slow. */
const implementations = new Map<string, readonly number[]>();

/** Replaces the implementation that these SQL functions share with `replace(original)`. */
export function replaceBuiltIn(
  instance: WasmInstance,
  heap: Heap,
  names: readonly string[],
  replace: (original: SqlFunction) => SqlFunction,
): void {
  const [place, ...others] = new Set(names.flatMap(name => findImplementations(heap, name)));
  assert(place !== undefined && others.length === 0, `${names.join()}: one implementation expected`);
  const table = instance.exports.__indirect_function_table;
  const replacement = replace(table.get(place) as SqlFunction);
  table.set(place, table.get(instance.installCallback(replacement, 'v(pip)')));
}

export interface Wildcards {
  readonly matchAll: number;
  readonly matchOne: number;
  readonly matchSet: number;
  readonly ignoresCase: boolean;
}

/** Returns the wildcard characters of LIKE or GLOB from the function's user data, a four-byte `struct compareInfo` (func.c). */
export function readWildcards(heap: Heap, userData: Pointer): Wildcards {
  const [matchAll = 0, matchOne = 0, matchSet = 0, noCase] = heap.bytes.subarray(userData, userData + 4);
  return { matchAll, matchOne, matchSet, ignoresCase: noCase !== 0 };
}

/** `Fts5ExtensionApi` (fts5.h): its version, the number of its methods, and the position of `xInst`. */
const FTS5_VERSION = 4;
const FTS5_METHODS = 23;
const FTS5_INST = 9;

/**
 * Makes FTS5's auxiliary functions fail as soon as `mayContinue` returns false. It hooks `xInst`, which `snippet` calls while
 * comparing every pair of occurrences of a phrase.
 */
export function hookFts5Deadline(
  instance: WasmInstance,
  heap: Heap,
  errorCode: number,
  mayContinue: () => boolean,
): void {
  const words = heap.words.subarray(0, STATIC_DATA_END / 4);
  const table = instance.exports.__indirect_function_table;
  const isMethod = (word: number): boolean => word > 0 && word < table.length;
  const tableIndexes: number[] = [];
  for (let i = words.indexOf(FTS5_VERSION); i >= 0; i = words.indexOf(FTS5_VERSION, i + 1)) {
    const methods = words.subarray(i + 1, i + 2 + FTS5_METHODS);
    if (methods.findIndex(word => !isMethod(word)) === FTS5_METHODS) tableIndexes.push(words[i + FTS5_INST]!);
  }
  assert(tableIndexes.length === 1, 'one interface of full-text search expected');
  const tableIndex = tableIndexes[0]!;
  const original = table.get(tableIndex) as (context: Pointer, index: number, ...out: Pointer[]) => number;
  let calls = 0;
  const limited = (context: Pointer, index: number, phrase: Pointer, column: Pointer, offset: Pointer): number =>
    ++calls % CALLS_PER_CHECK === 0 && !mayContinue() ? errorCode : original(context, index, phrase, column, offset);
  table.set(tableIndex, table.get(instance.installCallback(limited, 'i(pippp)')));
}

/** Returns the implementations of a SQL function, as indexes in the table of functions. */
function findImplementations(heap: Heap, name: string): readonly number[] {
  const known = implementations.get(name);
  if (known !== undefined) return known;
  const text = encodeUtf8(`${name}\0`);
  const bytes = heap.bytes.subarray(0, STATIC_DATA_END);
  const words = heap.words.subarray(0, STATIC_DATA_END / 4);
  const found: number[] = [];
  for (let start = bytes.indexOf(text[0]!); start >= 0; start = bytes.indexOf(text[0]!, start + 1)) {
    if (!text.every((byte, i) => bytes[start + i] === byte)) continue;
    for (let i = words.indexOf(start); i >= 0; i = words.indexOf(start, i + 1)) {
      const definition = i - NAME_OFFSET;
      if ((words[definition + FLAGS_OFFSET]! & BUILT_IN_FLAGS) === BUILT_IN_FLAGS)
        found.push(words[definition + FUNCTION_OFFSET]!);
    }
  }
  implementations.set(name, found);
  return found;
}
