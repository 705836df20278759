/** Writes a database from a data directory to a plain SQLite file, as of the last log entry. */

import { bytesKey, keyBytes, NODE } from '../../engine/index.ts';
import { silentLogger, type Host } from '../../host/index.ts';
import { decodeUtf8, encodeUtf8 } from '../../lib/bytes.ts';
import { DqliteError } from '../../lib/errors.ts';
import { ReadOnlyLog, type LogContent } from '../../log/index.ts';
import { checkOutput, writeOutput } from '../output-file.ts';
import { replay } from './replay.ts';
import { SalvagedLog } from './salvage.ts';
import { survey } from './survey.ts';

export interface DumpOptions {
  readonly host: Host;
  readonly directory: string;
  readonly database: string;
  readonly path: string;
  /** Whether to replace an existing file. */
  readonly force: boolean;
  /** If the directory is damaged, whether to use the data that precedes the damage. */
  readonly salvage: boolean;
  readonly onProgress: (work: 'replaying' | 'writing', done: number, total: number) => void;
}

export interface Dumped {
  readonly pages: number;
  /** The last entry that was applied. */
  readonly index: number;
}

/** Rejects with DqliteError DAMAGED or CONFIGURATION, or with `FileError`, and creates no file in that case. */
export async function dumpDatabase({ host, directory, database, path, ...options }: DumpOptions): Promise<Dumped> {
  const output = { files: host.files, random: host.random, path, force: options.force };
  await checkOutput(output);
  const log = await openLog(host, directory, options.salvage);
  try {
    const engine = await replay(host, log, (done, total) => options.onProgress('replaying', done, total));
    try {
      const image = engine.image(bytesKey(encodeUtf8(database)), NODE);
      if (image === undefined) {
        const names = [...engine.databases.keys()].map(key => `"${decodeUtf8(keyBytes(key))}"`);
        throw new DqliteError('CONFIGURATION', `${directory} has no database "${database}"`, {
          hint: names.length === 0 ? 'it has no databases' : `available databases: ${names.join(', ')}`,
        });
      }
      await writeOutput(output, image.plainPages(), written => options.onProgress('writing', written, image.size));
      image.release();
      return { pages: image.pageCount, index: log.lastIndex };
    } finally {
      engine.close();
    }
  } finally {
    await log.close();
  }
}

async function openLog(
  host: Host,
  directory: string,
  salvage: boolean,
): Promise<LogContent & { close(): Promise<void> }> {
  const options = { ...host, directory, logger: silentLogger };
  if (!salvage) return ReadOnlyLog.open(options);
  const log = await SalvagedLog.open(options, await survey(options));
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
