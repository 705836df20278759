/**
 * Marks a published copy, so that it is recognized after a restore has replaced the data directory. The mark replaces the
 * library version in the header, which SQLite never reads and every writer resets. A duplicate of the file does not match it.
 */

import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { hasContent, headerOf, MARK_OFFSET } from '../../drivers/sync/file-header.ts';
import type { ReplicatedFile } from '../patterns.ts';

const MARK_BYTES = 4;

function markOf({ database, file }: ReplicatedFile): Buffer {
  // The inode number alone is not enough, because a new file often reuses that of a deleted one.
  const { ino, birthtimeNs } = fs.statSync(file, { bigint: true });
  return createHash('sha256').update(`${ino} ${birthtimeNs} ${database}`).digest().subarray(0, MARK_BYTES);
}

export function markCopy(copy: ReplicatedFile): void {
  if (!hasContent(copy.file)) return;
  const descriptor = fs.openSync(copy.file, 'r+');
  try {
    fs.writeSync(descriptor, markOf(copy), 0, MARK_BYTES, MARK_OFFSET);
    fs.fsyncSync(descriptor);
  } finally {
    fs.closeSync(descriptor);
  }
}

export const isMarkedCopy = (copy: ReplicatedFile): boolean =>
  hasContent(copy.file) && headerOf(copy.file).subarray(MARK_OFFSET).equals(markOf(copy));
