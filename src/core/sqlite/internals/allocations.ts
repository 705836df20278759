/**
 * Checks the time limit when SQLite allocates memory. SQLite calls its progress handler only between instructions, so the
 * compiler, full-text search and functions on large values can run for minutes unchecked. They do allocate memory, and
 * SQLite ends the statement cleanly if an allocation fails.
 */

import { assert } from '../../../base/lib/assert.ts';
import { SQLITE_OK } from '../../../base/lib/sqlite-codes.ts';
import type { Heap } from './heap.ts';
import type { WasmInstance } from './instance.ts';
import type { Pointer } from './wasm.ts';

const CONFIG_MALLOC = 4;
const CONFIG_GETMALLOC = 5;
const CONFIG_PAGECACHE = 7;
/** An upper bound for the stack frame size of the `sqlite3_config` wrapper. */
const MAX_STACK_FRAME_BYTES = 64;
/** The size of `sqlite3_mem_methods`, and the offsets of two methods. */
const METHODS_SIZE = 32;
const MALLOC_OFFSET = 0;
const REALLOC_OFFSET = 8;

/** The clock is checked for each allocation of at least this size, and once in `SMALL_ALLOCATIONS_PER_CHECK` smaller ones. */
const LARGE_ALLOCATION_BYTES = 64 * 1024;
const SMALL_ALLOCATIONS_PER_CHECK = 1000;

/** Samples SQLite's allocations, and fails one if `mayAllocate` returns false. Must be called before SQLite is used. */
export function watchAllocations(instance: WasmInstance, heap: Heap, mayAllocate: () => boolean): void {
  const { exports } = instance;
  const table = exports.__indirect_function_table;
  assert(exports.sqlite3_shutdown() === SQLITE_OK, 'SQLite could not be shut down');
  const methods = exports.malloc(METHODS_SIZE);
  assert(exports.sqlite3__wasm_config_i(CONFIG_GETMALLOC, methods) === SQLITE_OK, 'SQLite hides its allocator');
  const allocate = table.get(heap.uint32(methods + MALLOC_OFFSET)) as (size: number) => Pointer;
  const reallocate = table.get(heap.uint32(methods + REALLOC_OFFSET)) as (pointer: Pointer, size: number) => Pointer;
  let count = 0;
  const isRefused = (size: number): boolean => {
    if (size < LARGE_ALLOCATION_BYTES && ++count < SMALL_ALLOCATIONS_PER_CHECK) return false;
    count = 0;
    return !mayAllocate();
  };
  const watchedMalloc = instance.installCallback((size: number) => (isRefused(size) ? 0 : allocate(size)), 'i(i)');
  const watchedRealloc = instance.installCallback(
    (pointer: Pointer, size: number) => (isRefused(size) ? 0 : reallocate(pointer, size)),
    'i(pi)',
  );
  heap.setUint32(methods + MALLOC_OFFSET, watchedMalloc);
  heap.setUint32(methods + REALLOC_OFFSET, watchedRealloc);
  assert(exports.sqlite3__wasm_config_i(CONFIG_MALLOC, methods) === SQLITE_OK, 'SQLite refuses an allocator');
  exports.free(methods);
  disableBulkPageAllocation(instance, heap);
  assert(exports.sqlite3_initialize() === SQLITE_OK, 'SQLite could not be set up again');
}

/**
 * Disables bulk allocation of cache pages. The default of 20 pages per cache is over half of a small database's connection
 * memory. The option takes three zeros, but the wrapper passes only one, so the stack is zeroed to supply the other two.
 */
function disableBulkPageAllocation({ exports }: WasmInstance, heap: Heap): void {
  const top = exports.emscripten_stack_get_current();
  heap.bytes.fill(0, top - MAX_STACK_FRAME_BYTES, top);
  assert(exports.sqlite3__wasm_config_i(CONFIG_PAGECACHE, 0) === SQLITE_OK, 'SQLite refuses the page cache option');
}
