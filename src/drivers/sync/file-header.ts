/** Reads the header of an SQLite file without opening it as a database. */

import { closeSync, openSync, readSync, statSync } from 'node:fs';

/** The position of the library version, which the supervisor replaces with a mark in its copies (`supervisor/copies/copy-mark.ts`). */
export const MARK_OFFSET = 96;

export const hasContent = (file: string): boolean => (statSync(file, { throwIfNoEntry: false })?.size ?? 0) > 0;

export function headerOf(file: string): Buffer {
  const header = Buffer.alloc(100);
  const descriptor = openSync(file, 'r');
  try {
    readSync(descriptor, header);
    return header;
  } finally {
    closeSync(descriptor);
  }
}

/** Whether the file is a published copy or a duplicate of one, such as a restored backup: its header has no library version. */
export function hasAnyMark(file: string): boolean {
  if (!hasContent(file)) return false;
  const version = headerOf(file).readUInt32BE(MARK_OFFSET);
  return version !== 0 && Math.floor(version / 1_000_000) !== 3;
}
