/** `dqlite-node import`: loads an SQLite file into a database of a running server. */

import { tmpdir } from 'node:os';
import path from 'node:path';
import { formatBytes } from '../base/lib/bytes-text.ts';
import { countWithNoun } from '../base/lib/counted.ts';
import { archiveOf } from '../node/options.ts';
import { storesOf } from '../node/startup/environment.ts';
import { importDatabase, MAX_SINGLE_TRANSACTION_BYTES, SourceDatabase } from '../recovery/index.ts';
import type { ImportResult, DatabaseImportOptions } from '../recovery/index.ts';
import { openSource, type SourceFiles } from '../recovery/source/index.ts';
import { addressOption, clusterTargetOf, CONNECTION_OPTIONS, clientProtectionOf } from './connection-options.ts';
import { readVariables } from './environment.ts';
import { checkDependentOptions, flag, text, optionsHelp, parseArguments } from './options.ts';
import { printLine } from './print.ts';
import { startTemporaryNode } from './temporary-node.ts';
import { withProgress } from './progress.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  replace: flag`replace the contents of the database in one transaction. If that fails, nothing changes`,
  add: flag`add the file's tables to a database that has other tables, keeping the database's user_version and
    application_id`,
  restart: flag`after an interrupted import, delete everything in the database and start again`,
  dir: text('DIR')`import into the embedded node of a stopped application. The command starts the node with this data
    directory, and stops it afterwards`,
  address: text('HOST:PORT')`with --dir, the address of that node`,
  insecure: flag`with --dir, start that node without a secret, even on a non-loopback address`,
  'no-archive': flag`with --dir, bootstrap a new cluster even if the archive in DQLITE_ARCHIVE has data or is unreadable`,
  ...CONNECTION_OPTIONS,
};

export const USAGE: string = `dqlite-node import -s <host:port,...> <database> <file> [--replace | --add | --restart]

Loads an SQLite file, including its -wal file if there is one, into a new or empty database. The file is not modified.
Works with dqlite-node and C dqlite servers.

${optionsHelp(OPTIONS)}

Normally the file is uploaded as is, and the database becomes visible once the leader has checked it. This requires the
"owner" permission and SQLite's default page size of 4096 bytes. While a member runs C dqlite, --replace is
limited to 64MiB.

Other page sizes, auto_vacuum, C dqlite servers and --add use SQL statements instead, which is much slower. A file of up
to ${MAX_SINGLE_TRANSACTION_BYTES / 1024 / 1024}MiB is then loaded in one transaction. A larger file is loaded in transactions of about 4MiB, so other clients can
write in between and can see partial data. After an error or Ctrl-C, the partial data is removed. After kill -9, the
partial data and a marker table remain until you import again with --restart.

If SQL cannot reproduce the file, or --replace would need more than one transaction, a converted copy is written to
TMPDIR and uploaded. With --add or a C dqlite server, such an import is rejected.

Imported: tables (including WITHOUT ROWID, STRICT and generated columns) with their rowids, indexes, views, triggers,
AUTOINCREMENT counters, ANALYZE statistics, FTS5, fts5vocab, R*Tree and dbstat tables, user_version and application_id.
Skipped with a note: auto_vacuum, unless the file replaces a database that has it.
Rejected: other virtual tables and tokenizers, UTF-16 databases, and files with an unfinished transaction.
Foreign keys and CHECK constraints are not checked.`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const { servers, host } = clusterTargetOf(values);
  const [database, file] = positionalArguments(positionals, ['database', 'file']);
  const modes = { add: values.add === true, restart: values.restart === true, replace: values.replace === true };
  if (Object.values(modes).filter(Boolean).length > 1) {
    throw new UsageError('use only one of --replace, --add and --restart');
  }
  const { dir: directory, address } = values;
  if ((directory === undefined) !== (address === undefined)) {
    throw new UsageError('--dir and --address must be used together');
  }
  checkDependentOptions(values, 'dir', ['insecure', 'no-archive']);
  const files = openSource(file);
  let stopNode: (() => Promise<void>) | undefined;
  try {
    if (directory !== undefined) {
      const nodeOptions = { directory, address: addressOption(address!, '--address'), insecure: values.insecure };
      const archive = values['no-archive'] ? undefined : archiveOf(readVariables(env => storesOf({}, env)));
      stopNode = await startTemporaryNode({ ...clientProtectionOf(values), ...nodeOptions, servers, archive });
    }
    const target = { host, servers, database };
    const { tables, rows, notes } = await importFile(files, { ...modes, target, sourceName: path.basename(file) });
    printLine(`${database}: ${countWithNoun(tables, 'table')} with ${rows} rows imported from ${file}`);
    for (const note of notes) printLine(`note: ${note}`);
    return 0;
  } finally {
    await stopNode?.();
    files.close();
  }
}

/** Imports a file with a progress bar. SIGINT and SIGTERM cancel the import. */
async function importFile(files: SourceFiles, options: Omit<DatabaseImportOptions, 'source'>): Promise<ImportResult> {
  let isStopped = false;
  const stop = (): void => {
    isStopped = true;
  };
  try {
    let read = 0;
    let isCopying = false;
    const source = await SourceDatabase.open({ ...files, onRead: size => (read += size) });
    process.once('SIGINT', stop);
    process.once('SIGTERM', stop);
    const imported = await withProgress('importing', update =>
      importDatabase({
        ...options,
        source,
        temporaryDirectory: tmpdir(),
        isStopped: () => isStopped,
        checkSource: () => files.checkUnchanged(),
        onProgress: ({ bytes, table, rows }) => {
          // The checks before the copy read the file too.
          if (!isCopying) read = 0;
          isCopying = true;
          if (table === undefined) update(bytes, source.size);
          else update(read, source.size, `${formatBytes(read)}, ${rows} rows, ${table}`);
        },
      }),
    );
    source.close();
    return imported;
  } finally {
    process.removeListener('SIGINT', stop);
    process.removeListener('SIGTERM', stop);
  }
}
