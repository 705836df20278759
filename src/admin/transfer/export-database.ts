/** Streams a database from a running server to a plain SQLite file. */

import type { File, Timer } from '../../host/index.ts';
import { absentDatabase, Dump, LeaderAccess } from '../../client/internal.ts';
import { DqliteError } from '../../lib/errors.ts';
import { DQLITE_NOTFOUND } from '../../lib/sqlite-codes.ts';
import { PAGE_SIZE, plainFirstPage } from '../../pages/index.ts';
import { checkOutput, createOutput } from '../output-file.ts';
import { dumpedPages } from './dumped-pages.ts';
import type { DatabaseAddress } from './server.ts';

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
  let first: Uint8Array | undefined;
  const pageCount = await dumpedPages(dump, async (page, bytes, mainSize) => {
    if (page === 1) first = bytes.slice(0, PAGE_SIZE);
    await file.write([bytes], (page - 1) * PAGE_SIZE);
    if (mainSize !== undefined) onProgress((page - 1) * PAGE_SIZE + bytes.length, mainSize);
  });
  if (pageCount === 0) return 0;
  await file.write([plainFirstPage(first!, pageCount)], 0);
  await file.truncate(pageCount * PAGE_SIZE);
  return pageCount;
}
