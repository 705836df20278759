/** Reads the pages of a database from the two files that DUMP sends: the main file and its write-ahead log. */

import type { DumpReader } from '../../client/internal.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import { WRITE_BATCH_BYTES } from '../output-file.ts';
import { inMemoryFile, readWal } from './wal-overlay.ts';

/** Receives consecutive pages. `mainSize` is the size of the main file, or undefined if the page comes from the WAL. */
type PageConsumer = (first: number, bytes: Uint8Array, mainSize: number | undefined) => Promise<void>;

/** Passes pages to `use`. Returns the page count: 0 for a missing database (C dqlite 1.11). Rejects with DqliteError. */
export async function readDumpedPages(dump: DumpReader, use: PageConsumer): Promise<number> {
  const mainSize = (await dump.nextFile())?.size ?? 0;
  const invalid = (): DqliteError =>
    new DqliteError('PROTOCOL', `the server sent an invalid database file of ${mainSize} bytes`);
  if (mainSize % PAGE_SIZE !== 0) throw invalid();
  for (let offset = 0; offset < mainSize; offset += WRITE_BATCH_BYTES) {
    await use(
      offset / PAGE_SIZE + 1,
      await readDumpBytes(dump, Math.min(WRITE_BATCH_BYTES, mainSize - offset)),
      mainSize,
    );
  }
  // Only C dqlite 1.11 sends a non-empty WAL. It is small, because the server checkpoints regularly.
  const log = await readDumpBytes(dump, (await dump.nextFile())?.size ?? 0);
  const overlay = log.length === 0 ? undefined : readWal(inMemoryFile(log));
  if (overlay === undefined) return mainSize / PAGE_SIZE;
  if (overlay.pageSize !== PAGE_SIZE) throw invalid();
  for (let page = 1; page <= overlay.pageCount; page++) {
    const place = overlay.pages.get(page);
    if (place !== undefined) await use(page, log.subarray(place, place + PAGE_SIZE), undefined);
    else if (page * PAGE_SIZE > mainSize) {
      throw new DqliteError('PROTOCOL', `page ${page} is missing from the server's response`);
    }
  }
  return overlay.pageCount;
}

async function readDumpBytes(dump: DumpReader, size: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(size);
  for (let done = 0; done < size;) {
    const piece = await dump.read(size - done);
    bytes.set(piece, done);
    done += piece.length;
  }
  return bytes;
}
