/** `dqlite-node undo`: restores tables, or a whole database, of a running cluster to a restore point. */

import { DqliteError } from '../lib/errors.ts';
import { momentText } from '../lib/past-question.ts';
import type { Past, TableDifference, UndoOptions } from '../point-in-time/index.ts';
import { pastOf, pastOptionsOf, PAST_OPTIONS, PAST_USAGE } from './archive-reader.ts';
import { showChanges } from './changes.ts';
import { commandText, withValue } from './command-text.ts';
import { confirmed } from './confirm.ts';
import { CONNECTION_OPTIONS, CONNECTION_USAGE } from './connection-options.ts';
import { momentOption, understoodText } from './moment.ts';
import { namedWords, readArguments, UsageError } from './usage.ts';

const USAGE = `dqlite-node undo -s <host:port,...> <database> --to <time> [--table <name> [--missing]]
dqlite-node undo -s <host:port,...> <database> --find [--to <time>]

Restores tables of a running cluster to a restore point, with their indexes, triggers and search indexes. Rows that were
written since then are removed, unless --missing is given. Without --table, restores the whole database.
Shows a preview and asks first. The undo is one transaction, which another undo can revert. The cluster needs an archive
(serve --archive). docs/operations/undo.md has a runbook for each kind of accident.

  --to TIME                "10 minutes ago", 2026-12-24T09:30 (local time), "2026-12-24 09:30:00 UTC", @1798104600, or the
                           number of a log entry
  --table NAME             a table, view, index or trigger; can be given several times
  --missing                restore only what is missing, and leave all existing rows alone
  --trust-keys             assume that a parent row with the same key is the same row, even if its values have changed
  --force                  commit even if foreign keys, views or triggers of other tables break
  --find                   only list the log entries that changed the database last, with their times
  --yes                    do not ask
${PAST_USAGE}
${CONNECTION_USAGE}`;

const OPTIONS = {
  to: { type: 'string' },
  table: { type: 'string', multiple: true },
  missing: { type: 'boolean' },
  'trust-keys': { type: 'boolean' },
  force: { type: 'boolean' },
  find: { type: 'boolean' },
  yes: { type: 'boolean' },
  ...PAST_OPTIONS,
  ...CONNECTION_OPTIONS,
  help: { type: 'boolean', short: 'h' },
} as const;

export async function undoCommand(args: string[]): Promise<number> {
  const { values, positionals } = readArguments(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  const [database] = namedWords(positionals, ['database'], USAGE);
  const to = momentOption(values.to, Date.now(), USAGE, 'to');
  const { table: tables, missing, 'trust-keys': trustKeys, force } = values;
  if (values.find !== true) {
    if (to === undefined) throw new UsageError('--to is needed: the restore point (--find lists some)', USAGE);
    if (missing === true && tables === undefined) throw new UsageError('--missing needs --table', USAGE);
    if (tables?.includes('') === true) throw new UsageError('--table is empty', USAGE);
  }
  const understood = understoodText(to);
  if (understood !== undefined) console.log(understood);
  try {
    if (values.find === true) return await showChanges(pastOptionsOf(values, to, USAGE), database!, '--to');
    const past = await pastOf(values, to, USAGE);
    // A time such as "10 minutes ago" would be another one by then.
    const command = commandText(['undo', ...withValue(args, '--to', String(momentText(past.at))), '--yes']);
    const options = { tables, missing, trustKeys, force };
    return await undo(past, database!, options, values.yes === true ? undefined : command).finally(() => past.close());
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    throw new DqliteError(error.code, withFlags(error.message), {
      cause: error,
      hint: error.hint && withFlags(error.hint),
    });
  }
}

/** The messages are shared with the API and with the commands that take `--at`. */
const withFlags = (text: string): string =>
  text
    .replaceAll(/the option (missing|force|trustKeys)/gi, (_all, name: string) => `--${name.replace('K', '-k')}`)
    .replaceAll(/--at\b/g, '--to');

/** `command`: set if the user has to confirm. It does the same without asking. */
async function undo(past: Past, database: string, options: UndoOptions, command: string | undefined): Promise<number> {
  const { tables, missing = false } = options;
  const { differences, notes, refusal } = await past.preview(database, options);
  const shown = new Set<string>();
  const show = (all: readonly string[]): void => {
    for (const note of all) if (!shown.has(note)) console.log(`note: ${withFlags(note)}`);
    for (const note of all) shown.add(note);
  };
  console.log(`${database} as of entry ${past.entry}:`);
  for (const difference of differences) console.log(`  ${differenceText(difference, missing)}`);
  if (refusal !== undefined) {
    throw new DqliteError('CONFIGURATION', `${refusal.message}; nothing was changed`, { hint: refusal.hint });
  }
  const name = tables?.join(', ') ?? database;
  if (differences.length === 0) {
    const verdict = missing ? 'is missing' : notes.length > 0 ? 'can be restored' : 'differs';
    console.log(`  nothing ${verdict} in ${name}: nothing is to be done`);
    show(notes);
    return 0;
  }
  show(notes);
  if (missing && differences.every(({ state, removed }) => state === 'same' && removed === 0)) {
    console.log(`${name}: nothing can be restored, and nothing was changed.`);
    return 0;
  }
  if (tables === undefined) {
    console.log(`since then ${await past.changesSince(database)} log entries have changed it: all of that is reverted`);
  } else if (!missing && differences.some(({ added, changed }) => added + changed > 0)) {
    console.log('Rows that were written since then will go, and changed ones get their earlier values.');
    console.log('With --missing all rows that are there stay, and only missing ones come back.');
  }
  if (command !== undefined && !(await confirmed(`if all of the above is right: ${command}`))) {
    console.log(`Nothing was changed. To do it later: ${command}`);
    return 1;
  }
  show(await past.undo(database, options));
  const except = shown.size > 0 ? ', except as noted' : '';
  if (missing) console.log(`${name}: what was missing since entry ${past.entry} is back${except}.`);
  else console.log(`${name} is as it was after entry ${past.entry}${except}.`);
  return 0;
}

function differenceText({ table, type, state, added, removed, changed }: TableDifference, missing: boolean): string {
  if (type === 'pragma') return `${table} differs: it gets its earlier value`;
  if (type === 'sequence') return `the AUTOINCREMENT counter of ${table} differs: it gets its earlier value`;
  if (type !== undefined) {
    const what = `the ${type === 'fts5' ? 'search index' : type} ${table}`;
    if (state === 'new') return `${what} is newer: it will be removed`;
    if (state === 'gone') return `${what} is gone: it comes back`;
    return type === 'fts5' ? `${what} differs: it is rebuilt` : `${what} has another definition now: it is replaced`;
  }
  const leftOut = missing && changed > 0 ? [`to leave out: ${rowsText(changed)}`] : [];
  if (state === 'new') return `${table} is newer: it will be removed, with ${rowsText(added)}`;
  if (state === 'gone') return [`${table} is gone: it comes back, with ${rowsText(removed)}`, ...leftOut].join(', ');
  if (state === 'other') {
    return `${table} has another definition now: it is made anew, with ${rowsText(removed)} in place of its ${rowsText(added)}`;
  }
  const parts = [
    ...(removed > 0 ? [`to bring back: ${rowsText(removed)}`] : []),
    ...leftOut,
    ...(!missing && changed > 0 ? [`to change: ${rowsText(changed)}`] : []),
    ...(added > 0 ? [`to remove: ${rowsText(added)}`] : []),
  ];
  return `${table}: ${parts.join(', ')}`;
}

const rowsText = (count: number): string => (count === 1 ? '1 row' : `${count} rows`);
