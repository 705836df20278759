/** `dqlite-node import`: loads an SQLite file into a database of a running server. */

import path from 'node:path';
import type { Host } from '../host/index.ts';
import {
  connectServer,
  fileSender,
  importDatabase,
  ONE_TRANSACTION_BYTES,
  SourceDatabase,
  type Imported,
  type ImportOptions,
} from '../admin/index.ts';
import { bytesText } from '../lib/bytes-text.ts';
import { ProgressLine } from './progress.ts';
import {
  addressOption,
  CONNECTION_USAGE,
  connectionOf,
  CONNECTION_OPTIONS,
  protectionOf,
} from './connection-options.ts';
import { startOwnNode } from './own-node.ts';
import { openSource, type SourceFiles } from './source-file.ts';
import { namedWords, readArguments, UsageError } from './usage.ts';

const USAGE = `dqlite-node import -s <host:port,...> <database> <file> [--replace | --add | --restart]

Loads an SQLite file into a database of a running server, of dqlite-node or of C dqlite. The database is made if it is
not there, and must be empty. The file is only read; with the file of the same name that ends in -wal, if there is one.

${CONNECTION_USAGE}
  --dir DIR --address HOST:PORT
                           the node of a program that does not run now: the command starts it with this data directory
                           and address, and stops it at the end
  --replace                the file takes the place of all that the database has, in one transaction. If that fails, the
                           database stays as it is
  --add                    the database may have tables already, but none of the same names; its user_version and
                           application_id stay
  --restart                if an earlier import was interrupted, remove everything in the database first

The leader gets the file as it is, checks it, and shows it when all of it is there. That needs the right "owner", and pages
of 4096 bytes, as SQLite makes them. With --replace the file can have up to 1 GiB.

Other files, those for C dqlite, and --add need SQL, which is many times slower. A file of up to ${ONE_TRANSACTION_BYTES / 1024 / 1024} MiB is then loaded in
one transaction: all of it or nothing. A larger one is loaded in transactions of about 4 MiB, so that other clients can
write in between; they see what is there so far. If it fails or is interrupted (Ctrl-C), what was loaded is removed; if
that cannot be done (kill -9), a table that tells so stays in the database until an import with --restart.

Carried over: tables (also WITHOUT ROWID, STRICT, with generated columns) with their rowids, indexes, views, triggers,
AUTOINCREMENT's counters, ANALYZE's statistics, FTS5 and R*Tree tables, user_version, application_id. Any page size and
journal mode. Not carried over, and told: auto_vacuum. Refused: other virtual tables, contentless FTS5 tables, UTF-16
encodings, files that are half-way through a transaction. Foreign keys are not checked, as in sqlite3's .dump.`;

const OPTIONS = {
  ...CONNECTION_OPTIONS,
  dir: { type: 'string' },
  address: { type: 'string' },
  add: { type: 'boolean' },
  replace: { type: 'boolean' },
  restart: { type: 'boolean' },
  help: { type: 'boolean', short: 'h' },
} as const;

export async function importCommand(args: string[]): Promise<number> {
  const { values, positionals } = readArguments(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  const { servers, host } = connectionOf(values, USAGE);
  const [database, file] = namedWords(positionals, ['database', 'file'], USAGE);
  const ways = { add: values.add === true, restart: values.restart === true, replace: values.replace === true };
  if (Object.values(ways).filter(Boolean).length > 1) {
    throw new UsageError('--replace, --add and --restart contradict each other', USAGE);
  }
  const { dir: directory, address } = values;
  if ((directory === undefined) !== (address === undefined)) {
    throw new UsageError('--dir and --address belong together', USAGE);
  }
  const files = openSource(file!);
  let stopNode: (() => Promise<void>) | undefined;
  try {
    if (directory !== undefined) {
      const own = { directory, address: addressOption(address!, USAGE, '--address') };
      stopNode = await startOwnNode({ ...protectionOf(values, USAGE), ...own, servers });
    }
    const { tables, rows, notes } = await load(files, { host, servers, database: database!, file: file! }, ways);
    console.log(`${database}: ${tables} ${tables === 1 ? 'table' : 'tables'} with ${rows} rows imported from ${file}`);
    for (const note of notes) console.log(`note: ${note}`);
    return 0;
  } finally {
    await stopNode?.();
    files.close();
  }
}

interface Target {
  readonly host: Host;
  readonly servers: readonly string[];
  readonly database: string;
  readonly file: string;
}

/** Imports a file, and shows the progress. Can be interrupted. */
async function load(
  files: SourceFiles,
  { host, servers, database, file }: Target,
  ways: Pick<ImportOptions, 'add' | 'restart' | 'replace'>,
): Promise<Imported> {
  const progress = new ProgressLine('importing');
  let isStopped = false;
  const stop = (): void => {
    isStopped = true;
  };
  try {
    let read = 0;
    const source = await SourceDatabase.open({ ...files, onRead: size => (read += size) });
    process.once('SIGINT', stop);
    process.once('SIGTERM', stop);
    const imported = await importDatabase({
      ...ways,
      clock: host.clock,
      source,
      connect: () => connectServer(host, servers, database),
      sourceName: path.basename(file),
      sendFile: fileSender(host, servers, database),
      isStopped: () => isStopped,
      checkSource: () => files.check(),
      onProgress: ({ bytes, table, rows }) => {
        if (table === undefined) progress.update(bytes, source.size, bytesText(bytes));
        else progress.update(read, source.size, `${bytesText(read)}, ${rows} rows, ${table}`);
      },
    });
    source.close();
    return imported;
  } finally {
    progress.end();
    process.removeListener('SIGINT', stop);
    process.removeListener('SIGTERM', stop);
  }
}
