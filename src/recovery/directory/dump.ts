/** Writes a database from a data directory to a plain SQLite file, as of the last log entry. */

import { bytesToKey, NODE_IDENTITY } from '../../core/engine/index.ts';
import { silentLogger, type Host, type TemporaryFile } from '../../base/host/index.ts';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { addDamagedPage, ReadOnlyLog, isSnapshotReplaced } from '../../core/log/index.ts';
import type { DamagedPages, LogContent } from '../../core/log/index.ts';
import { checkOutput, writeOutput } from '../output-file.ts';
import { SingleDatabaseLog } from './one-database.ts';
import { replay } from './replay.ts';
import { SalvagedLog } from './salvage.ts';
import { surveyDirectory } from './survey.ts';

export interface DirectoryDumpOptions {
  readonly host: Host;
  readonly directory: string;
  readonly database: string;
  readonly path: string;
  /** Whether to replace an existing file. */
  readonly force: boolean;
  /** Whether to dump a damaged directory anyway, using the log up to the damage and zeros for damaged pages. */
  readonly salvage: boolean;
  readonly onProgress: (work: 'replaying' | 'writing', done: number, total: number) => void;
}

export interface DumpedDatabase {
  readonly pages: number;
  /** The last entry that was applied. */
  readonly index: number;
  /** The damaged pages that were written as zeros. */
  readonly zeroed: readonly DamagedPages[];
}

/** The dump is attempted this many times, because a running node may replace its snapshot during an attempt. */
const MAX_ATTEMPTS = 3;

/** Rejects with DqliteError DAMAGED, LOCKED or CONFIGURATION, or with `FileError`, and creates no file in that case. */
export async function dumpDatabase(options: DirectoryDumpOptions): Promise<DumpedDatabase> {
  const { host, directory, path, force, salvage } = options;
  await checkOutput({ files: host.files, path, force });
  for (let attempt = 1; ; attempt++) {
    const log = await openLog(host, directory, salvage);
    let scratch: TemporaryFile | undefined;
    try {
      scratch = host.temporaryFile?.(host.files.join(path, '..'));
      return await replayAndDump(options, log, scratch);
    } catch (error) {
      if (!isSnapshotReplaced(error) || attempt === MAX_ATTEMPTS) throw error;
    } finally {
      scratch?.close();
      await log.close();
    }
  }
}

async function replayAndDump(
  { host, directory, database, path, force, onProgress }: DirectoryDumpOptions,
  log: LogContent,
  scratch: TemporaryFile | undefined,
): Promise<DumpedDatabase> {
  const one = await SingleDatabaseLog.of(log, database);
  const engine = await replay(host, one, (done, total) => onProgress('replaying', done, total), scratch);
  try {
    const image = engine.pinImage(bytesToKey(encodeUtf8(database)), NODE_IDENTITY);
    if (image === undefined) {
      const names = [...one.otherDatabases].map(name => `"${name}"`);
      throw new DqliteError('CONFIGURATION', `${directory} has no database "${database}"`, {
        hint: names.length === 0 ? 'it has no databases' : `available databases: ${names.join(', ')}`,
      });
    }
    const output = { files: host.files, random: host.random, path, force };
    await writeOutput(output, image.plainPages(), written => onProgress('writing', written, image.size));
    const zeroed: DamagedPages[] = [];
    for (const range of log instanceof SalvagedLog ? log.damagedPages : []) {
      const last = range.database === database ? Math.min(range.last, image.pageCount) : 0;
      for (let page = range.first; page <= last; page++) {
        // Report the page only if it is still all zeros, because the log may have supplied a newer version.
        if (image.page(page).every(byte => byte === 0)) addDamagedPage(zeroed, database, page);
      }
    }
    image.release();
    return { pages: image.pageCount, index: log.lastIndex, zeroed };
  } finally {
    engine.close();
  }
}

async function openLog(
  host: Host,
  directory: string,
  salvage: boolean,
): Promise<LogContent & { close(): Promise<void> }> {
  const options = { ...host, directory, logger: silentLogger };
  if (!salvage) return ReadOnlyLog.open(options);
  const log = await SalvagedLog.open(options, await surveyDirectory(options));
  if (log.lastIndex > 0) return log;
  await log.close();
  throw new DqliteError(
    'DAMAGED',
    `${directory}: no data can be recovered: there is no readable snapshot, and the start of the log is unreadable`,
    {
      hint: 'restore the directory from a backup',
    },
  );
}
