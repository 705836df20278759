/**
 * Streams a database from a running server to a plain SQLite file. Merges the two files that DUMP sends: the main file
 * and its write-ahead log.
 */

import type { File, Timer } from '../../host/index.ts';
import { absentDatabase, Dump, LeaderAccess } from '../../client/internal.ts';
import { DqliteError } from '../../lib/errors.ts';
import { DQLITE_NOTFOUND } from '../../lib/sqlite-codes.ts';
import { PAGE_SIZE, plainFirstPage } from '../../pages/index.ts';
import { checkOutput, createOutput, WRITE_BYTES } from '../output-file.ts';
import type { DatabaseAddress } from './server.ts';
import { inMemory, readWal } from './wal-overlay.ts';

export interface ExportOptions extends DatabaseAddress {
  readonly path: string;
  /** Whether to replace an existing file. */
  readonly force: boolean;
  readonly onProgress: (written: number, total: number) => void;
  /** Fails the export if it makes no progress for this long. By default, it waits for a frozen server forever. */
  readonly stallMs?: number;
}

/** Returns the number of pages. Rejects with DqliteError or `FileError`, and creates no file in that case. */
export async function exportDatabase({ host, servers, database, path, ...options }: ExportOptions): Promise<number> {
  const output = { files: host.files, random: host.random, path, force: options.force };
  await checkOutput(output);
  const access = new LeaderAccess(host, servers);
  const connection = await access.connect();
  const noDatabase = async (): Promise<DqliteError> =>
    (await absentDatabase(access.cluster, database)) ??
    new DqliteError('CONFIGURATION', `the cluster has no database "${database}"`, {
      hint: 'database names are case-sensitive',
    });
  const stalled = (): void =>
    connection.close(new DqliteError('TIMEOUT', `${connection.address} stopped sending the database "${database}"`));
  let timer: Timer | undefined;
  const progressed = (): void => {
    timer?.cancel();
    if (options.stallMs !== undefined) timer = host.clock.setTimer(options.stallMs, stalled);
  };
  try {
    progressed();
    const dump = await Dump.begin(connection, database).catch(async (error: unknown) => {
      throw error instanceof DqliteError && error.sqliteCode === DQLITE_NOTFOUND ? await noDatabase() : error;
    });
    let pageCount = 0;
    await createOutput(output, async file => {
      pageCount = await write(dump, file, (written, total) => {
        progressed();
        options.onProgress(written, total);
      });
      if (pageCount === 0) throw await noDatabase();
    });
    return pageCount;
  } finally {
    timer?.cancel();
    connection.close();
  }
}

/** Writes a database as it arrives. Returns its page count, or 0 if it does not exist (C dqlite 1.11). */
async function write(dump: Dump, file: File, onProgress: ExportOptions['onProgress']): Promise<number> {
  const mainSize = (await dump.nextFile())?.size ?? 0;
  let first: Uint8Array | undefined;
  for (let offset = 0; offset < mainSize;) {
    const pieces = await piecesOf(dump, Math.min(WRITE_BYTES, mainSize - offset));
    first ??= Buffer.concat(pieces).subarray(0, PAGE_SIZE);
    await file.write(pieces, offset);
    for (const piece of pieces) offset += piece.length;
    onProgress(offset, mainSize);
  }
  // Only C dqlite 1.11 sends a non-empty WAL. It is small, because the server checkpoints regularly.
  const log = Buffer.concat(await piecesOf(dump, (await dump.nextFile())?.size ?? 0));
  const overlay = log.length === 0 ? undefined : readWal(inMemory(log));
  const pageCount = overlay?.pageCount ?? mainSize / PAGE_SIZE;
  if (!Number.isInteger(mainSize / PAGE_SIZE) || (overlay !== undefined && overlay.pageSize !== PAGE_SIZE)) {
    throw new DqliteError('PROTOCOL', `the server sent an invalid database file of ${mainSize} bytes`);
  }
  if (pageCount === 0) return 0;
  for (let page = 1; page <= pageCount; page++) {
    const place = overlay?.pages.get(page);
    if (place === undefined) {
      if (page * PAGE_SIZE <= mainSize) continue;
      throw new DqliteError('PROTOCOL', `page ${page} is missing from the server's response`);
    }
    const content = log.subarray(place, place + PAGE_SIZE);
    if (page === 1) first = content;
    else await file.write([content], (page - 1) * PAGE_SIZE);
  }
  await file.write([plainFirstPage(first!, pageCount)], 0);
  await file.truncate(pageCount * PAGE_SIZE);
  return pageCount;
}

/** Returns the next `size` bytes, in the chunks in which they arrived. */
async function piecesOf(dump: Dump, size: number): Promise<Uint8Array[]> {
  const pieces: Uint8Array[] = [];
  for (let left = size; left > 0;) {
    const piece = await dump.read(left);
    pieces.push(piece);
    left -= piece.length;
  }
  return pieces;
}
