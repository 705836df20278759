/**
 * Changes to the bytes of `sqlite3.wasm` that avoid faults of SQLite 3.55.0, which no published build fixes yet. Each turns off the
 * code that has the fault, because SQLite's own fix would not fit into the same bytes. The optimizer flags are no substitute: they
 * change the order in which an UPDATE visits rows, and turn index searches into scans.
 *
 * Source lines are those of the tag `version-3.55.0`. `wasm-objdump -d sqlite3.wasm` shows the instructions at each offset.
 */

import { assert } from '../../../base/lib/assert.ts';

export interface Patch {
  /** The position in the file. */
  readonly offset: number;
  /** Both are hexadecimal, and have the same length. */
  readonly original: string;
  readonly replacement: string;
}

export type PatchName =
  | 'seekScan'
  | 'deleteCursor'
  | 'windowSkip'
  | 'negativeZero'
  | 'subqueryOrder'
  | 'distinctFilter';

export const PATCHES: Readonly<Record<PatchName, Patch>> = {
  // Fixed by check-in 4460aa0e87: a seek-scan of an IN list claims an order for `min()` and NULLS LAST that it does not produce.
  // where.c:3504 adds no flag instead of WHERE_IN_SEEKSCAN, so the same index is searched once for each value.
  // `i32.const 0x100000` becomes `i32.const 0`.
  seekScan: { offset: 0x8b1aa, original: '418080c000', replacement: '4180808000' },

  // Fixed by check-in 3b046a1f94: after a delete, an index cursor keeps the overflow pages of the deleted key, and overruns that list.
  // btree.c:9963 tests `intKeyLeaf` instead of `leaf`, so an index cursor saves its key and seeks again. A table cursor saves only a rowid.
  // `i32.load8_u offset=8` becomes `i32.load8_u offset=2`.
  deleteCursor: { offset: 0x4929f, original: '2d0008', replacement: '2d0002' },

  // Fixed by check-in 3d256b137f: a frame that starts at `n FOLLOWING` miscounts its leading rows with FILTER or several functions.
  // window.c:2927 compares the frame type with an unused value, so those rows are added to the aggregate and removed again.
  // `i32.const TK_ROWS` becomes `i32.const 127`.
  windowSkip: { offset: 0x5ddc2, original: '41cd00', replacement: '41ff00' },

  // Fixed by check-in e6d8cb999c: a negative zero stays a REAL in an INTEGER column, and a STRICT table rejects it.
  // vdbemem.c:853 ignores the sign. Unlike with that check-in, a REAL column loses it too.
  // `i64.lt_s` against 0 becomes `i64.lt_u`, which is never true.
  negativeZero: { offset: 0x1aeaa, original: '420053', replacement: '420054' },

  // Fixed by check-in 45f289ca5b: one use of a CTE drops its ORDER BY, while another use relies on it.
  // where.c:5472 treats SQLITE_OrderBySubq as disabled, so an outer query sorts the rows itself.
  // `i32.and` with that flag becomes `i32.or`.
  subqueryOrder: { offset: 0x8930d, original: '411071', replacement: '411072' },

  // Fixed by check-in 2a1304dd64: a DISTINCT aggregate skips the other rows of a value before it has applied its FILTER to them.
  // where.c:7822 requires that `wctrlFlags` has no WHERE_AGG_DISTINCT, in place of `hasStat1`. The estimate on line 7824 implies that
  // flag, because no default estimate is as high.
  // `local.tee 2; i32.load8_u offset=55; i32.const 128; i32.and; i32.eqz; br_if 0` becomes
  // `local.set 2; local.get 0; i32.load8_u offset=41; i32.const 4; i32.and; br_if 0`.
  distinctFilter: { offset: 0x6f9aa, original: '22022d003741800171450d00', replacement: '210220002d00294104710d00' },
};

/** The caller has checked that `bytes` is the build for which the patch was made. */
export function applyPatch(bytes: Uint8Array, { offset, original, replacement }: Patch): void {
  const target = bytes.subarray(offset, offset + replacement.length / 2);
  assert(target.toHex() === original, `sqlite3.wasm has other bytes at ${offset} than its patch expects`);
  target.setFromHex(replacement);
}
