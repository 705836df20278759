/** Reads how far SQLite has compiled a statement. The authorizer's arguments do not show where one update ends and the next begins. */

import type { Heap } from './heap.ts';
import type { Pointer } from './wasm.ts';

/** The offsets of `sqlite3.pParse`, `Parse.pVdbe` (sqliteInt.h) and `Vdbe.nOp` (vdbeInt.h). */
const OFFSET = { parser: 280, program: 8, instructions: 108 };

/**
 * Returns the connection's innermost `Parse`. It is on the stack, so the parser of a trigger or a foreign key action has a
 * lower address than that of its statement. Must be called from the authorizer.
 */
export function currentParser(heap: Heap, db: Pointer): Pointer {
  return heap.uint32(db + OFFSET.parser);
}

/** Returns the number of instructions that a parser has generated. */
export function instructionCount(heap: Heap, parser: Pointer): number {
  const program = heap.uint32(parser + OFFSET.program);
  return program === 0 ? 0 : heap.uint32(program + OFFSET.instructions);
}
