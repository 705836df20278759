/** Removes deleted rows from the copies that a driver makes. A damaged copy is rejected, as SQLite's VACUUM INTO rejects it. */

import { closeSync, fstatSync, fsyncSync, openSync, readSync, writeSync } from 'node:fs';
import { SQLITE_CORRUPT } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import { MalformedPageError } from '../../core/row-diff/index.ts';
import { scrubPages, type WritablePages } from '../../recovery/transfer/scrub.ts';
import { sqliteFailure } from './connection.ts';

/** Changes `content` in place, and returns it. Throws SqlFailure. */
export function scrubContent(content: Uint8Array): Uint8Array {
  scrub({
    size: content.length / PAGE_SIZE,
    page: page => content.subarray((page - 1) * PAGE_SIZE, page * PAGE_SIZE),
    write: (page, bytes) => content.set(bytes, (page - 1) * PAGE_SIZE),
  });
  return content;
}

/** Needs almost no memory, whatever the size of the file. Throws SqlFailure. */
export function scrubFile(file: string): void {
  const descriptor = openSync(file, 'r+');
  try {
    scrub({
      size: fstatSync(descriptor).size / PAGE_SIZE,
      page(page) {
        const bytes = new Uint8Array(PAGE_SIZE);
        readSync(descriptor, bytes, 0, PAGE_SIZE, (page - 1) * PAGE_SIZE);
        return bytes;
      },
      write: (page, bytes) => writeSync(descriptor, bytes, 0, PAGE_SIZE, (page - 1) * PAGE_SIZE),
    });
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

function scrub(pages: WritablePages): void {
  try {
    scrubPages(pages);
  } catch (error) {
    if (!(error instanceof MalformedPageError)) throw error;
    throw sqliteFailure(SQLITE_CORRUPT, `${error.message}. "npx dqlite-node export" copies a damaged database`);
  }
}
