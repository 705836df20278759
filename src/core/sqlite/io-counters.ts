/** Counts what the VFS reads and writes, so that another thread can report the progress of a statement. */

/** The slots of a counter array. All values are in KiB. */
export const IO_COUNTER_SLOT = {
  /** KiB read from the database. */
  read: 0,
  /** KiB written to the database. */
  written: 1,
  /** Written to temporary files: sort runs, journals and the copy that VACUUM makes. */
  temporary: 2,
  size: 3,
} as const;

/** Only the statement's thread writes the counters, so the addition does not have to be atomic. */
export function countIo(counters: Uint32Array | undefined, slot: number, bytes: number): void {
  if (counters !== undefined) counters[slot]! += bytes >>> 10;
}
