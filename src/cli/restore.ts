/** `dqlite-node restore`: brings back the databases of a cluster as they were at a moment, from its archive. */

import { statSync } from 'node:fs';
import { nodeHost } from '../host/index.ts';
import { DqliteError } from '../lib/errors.ts';
import { listClusters, listMoments, type PastOptions, type PlaceOptions, type Span } from '../point-in-time/index.ts';
import { checkDirectory, checkOutput, clusterListText, shortId } from '../admin/index.ts';
import { placeOf, S3_OPTIONS, S3_USAGE } from './archive-options.ts';
import { withProgress } from './archive-reader.ts';
import { showChanges } from './changes.ts';
import { commandText } from './command-text.ts';
import { addressOption, protectionOf } from './connection-options.ts';
import { atOption } from './moment.ts';
import { onOneLine } from './shell/width.ts';
import { namedWords, readArguments, UsageError } from './usage.ts';

const USAGE = `dqlite-node restore --from <place> --list [--database <name> [--at <moment>]]
dqlite-node restore --from <place> [--at <moment>] --database <name> <file>
dqlite-node restore --from <place> [--at <moment>] <folder>
dqlite-node restore --from <place> [--at <moment>] --dir <path> --address <host:port>

Reads the archive that nodes with --archive write, and brings back any moment of it. No node has to run.

  --from PLACE             the folder or s3://bucket/path of the archive
  --list                   show which entries and times can be restored, or the clusters if there are several; with
                           --database, which entries changed it last
  --at MOMENT              a time (2026-12-24T09:30, in the time zone of this machine, or with Z), "10 minutes ago", or the
                           number of an entry. Default: the newest entry
  --database NAME          write this database to FILE, which any SQLite opens. Without it, all go to FOLDER
  --force                  replace files that are there
  --dir PATH, --address HOST:PORT
                           write a data directory instead: its node founds a new cluster with all databases
  --cluster ID             the beginning of the cluster's identity, if the place has archives of several
  --secret-file FILE       the secret that the cluster had (or the text itself in DQLITE_SECRET)
${S3_USAGE}`;

const OPTIONS = {
  from: { type: 'string' },
  list: { type: 'boolean' },
  at: { type: 'string' },
  database: { type: 'string' },
  force: { type: 'boolean' },
  dir: { type: 'string' },
  address: { type: 'string' },
  cluster: { type: 'string' },
  'secret-file': { type: 'string' },
  ...S3_OPTIONS,
  help: { type: 'boolean', short: 'h' },
} as const;

export async function restoreCommand(args: string[]): Promise<number> {
  const { values, positionals } = readArguments(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  const { from, dir, address, database, force = false } = values;
  if (from === undefined || from === '') throw new UsageError('--from is needed: the place of the archive', USAGE);
  const options = { ...protectionOf(values, USAGE), archive: placeOf(from, values), cluster: values.cluster };
  const at = atOption(values.at, USAGE);
  if (values.list === true) {
    return database === undefined ? list(options) : showChanges({ ...options, at }, database, '--at');
  }
  const target = targetOf(dir, address, positionals);
  if (dir !== undefined) await checkDirectory(nodeHost(), dir);
  else if (database !== undefined) await checkOutput({ files: nodeHost().files, path: target, force });
  else checkFolder(target);
  const past = await withProgress({ ...options, at });
  try {
    const { databases, entry } = past;
    if (dir !== undefined) {
      await past.saveDirectory(dir, address!);
      console.log(`entry ${entry}: ${databases.length} databases written to ${dir}`);
      console.log(startText(dir, address!, values['secret-file']));
      return 0;
    }
    if (database !== undefined) await past.save(database, target, { force });
    const saved = database === undefined ? await past.saveAll(target, { force }) : [{ database, file: target }];
    for (const one of saved) console.log(onOneLine(`${one.database} as of entry ${entry}: written to ${one.file}`));
    return 0;
  } finally {
    await past.close();
  }
}

/** With --join, the node founds no second cluster if it loses its disk. */
function startText(dir: string, address: string, secretFile: string | undefined): string {
  const secret = secretFile === undefined ? [] : ['--secret-file', secretFile];
  return `Start its node: ${commandText(['serve', ...secret, '--join', address, '--dir', dir, '--address', address])}
If it takes the place of a lost cluster, give it the options that the nodes had, such as --archive, and the addresses of all
nodes with --join. Start the others with the same options, on empty directories.`;
}

/** Returns the path to write to. Throws UsageError. */
function targetOf(dir: string | undefined, address: string | undefined, positionals: readonly string[]): string {
  if (dir === undefined) {
    if (address !== undefined) throw new UsageError('--address needs --dir', USAGE);
    return namedWords(positionals, ['file'], USAGE)[0]!;
  }
  if (positionals.length > 0) throw new UsageError('--dir and a file exclude each other', USAGE);
  if (address === undefined) throw new UsageError('--dir needs the --address of the node that will run there', USAGE);
  addressOption(address, USAGE, '--address');
  return dir;
}

function checkFolder(folder: string): void {
  if (statSync(folder, { throwIfNoEntry: false })?.isDirectory() === false) {
    throw new DqliteError('CONFIGURATION', `${folder} is a file, and all databases go to a folder`, {
      hint: 'name a folder; or name one database: --database NAME FILE',
    });
  }
}

async function list(options: PastOptions & { readonly archive: PlaceOptions }): Promise<number> {
  const clusters = options.cluster === undefined ? await listClusters(options.archive) : [];
  if (clusters.length > 1) {
    console.log(clusterListText(clusters));
    console.log(
      `For the restore points of one of them, add --cluster ${shortId(clusters[0]!.cluster)} or another identity.`,
    );
    return 0;
  }
  const { cluster, spans, abandoned = [] } = await listMoments(options);
  console.log(`cluster ${cluster}`);
  if (spans.length === 0) console.log('nothing can be restored yet: a base snapshot is still being written');
  showSpans(spans, '');
  for (const { untilMs, spans: earlier } of abandoned.toReversed()) {
    console.log(`At ${timeText(untilMs)} the cluster went back to older data. Before that, restore by time:`);
    showSpans(earlier, '  ');
  }
  return spans.length === 0 ? 1 : 0;
}

function showSpans(spans: readonly Span[], indent: string): void {
  for (const [position, { first, last, fromMs, toMs, isLate }] of spans.entries()) {
    if (position > 0) console.log(`${indent}entries ${spans[position - 1]!.last + 1} to ${first - 1} are missing`);
    const note = isLate ? ' (some times are guesses: the entries were archived later)' : '';
    console.log(`${indent}entries ${first} to ${last}, from ${timeText(fromMs)} to ${timeText(toMs)}${note}`);
  }
}

function timeText(ms: number | undefined): string {
  return ms === undefined ? 'the beginning' : new Date(ms).toISOString();
}
