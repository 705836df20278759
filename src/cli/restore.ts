/** `dqlite-node restore`: restores a cluster's databases from its archive to a point in time. */

import { statSync } from 'node:fs';
import { isLoopback, isWildcard, nodejsHost, type Protection } from '../base/host/index.ts';
import { commandText } from '../base/lib/command-text.ts';
import { countWithNoun } from '../base/lib/counted.ts';
import { DqliteError } from '../base/lib/errors.ts';
import {
  checkDirectoryIsFree,
  checkOutput,
  restoreCheckNotes,
  clusterListText,
  shortId,
  SourceDatabase,
} from '../recovery/index.ts';
import { listClusters, listMoments } from '../recovery/point-in-time/index.ts';
import type { PastOptions, PlaceOptions, Span } from '../recovery/point-in-time/index.ts';
import { openSource } from '../recovery/source/index.ts';
import { archiveLocationOf, S3_OPTIONS } from './archive-options.ts';
import { openRestorePoint, withRestoreProgress } from './archive-reader.ts';
import { showChanges, isoTime } from './changes.ts';
import { addressOption, clientProtectionOf } from './connection-options.ts';
import { nonEmptyVariable } from './environment.ts';
import { printLine, printNotice, printText } from './print.ts';
import { warnOfErasureBefore, warnOfErasures } from './restore-erasures.ts';
import { atOption } from './restore-point.ts';
import { flag, text, optionsHelp, parseArguments } from './options.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  from: text('LOCATION')`the archive: a directory or s3://bucket/path (or DQLITE_ARCHIVE)`,
  list: flag`list the available restore points, or the clusters if the location has several. With --database, list the
    most recent changes to that database`,
  at: text('TIME')`the restore point: "10 minutes ago", 2026-12-24T09:30 (local time; add Z for UTC), or a log entry
    number (default: the latest entry)`,
  database: text('NAME')`restore this database to an SQLite file (default: restore all databases into <directory>)`,
  force: flag`overwrite existing files`,
  dir: text('PATH')`restore into a data directory, from which a node can start a new cluster`,
  address: text('HOST:PORT')`with --dir, the address of that node`,
  cluster: text('ID')`the cluster's ID or a prefix of it, if the location has archives of several clusters`,
  'secret-file': text('FILE')`the secret of the archived cluster (or DQLITE_SECRET_FILE, or the contents in
    DQLITE_SECRET)`,
  ...S3_OPTIONS,
};

export const USAGE: string = `dqlite-node restore --from <location> --list [--database <name> [--at <time>]]
dqlite-node restore --from <location> [--at <time>] --database <name> <file>
dqlite-node restore --from <location> [--at <time>] <directory>
dqlite-node restore --from <location> [--at <time>] --dir <path> --address <host:port>

Restores databases from an archive (serve --archive) to any point in time. No node needs to be running.

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const { from = nonEmptyVariable('DQLITE_ARCHIVE'), dir, address, database, force = false } = values;
  if (from === undefined || from === '') throw new UsageError('no archive location: use --from, or set DQLITE_ARCHIVE');
  const options = { ...clientProtectionOf(values), archive: archiveLocationOf(from, values), cluster: values.cluster };
  const at = atOption(values.at);
  if (values.list === true) {
    return database === undefined ? listArchive(options) : listDatabase({ ...options, at }, database);
  }
  const target = outputPath(dir, address, positionals);
  if (dir !== undefined) await checkDirectoryIsFree(nodejsHost(), dir);
  else if (database !== undefined) await checkOutput({ files: nodejsHost().files, path: target, force });
  else checkOutputDirectory(target);
  await using past = await openRestorePoint({ ...options, at });
  const { databases, entry } = past;
  if (dir !== undefined) {
    await warnOfErasures(options, past);
    await withRestoreProgress(past, () => past.saveDirectory(dir, address!));
    printLine(`entry ${entry}: ${databasesText(databases)} written to ${dir}`);
    printText(startInstructions(dir, address!, options));
    return 0;
  }
  if (database !== undefined) await withRestoreProgress(past, () => past.save(database, target, { force }));
  const saved =
    database === undefined
      ? await withRestoreProgress(past, () => past.saveAll(target, { force }))
      : [{ database, file: target }];
  for (const one of saved) printLine(`${one.database} as of entry ${entry}: written to ${one.file}`);
  // The files are restored even if they cannot be checked.
  for (const { file } of saved) await warnOfIndexProblems(file).catch(() => {});
  return 0;
}

async function warnOfIndexProblems(file: string): Promise<void> {
  const files = openSource(file);
  let source: SourceDatabase | undefined;
  try {
    source = await SourceDatabase.open(files);
    for (const note of restoreCheckNotes(source)) printNotice(`note: ${file}: ${note}`);
    for (const problem of source.indexProblems()) printNotice(`warning: ${file}: ${problem}`);
  } finally {
    source?.close();
    files.close();
  }
}

/** The databases that dqlite-node creates for itself. */
const INTERNAL_DATABASE = /^dqlite-node-(files|register|rights|run|sync)$/;

function databasesText(names: readonly string[]): string {
  const internal = names.filter(name => INTERNAL_DATABASE.test(name)).length;
  const others = countWithNoun(names.length - internal, 'database');
  return internal === 0 ? others : `${others} and ${countWithNoun(internal, 'internal database')}`;
}

/** Returns instructions for starting the restored node. Their --join prevents a second bootstrap after a disk loss. */
function startInstructions(dir: string, address: string, { secret, secretFile }: Protection): string {
  const flags = secretFile === undefined ? [] : ['--secret-file', secretFile];
  const isExposed = (secret ?? secretFile) === undefined && !isLoopback(address);
  const choice = isExposed
    ? '\nOther machines can reach that address, so add --secret-file or your certificates, or accept the risk with --insecure.'
    : '';
  return `Start the node: ${commandText(['serve', ...flags, '--join', address, '--dir', dir, '--address', address, '--no-archive'])}${choice}
To replace a lost cluster, use the options that its nodes had instead of --no-archive, and list all nodes in --join.
Then start the other nodes with the same options and empty directories. Never start a node of the lost cluster again.
If a release with another SQLite wrote this restore point, finish with "dqlite-node check --match '*'".`;
}

/** Returns the path to write to. Throws UsageError. */
function outputPath(dir: string | undefined, address: string | undefined, positionals: readonly string[]): string {
  if (dir === undefined) {
    if (address !== undefined) throw new UsageError('--address requires --dir');
    return positionalArguments(positionals, ['file'])[0];
  }
  if (positionals.length > 0) throw new UsageError('--dir cannot be combined with an output file');
  if (address === undefined) throw new UsageError('--dir requires --address, the address of the restored node');
  if (isWildcard(addressOption(address, '--address')))
    throw new UsageError(`--address must be one that others can connect to, not ${address}`);
  return dir;
}

function checkOutputDirectory(directory: string): void {
  if (statSync(directory, { throwIfNoEntry: false })?.isDirectory() === false) {
    throw new DqliteError('CONFIGURATION', `${directory} is a file, but restoring all databases requires a directory`, {
      hint: 'specify a directory, or restore one database with --database NAME FILE',
    });
  }
}

async function listDatabase(options: PastOptions, database: string): Promise<number> {
  const newest = await showChanges(options, database, '--at');
  if (newest === undefined) return 1;
  await warnOfErasureBefore(options, newest, database);
  return 0;
}

async function listArchive(options: PastOptions & { readonly archive: PlaceOptions }): Promise<number> {
  const clusters = options.cluster === undefined ? await listClusters(options.archive) : [];
  if (clusters.length > 1) {
    printText(clusterListText(clusters));
    printText(`To list the restore points of a cluster, add its ID: --cluster ${shortId(clusters[0]!.cluster)}`);
    return 0;
  }
  const { cluster, spans, abandoned = [] } = await listMoments(options);
  printText(`cluster ${cluster}`);
  if (spans.length === 0) printText('nothing can be restored yet: a base snapshot is still being written');
  printRestorableRanges(spans, '');
  for (const { untilMs, spans: earlier } of abandoned.toReversed()) {
    printText(
      `At ${timeText(untilMs)} the cluster was reverted to older data. To restore an abandoned state, specify a time:`,
    );
    printRestorableRanges(earlier, '  ');
  }
  return spans.length === 0 ? 1 : 0;
}

function printRestorableRanges(spans: readonly Span[], indent: string): void {
  for (const [position, { first, last, fromMs, toMs, isLate }] of spans.entries()) {
    if (position > 0) printText(`${indent}entries ${spans[position - 1]!.last + 1} to ${first - 1} are missing`);
    const note = isLate ? ' (some times are estimates, because the entries were archived late)' : '';
    printText(`${indent}entries ${first} to ${last}, from ${timeText(fromMs)} to ${timeText(toMs)}${note}`);
  }
}

function timeText(ms: number | undefined): string {
  return ms === undefined ? 'the beginning' : isoTime(ms);
}
