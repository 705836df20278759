/** Streams databases from a running server to plain SQLite files. */

import type { File, Host, Timer } from '../../base/host/index.ts';
import type { EachOptions } from '../../client/index.ts';
import { checkDatabaseExists, DumpReader, eachDatabase, LeaderAccess, listMatching } from '../../client/internal.ts';
import type { WireConnection } from '../../client/internal.ts';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { abortError, DqliteError } from '../../base/lib/errors.ts';
import { DQLITE_NOTFOUND, SQLITE_CANTOPEN } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE, plainFirstPage } from '../../core/pages/index.ts';
import { FAILURES } from '../../protocol/wire/index.ts';
import { checkOutput, createOutput } from '../output-file.ts';
import { fileNamesFor, foldFileName } from '../restore/file-names.ts';
import { readDumpedPages } from './dumped-pages.ts';
import { scrubUnlessDamaged } from './scrub.ts';
import type { DatabaseAddress } from './server-connection.ts';

/** The stall timeout for each database, so that one hung server cannot hold up the export of all other databases. */
const STALL_TIMEOUT_MS = 60_000;

export interface ExportOptions extends DatabaseAddress {
  readonly path: string;
  /** Whether to replace an existing file. */
  readonly force: boolean;
  readonly onProgress: (written: number, total: number) => void;
  /** Fails the export if it makes no progress for this long. By default, the export waits forever for a hung server. */
  readonly stallMs?: number;
  /** Keeps the deleted rows in the file's unused bytes, for a caller that scrubs the file itself or compares it with another. */
  readonly isRaw?: boolean;
}

export interface ExportResult {
  readonly pages: number;
  /** Set if the database is damaged. The file is then an exact copy, which can contain deleted rows. */
  readonly warning: string | undefined;
}

/** Rejects with DqliteError or `FileError`, and creates no file in that case. */
export async function exportDatabase(options: ExportOptions): Promise<ExportResult> {
  const { host, servers, database, path, force } = options;
  await checkOutput({ files: host.files, path, force });
  const access = new LeaderAccess(host, servers);
  const noDatabase = async (): Promise<DqliteError> =>
    (await checkDatabaseExists(access.cluster, database)) ??
    new DqliteError('CONFIGURATION', `the cluster has no database "${database}"`, {
      hint: 'database names are case-sensitive',
    });
  return dumpToFile(await access.connect(), options, noDatabase);
}

export interface ExportedDatabase {
  readonly file: string;
  /** True if `resume` has kept an existing file. */
  readonly isKept: boolean;
  /** Set if the database is damaged. The file is then an exact copy, which can contain deleted rows. */
  readonly warning?: string | undefined;
}

export interface ExportManyOptions extends EachOptions<ExportedDatabase> {
  /** The servers to ask for the leader. */
  readonly servers: readonly string[];
  /** The output directory, created if necessary. Each file is named after its database, as far as the file system allows. */
  readonly directory: string;
  /** Whether to replace existing files. */
  readonly force?: boolean | undefined;
  /** Whether to keep existing files, in order to finish an interrupted export. */
  readonly resume?: boolean | undefined;
}

/** Rejects with DqliteError, DatabasesError or `FileError`. */
export async function exportMatching(host: Host, options: ExportManyOptions): Promise<Map<string, ExportedDatabase>> {
  const { servers, match, directory, force = false, resume = false, signal } = options;
  if (force && resume) throw new DqliteError('USAGE', '"force" cannot be combined with "resume"');
  if (typeof directory !== 'string' || directory === '') throw new DqliteError('USAGE', '"directory" must be a path');
  const { files } = host;
  const access = new LeaderAccess(host, servers);
  const names = (await listMatching(access.cluster, match, { signal })).map(({ name }) => name);
  if (names.length > 0) await files.makeDirectory(directory);
  const fileNames = await fileNamesFor(host, directory, names.map(encodeUtf8), true);
  // If the file system ignores case, an existing file may belong to a database whose name differs only in case.
  const spellings = new Map<string, number>();
  for (const name of names.map(foldFileName)) spellings.set(name, (spellings.get(name) ?? 0) + 1);
  const paths = new Map(names.map((name, i) => [name, files.join(directory, fileNames[i]!)]));
  if (!resume) for (const path of paths.values()) await checkOutput({ files, path, force });
  return eachDatabase(names, options, async (database, signal) => {
    const path = paths.get(database)!;
    const isAmbiguous = spellings.get(foldFileName(database))! > 1;
    if (resume && !isAmbiguous && (await files.kindOf?.(path)) === 'file') return { file: path, isKept: true };
    const missing = async (): Promise<DqliteError> =>
      new DqliteError('SQLITE', FAILURES.missingDatabase.text(database), { sqliteCode: SQLITE_CANTOPEN });
    const connection = await access.openChannel();
    const abort = (): void => connection.close(abortError(signal));
    signal.addEventListener('abort', abort);
    try {
      const { warning } = await dumpToFile(
        connection,
        { host, database, path, force: force || (resume && isAmbiguous), onProgress() {}, stallMs: STALL_TIMEOUT_MS },
        missing,
      );
      return { file: path, isKept: false, ...(warning && { warning }) };
    } finally {
      signal.removeEventListener('abort', abort);
    }
  });
}

/** Dumps a database to a file and closes the connection. */
async function dumpToFile(
  connection: WireConnection,
  { host, database, path, ...options }: Omit<ExportOptions, 'servers'>,
  noDatabase: () => Promise<DqliteError>,
): Promise<ExportResult> {
  const output = { files: host.files, random: host.random, path, force: options.force };
  const stalled = (): void =>
    connection.close(new DqliteError('TIMEOUT', `${connection.address} stopped sending the database "${database}"`));
  let timer: Timer | undefined;
  const progressed = (): void => {
    timer?.cancel();
    if (options.stallMs !== undefined) timer = host.clock.setTimer(options.stallMs, stalled);
  };
  try {
    progressed();
    const dump = await DumpReader.begin(connection, database).catch(async (error: unknown) => {
      throw error instanceof DqliteError && error.sqliteCode === DQLITE_NOTFOUND ? await noDatabase() : error;
    });
    let pageCount = 0;
    let damage: string | undefined;
    await createOutput(output, async file => {
      pageCount = await writeDump(dump, file, (written, total) => {
        progressed();
        options.onProgress(written, total);
      });
      if (pageCount === 0) throw await noDatabase();
      timer?.cancel();
      if (options.isRaw !== true) damage = await scrubUnlessDamaged(file, host.clock);
    });
    const warning = damage && `${database} is damaged (${damage}), so its copy is exact, and can contain deleted rows`;
    return { pages: pageCount, warning };
  } finally {
    timer?.cancel();
    connection.close();
  }
}

/** Writes a database as it arrives. Returns its page count, or 0 if it does not exist (C dqlite 1.11). */
async function writeDump(dump: DumpReader, file: File, onProgress: ExportOptions['onProgress']): Promise<number> {
  let first: Uint8Array | undefined;
  const pageCount = await readDumpedPages(dump, async (page, bytes, mainSize) => {
    if (page === 1) first = bytes.slice(0, PAGE_SIZE);
    await file.write([bytes], (page - 1) * PAGE_SIZE);
    if (mainSize !== undefined) onProgress((page - 1) * PAGE_SIZE + bytes.length, mainSize);
  });
  if (pageCount === 0) return 0;
  await file.write([plainFirstPage(first!, pageCount)], 0);
  await file.truncate(pageCount * PAGE_SIZE);
  return pageCount;
}
