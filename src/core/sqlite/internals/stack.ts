/** Enlarges SQLite's C stack, which lives in the WASM heap. */

import type { Exports } from './wasm.ts';

/**
 * The size of the new stack, at least twice what a statement can need within SQLite's limits. The module's own 512 KiB stack
 * is too small: in a worker thread, a chain of 1,000 generated columns can overflow it and silently overwrite SQLite's static
 * data, which lies directly below it.
 */
const STACK_SIZE = 4 * 1024 * 1024;

/** Moves the stack into a separate allocation. Must not be called from within SQLite's functions. */
export function enlargeStack(exports: Exports): void {
  // The stack grows down, from an address that is a multiple of 16.
  exports._emscripten_stack_restore((exports.sqlite3_malloc(STACK_SIZE) + STACK_SIZE) & ~15);
}
