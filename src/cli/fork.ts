/** `dqlite-node fork`: copies the current or an earlier state of a database to a new name in a running cluster. */

import { checkForkTarget, forkInstantly } from '../recovery/index.ts';
import {
  openRestorePoint,
  restorePointOptionsOf,
  ARCHIVE_READER_OPTIONS,
  withRestoreProgress,
} from './archive-reader.ts';
import { CONNECTION_OPTIONS, clusterTargetOf } from './connection-options.ts';
import { printLine, printNotice } from './print.ts';
import { atOption } from './restore-point.ts';
import { text, optionsHelp, parseArguments } from './options.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  as: text('NAME')`name of the copy; that database must be new or empty`,
  at: text('TIME')`the restore point: "10 minutes ago", 2026-12-24T09:30, or a log entry number (default: the current
    state; from the archive, that of about a second ago)`,
  ...CONNECTION_OPTIONS,
  ...ARCHIVE_READER_OPTIONS,
};

export const USAGE: string = `dqlite-node fork -s <host:port,...> <database> --as <name> [--at <time>]

Copies a database to a new name in the same cluster, for experiments or to examine an earlier state. A copy of the
current state is instant. With --at, --from or --cluster, or while a member runs C dqlite, the
copy is made from the archive (serve --archive).

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [database] = positionalArguments(positionals, ['database']);
  const { as } = values;
  if (as === undefined || as === '') throw new UsageError('--as is required: the name of the copy');
  const at = atOption(values.at);
  const target = { ...clusterTargetOf(values), database: as };
  await checkForkTarget(target);
  const isCurrent = (values.at ?? values.from ?? values.cluster) === undefined;
  const entry = isCurrent ? await forkInstantly(database, target) : undefined;
  if (entry !== undefined) {
    printLine(`copied ${database} to ${as} as of entry ${entry}`);
    return 0;
  }
  await using past = await openRestorePoint(restorePointOptionsOf(values, at));
  const notes = await past.checkNotes(database);
  await withRestoreProgress(past, () => past.fork(database, as));
  printLine(`copied ${database} to ${as} as of entry ${past.entry}`);
  for (const note of notes) printNotice(`note: ${note}`);
  return 0;
}
