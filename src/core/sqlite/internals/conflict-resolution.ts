/** Reads how SQLite has resolved a constraint violation. Its API returns the same error for ABORT and for FAIL. */

import type { Heap } from './heap.ts';
import type { Pointer } from './wasm.ts';

/** The offset of `Vdbe.errorAction` (vdbeInt.h). */
const ERROR_ACTION_OFFSET = 148;
/** `OE_Fail` (sqliteInt.h). */
const ACTION_FAIL = 3;

/** Returns whether a statement has ended with the FAIL resolution. Resetting the statement clears this. */
export function hasEndedWithFail(heap: Heap, statement: Pointer): boolean {
  return heap.bytes[statement + ERROR_ACTION_OFFSET] === ACTION_FAIL;
}
