/** `dqlite-node undo`: reverts one commit, or rolls back tables or a whole database in a running cluster. */

import { commandText } from '../base/lib/command-text.ts';
import { countWithNoun } from '../base/lib/counted.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { openEntry } from '../recovery/point-in-time/index.ts';
import type { Past, PastEntry, RevertOptions, TableDifference, UndoOptions } from '../recovery/point-in-time/index.ts';
import { restorePointText } from '../recovery/point-in-time/restore-point-tasks.ts';
import type { UndoWording } from '../recovery/undo/wording.ts';
import {
  openRestorePoint,
  restorePointOptionsOf,
  ARCHIVE_READER_OPTIONS,
  withRestoreProgress,
} from './archive-reader.ts';
import { showChanges } from './changes.ts';
import { askConfirmation } from './confirm.ts';
import { CONNECTION_OPTIONS } from './connection-options.ts';
import { printErrorText, printLine, printNotice } from './print.ts';
import { restorePointOption, parsedTargetText } from './restore-point.ts';
import { flag, integer, repeated, text, optionsHelp, parseArguments, checkDependentOptions } from './options.ts';
import type { OptionValues } from './options.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  entry: integer(1)`the log entry to revert`,
  merge: flag`with --entry: also revert rows in which later writes changed only other columns`,
  to: text('TIME')`the restore point: "10 minutes ago", 2026-12-24T09:30 (local time), "2026-12-24 09:30:00 UTC",
    @1798104600, or a log entry number`,
  table: repeated('NAME')`table, view, index or trigger to restore; can be repeated`,
  missing: flag`restore only missing rows, and leave existing rows unchanged`,
  'trust-keys': flag`assume that a row with the same key is the same row, even if its values have changed`,
  force: flag`commit even if this breaks foreign keys, views or triggers of other tables, or gives a deleted database
    to the next users of its name; with --entry: leave out the tables that cannot be reverted, and skip conflicts`,
  'skip-conflicts': flag`with --entry: leave conflicting rows as they are, and revert the others`,
  'all-or-nothing': flag`change nothing, and exit with 1, if any row would be skipped (the default with --entry)`,
  find: flag`list the most recent changes to the database, or to --table, and change nothing`,
  yes: flag`do not ask for confirmation; a restore then also discards the writes that follow its preview`,
  ...CONNECTION_OPTIONS,
  ...ARCHIVE_READER_OPTIONS,
};

export const USAGE: string = `dqlite-node undo -s <host:port,...> <database> --entry <n> [--table <name>] [--merge] [--skip-conflicts]
dqlite-node undo -s <host:port,...> <database> --to <time> [--table <name> [--missing [--all-or-nothing]]]
dqlite-node undo -s <host:port,...> <database> --find [--to <time>]

With --entry, reverts the rows of one commit and keeps all later writes. A row that was changed since is a conflict, and
makes the command change nothing and exit with 1. Use "dqlite-node history" to find the commit.

With --to, rolls back tables to a restore point, including their indexes, triggers and search indexes. Without --table, it
rolls back the whole database. Rows written after the restore point are deleted, unless you use --missing. With
--missing, the exit code is 1 if a deleted row cannot be restored, even though the others were.

The command shows a preview and asks for confirmation. It changes nothing if the affected rows have changed meanwhile. The
undo runs as one transaction and can itself be undone. It requires an archive (serve --archive). See
docs/operations/undo.md for runbooks.

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [database] = positionalArguments(positionals, ['database']);
  const to = restorePointOption(values.to, Date.now(), 'to');
  const { table: tables, missing, 'trust-keys': trustKeys, force, merge, entry } = values;
  const allOrNothing = values['skip-conflicts'] === true ? false : values['all-or-nothing'];
  if (entry !== undefined && (to ?? missing ?? values.find) !== undefined) {
    throw new UsageError('--entry cannot be combined with --to, --missing or --find');
  }
  if (values['all-or-nothing'] === true && (force ?? values['skip-conflicts']) === true)
    throw new UsageError('--all-or-nothing cannot be combined with --force or --skip-conflicts');
  checkDependentOptions(values, 'entry', ['merge', 'skip-conflicts']);
  if (values.find !== true) {
    if ((to ?? entry) === undefined)
      throw new UsageError('--to or --entry is required: "dqlite-node history" lists the commits');
    if (missing === true && tables === undefined) throw new UsageError('--missing requires --table');
    if (allOrNothing === true && (entry ?? missing) === undefined)
      throw new UsageError('--all-or-nothing requires --entry or --missing: an exact undo overwrites later writes');
    if (tables?.includes('') === true) throw new UsageError('--table requires a name');
  }
  const interpretation = parsedTargetText(to);
  if (interpretation !== undefined) printLine(interpretation);
  if (values.find === true) {
    const newest = await showChanges(restorePointOptionsOf(values, to), database, '--to', tables);
    return newest === undefined ? 1 : 0;
  }
  const asks = values.yes !== true;
  const shared = { tables, trustKeys, force, allOrNothing, omitsDigests: !asks };
  if (entry !== undefined) {
    const opened = await openEntry(restorePointOptionsOf(values, undefined), database, entry);
    const command = commandText(['undo', ...args, '--yes']);
    const options = { ...shared, merge, wording: commandWording(values, command) };
    return revert(opened, database, options, asks ? command : undefined).finally(() => opened.close());
  }
  const past = await openRestorePoint(restorePointOptionsOf(values, to));
  // Print an absolute restore point, because "10 minutes ago" would mean a different time when the command is rerun.
  const command = commandText(['undo', ...withOptionValue(args, '--to', String(restorePointText(past.at))), '--yes']);
  const options = { ...shared, missing, wording: commandWording(values, command) };
  return undo(past, database, options, asks ? command : undefined).finally(() => past.close());
}

/** `command` is the command line with `--yes`. */
function commandWording(values: OptionValues<typeof OPTIONS>, command: string): UndoWording {
  const argumentsIn = (table: object): string[] =>
    Object.entries(values)
      .filter(([name]) => Object.hasOwn(table, name))
      .flatMap(([name, value]) =>
        [value].flat().flatMap(one => (one === true ? `--${name}` : [`--${name}`, String(one)])),
      );
  return {
    missing: '--missing',
    merge: 'use --merge',
    trustKeys: 'use --trust-keys',
    skipConflicts: 'use --skip-conflicts',
    allowSkipping: 'omit --all-or-nothing',
    skipConfirmation: `run: ${command}`,
    force: '--force',
    connectionArguments: argumentsIn(CONNECTION_OPTIONS),
    archiveArguments: argumentsIn(ARCHIVE_READER_OPTIONS),
  };
}

/** Previews and runs an undo. If `command` (the command line with `--yes`) is set, asks for confirmation first. */
async function undo(past: Past, database: string, given: UndoOptions, command: string | undefined): Promise<number> {
  let stillMissing = 0;
  const options = { ...given, onStillMissing: (rows: number) => (stillMissing = rows) };
  const { tables, missing = false } = options;
  const preview = await past.preview(database, options);
  const { differences, notes } = preview;
  const shown = new Set<string>();
  printLine(`Undo ${database} to entry ${past.entry}:`);
  showPreviewOrThrow(preview, missing);
  const name = tables?.join(', ') ?? database;
  if (differences.length === 0) {
    const verdict = missing ? 'is missing' : notes.length > 0 ? 'can be restored' : 'has changed';
    printLine(`  nothing ${verdict} in ${name}`);
    showNotes(notes, shown);
    return 0;
  }
  showNotes(notes, shown);
  if (missing && differences.every(({ state, removed }) => state === 'same' && removed === 0)) {
    printLine(`${name}: no rows can be restored; nothing was changed.`);
    return reportStillMissing(stillMissing, 'Nothing was committed');
  }
  if (tables === undefined) {
    const changes = countWithNoun(await past.changesSince(database), 'later change');
    printLine(`${changes} to ${database} will be reverted.`);
  } else if (!missing && differences.some(({ added, changed }) => added + changed > 0)) {
    const hasDeleted = differences.some(({ removed }) => removed > 0);
    if (hasDeleted) printLine('To keep existing rows and restore only the deleted ones, add --missing.');
    else if (differences.some(({ added }) => added > 0))
      printLine('To revert one commit and keep later writes, use --entry.');
  }
  const checkNotes = await past.checkNotes(database);
  if (!(await confirmUndo(command))) return 1;
  const confirmed = command === undefined ? undefined : differences;
  showNotes(await withRestoreProgress(past, () => past.undo(database, { ...options, confirmed })), shown);
  const except = shown.size > 0 ? ', except as noted' : '';
  if (missing) printLine(`Restored missing data in ${name} from entry ${past.entry}${except}.`);
  else printLine(`Restored ${name} to entry ${past.entry}${except}.`);
  for (const note of checkNotes) printNotice(`note: ${note}`);
  return reportStillMissing(stillMissing, 'The other changes were committed');
}

/** Returns the exit code. */
function reportStillMissing(rows: number, outcome: string): number {
  if (rows === 0) return 0;
  printErrorText(
    `${countWithNoun(rows, 'deleted row is', 'deleted rows are')} still missing: see the notes. ${outcome}.`,
  );
  return 1;
}

/** Previews and reverts one commit. If `command` (the command line with `--yes`) is set, asks for confirmation first. */
async function revert(
  commit: PastEntry,
  database: string,
  options: RevertOptions,
  command: string | undefined,
): Promise<number> {
  const preview = await commit.preview(options);
  const { differences, notes } = preview;
  const shown = new Set<string>();
  printLine(`Revert entry ${commit.entry} of ${database}:`);
  showPreviewOrThrow(preview, false);
  if (differences.length === 0) printLine('  no rows are left to revert');
  showNotes(notes, shown);
  if (differences.every(({ added, removed, changed }) => added + removed + changed === 0)) {
    if (differences.length > 0) printLine('No rows can be reverted; nothing was changed.');
    return 0;
  }
  for (const warning of preview.warnings) printLine(`warning: ${warning}`);
  if (!(await confirmUndo(command))) return 1;
  showNotes(await commit.revert({ ...options, confirmed: command === undefined ? undefined : differences }), shown);
  printLine(`Reverted entry ${commit.entry}${shown.size > 0 ? ', except as noted' : ''}.`);
  return 0;
}

/** Prints what would change. Throws DqliteError CONFIGURATION if the change is not allowed. */
function showPreviewOrThrow({ differences, refusal }: Awaited<ReturnType<Past['preview']>>, missing: boolean): void {
  const will = refusal === undefined ? 'will' : 'would';
  for (const difference of differences) printLine(`  ${differenceText(difference, missing, will)}`);
  if (refusal === undefined) return;
  throw new DqliteError('CONFIGURATION', `${refusal.message}; nothing was changed`, { hint: refusal.hint });
}

function showNotes(notes: readonly string[], shown: Set<string>): void {
  for (const note of notes) {
    // Compare reused-key warnings without their row lists, which can change between the preview and the undo.
    const identity = / would refer to (.*? may have been reused)/.exec(note)?.[1] ?? note;
    if (!shown.has(identity)) printLine(`note: ${note}`);
    shown.add(identity);
  }
}

async function confirmUndo(command: string | undefined): Promise<boolean> {
  if (command === undefined || (await askConfirmation(`to confirm, run: ${command}`))) return true;
  printLine(`Nothing was changed. To run this undo later: ${command}`);
  return false;
}

function differenceText(difference: TableDifference, missing: boolean, will: 'will' | 'would'): string {
  const { table, type, state, added, removed, changed, conflicts } = difference;
  if (type === 'pragma') return `${table} ${will} be reset to its earlier value`;
  if (type === 'sequence') return `the AUTOINCREMENT counter of ${table} ${will} be reset to its earlier value`;
  if (type !== undefined) {
    const what = `the ${type === 'fts5' ? 'search index' : type} ${table}`;
    if (state === 'new') return `${what} is newer and ${will} be dropped`;
    if (state === 'gone') return `${what} ${will} be recreated`;
    return type === 'fts5' ? `${what} ${will} be rebuilt` : `${what} ${will} be reset to its earlier definition`;
  }
  const leftOut = missing && changed > 0 ? [`${countWithNoun(changed, 'row')} ${will} be skipped`] : [];
  if (state === 'new') return `${table} is newer and ${will} be dropped with its ${countWithNoun(added, 'row')}`;
  if (state === 'gone')
    return [`${table} ${will} be recreated with ${countWithNoun(removed, 'row')}`, ...leftOut].join(', ');
  if (state === 'other') {
    return `${table} was altered and ${will} be recreated with ${countWithNoun(removed, 'row')}, replacing its current ${countWithNoun(added, 'row')}`;
  }
  const parts = [
    ...(removed > 0 ? [`${countWithNoun(removed, 'deleted row')} ${will} be restored`] : []),
    ...leftOut,
    ...(!missing && changed > 0 ? [`${countWithNoun(changed, 'changed row')} ${will} be reverted`] : []),
    ...(added > 0
      ? [`${countWithNoun(added, conflicts === undefined ? 'newer row' : 'inserted row')} ${will} be deleted`]
      : []),
    ...(conflicts ? [`${countWithNoun(conflicts, 'conflict')} ${will} be skipped`] : []),
  ];
  return `${table}: ${parts.join(', ')}`;
}

/** Returns the arguments with the value of one option replaced. */
function withOptionValue(args: readonly string[], option: string, value: string): string[] {
  return args.map((word, position) => {
    if (word.startsWith(`${option}=`)) return `${option}=${value}`;
    return args[position - 1] === option ? value : word;
  });
}
