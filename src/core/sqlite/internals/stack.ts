/** Enlarges SQLite's C stack, which lives in the WASM heap. */

import type { Exports } from './wasm.ts';

/**
 * The size of the new stack. The module's own stack has 512 KiB, and SQLite's static data is directly below it. In a
 * worker thread, 1,500 generated columns that depend on each other overflowed it, and overwrote that data without an
 * error. With SQLite's limits, no statement needs more than half of this size.
 */
const STACK_SIZE = 4 * 1024 * 1024;

/** Moves the stack into a separate allocation. Must not be called from within SQLite's functions. */
export function enlargeStack(exports: Exports): void {
  // The stack grows down, from an address that is a multiple of 16.
  exports._emscripten_stack_restore((exports.sqlite3_malloc(STACK_SIZE) + STACK_SIZE) & ~15);
}
