/** `dqlite-node history`: lists the commits of a database with their row counts, or the rows of one commit. */

import { countWithNoun } from '../base/lib/counted.ts';
import { HELPER_TABLES } from '../base/lib/helper-tables.ts';
import { onOneLine } from '../base/lib/terminal-text.ts';
import type { Change, HistoryEntry } from '../recovery/point-in-time/index.ts';
import { entryJson, historyWindows, openEntry, rowJson } from '../recovery/point-in-time/internal.ts';
import type { EntryRow, HistoryDatabases, HistoryOptions, PastOptions } from '../recovery/point-in-time/internal.ts';
import { restorePointOptionsOf, ARCHIVE_READER_OPTIONS } from './archive-reader.ts';
import { rowCountsText, isoTime, warnOfGap, withGapHint } from './changes.ts';
import { CONNECTION_OPTIONS } from './connection-options.ts';
import { matchOption } from './match.ts';
import { printLine, printNotice } from './print.ts';
import { restorePointOption } from './restore-point.ts';
import { flag, integer, repeated, text, optionsHelp, parseArguments } from './options.ts';
import { withProgress } from './progress.ts';
import { writeLine } from './shell/io.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  match: text('PATTERN')`list the commits of all databases whose name matches, such as 'tenant-*', including deleted
    ones`,
  table: repeated('NAME')`show only this table, and only the commits that changed it; can be repeated`,
  'min-rows': integer(0)`show only the commits that changed at least N rows`,
  since: text('TIME')`the oldest commit to show: "10 minutes ago", 2026-12-24T09:30 (local time), or a log entry
    number`,
  until: text('TIME')`the newest commit to show (default: the latest one)`,
  entry: integer(1)`show the rows of this log entry, with their values before and after it`,
  limit: integer(0)`the number of commits or rows to show, or 0 for all (default: 20, and all with --json)`,
  json: flag`print one JSON object per line`,
  ...CONNECTION_OPTIONS,
  ...ARCHIVE_READER_OPTIONS,
};

export const USAGE: string = `dqlite-node history -s <host:port,...> <database> [--table <name>] [--since <time>] [--min-rows <n>]
dqlite-node history -s <host:port,...> --match <pattern> [--table <name>] [--since <time>] [--min-rows <n>]
dqlite-node history -s <host:port,...> <database> --entry <n> [--table <name>]

Lists the commits of a database, newest first, with the numbers of inserted, updated and deleted rows in each table. With
--entry, it shows the rows of one commit. It requires an archive (serve --archive). To revert a commit, use "undo --entry".
The helper tables dqlite_job, dqlite_lock, dqlite_message and dqlite_once are shown only with --table or --json.

${optionsHelp(OPTIONS)}`;

/** The default of `--limit`, chosen to fit on one screen. */
const DEFAULT_LIMIT = 20;
const MAX_VALUE_LENGTH = 60;

interface OutputOptions {
  readonly limit: number;
  readonly isJson: boolean;
}

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const match = matchOption(values);
  if (match !== undefined) positionalArguments(positionals, []);
  const database = match === undefined ? positionalArguments(positionals, ['database'])[0] : { match };
  const { entry, 'min-rows': minRows, table: tables, json: isJson = false } = values;
  const [since, until] = (['since', 'until'] as const).map(name => restorePointOption(values[name], Date.now(), name));
  const output = { limit: (values.limit ?? (isJson ? 0 : DEFAULT_LIMIT)) || Infinity, isJson };
  if (tables?.includes('') === true) throw new UsageError('--table requires a name');
  const options = { ...restorePointOptionsOf(values, until), onLag: warnOfArchiveLag };
  if (entry === undefined) await showCommits(options, database, { tables, minRows, since }, output);
  else if (typeof database !== 'string') throw new UsageError('--entry requires a database name instead of --match');
  else if ((since ?? until ?? minRows) === undefined) await showRows(options, database, { entry, tables }, output);
  else throw new UsageError('--entry cannot be combined with --since, --until or --min-rows');
  return 0;
}

function warnOfArchiveLag(entry = 0): void {
  printNotice(`the archive is behind, so commits after entry ${entry} are missing: "dqlite-node status" shows why`);
}

async function showCommits(
  options: PastOptions,
  database: HistoryDatabases,
  filter: HistoryOptions,
  { limit, isJson }: OutputOptions,
): Promise<void> {
  let [count, isFirst, hasGap] = [0, true, false];
  const onGap: HistoryOptions['onGap'] = gap => {
    hasGap = true;
    warnOfGap(gap, '--until');
  };
  const subject = typeof database === 'string' ? database : `databases that match "${database.match}"`;
  const showNext = ({ isAbandoned, timeMs, entry }: Change): void =>
    (isJson ? printNotice : printLine)(`For earlier commits, add --until ${isAbandoned ? isoTime(timeMs) : entry}.`);
  for await (const { entries, absentTables, oldestCommit, nextLarge } of windowsWithProgress(options, database, {
    ...filter,
    onGap,
  })) {
    for (const name of isFirst && typeof database === 'string' ? absentTables : []) {
      printNotice(`${subject} has no table "${name}" at this point: searching for a dropped table of that name`);
    }
    isFirst = false;
    const showsAll = isJson || filter.tables !== undefined;
    for (const entry of showsAll ? entries : entries.flatMap(entry => withoutHelperTables(entry, filter))) {
      if (count++ === limit) return showNext(entry);
      const earlier = entry.isAbandoned ? ' (earlier timeline)' : '';
      const where = entry.database === undefined ? '' : `, ${entry.database}`;
      const text = `entry ${entry.entry}${earlier}, ${isoTime(entry.timeMs)}${where}: ${rowCountsText(entry)}`;
      if (!(await writeLine(isJson ? JSON.stringify(entryJson(entry)) : onOneLine(text)))) return;
    }
    if (count === limit && nextLarge !== undefined) return showNext(nextLarge);
    if (process.stderr.isTTY && entries.length === 0) printNotice(`searched back to ${isoTime(oldestCommit.timeMs)}`);
  }
  if (count > 0 || isJson) return;
  printLine(`the archive has no ${isFirst ? '' : 'matching '}commits to ${subject}${hasGap ? ' after that gap' : ''}`);
}

/** Yields the history in windows (batches of commits), and shows a progress bar while each one is computed. */
async function* windowsWithProgress(
  options: PastOptions,
  database: HistoryDatabases,
  filter: HistoryOptions,
): ReturnType<typeof historyWindows> {
  let report: Parameters<typeof historyWindows>[3];
  const windows = historyWindows(options, database, filter, (share, largest) => report?.(share, largest));
  try {
    for (;;) {
      const { done, value } = await withProgress('comparing', update => {
        report = (share, { entry, pages }) => update(share, 1, `entry ${entry}: ${countWithNoun(pages, 'page')}`);
        return windows.next();
      });
      if (done === true) return;
      yield value;
    }
  } catch (error) {
    throw withGapHint(error, '--until');
  } finally {
    await windows.return(undefined);
  }
}

/** Removes helper tables from a commit. Returns `[]` if it changed only those, or fewer than `minRows` other rows. */
function withoutHelperTables(entry: HistoryEntry, { minRows = 0 }: HistoryOptions): HistoryEntry | [] {
  const tables = entry.tables.filter(({ table }) => !HELPER_TABLES.has(table));
  const schema = entry.schema.filter(table => !HELPER_TABLES.has(table));
  const shown = tables.length + schema.length;
  if (shown + entry.virtualTables.length === 0 && shown < entry.tables.length + entry.schema.length) return [];
  const rows = tables.reduce((sum, { inserted, updated, deleted }) => sum + inserted + updated + deleted, 0);
  return rows < minRows ? [] : { ...entry, tables, schema };
}

async function showRows(
  options: PastOptions,
  database: string,
  { entry, tables }: { readonly entry: number; readonly tables: readonly string[] | undefined },
  { limit, isJson }: OutputOptions,
): Promise<void> {
  await using opened = await openEntry(options, database, entry);
  let count = 0;
  let hidden: string | undefined;
  for await (const row of opened.storedRows(tables)) {
    if (!isJson && tables === undefined && HELPER_TABLES.has(row.table)) {
      hidden = row.table;
      continue;
    }
    if (count++ === limit) return (isJson ? printNotice : printLine)('For all rows, add --limit 0.');
    if (!(await writeLine(isJson ? rowJson(row) : onOneLine(rowText(row))))) return;
  }
  if (count > 0 || isJson) return;
  if (hidden === undefined) printLine(`entry ${entry} changed no rows of ${tables?.join(', ') ?? database}`);
  else printLine(`entry ${entry} changed only helper tables: add --table ${hidden}`);
}

function rowText({ table, kind, key, before = {}, after = {} }: EntryRow): string {
  const assignments = (values: EntryRow['key']): string[] =>
    Object.entries(values).map(([name, value]) => `${name} ${abbreviateValue(value)}`);
  if (kind !== 'update') return `${kind} ${table}: ${assignments({ ...key, ...before, ...after }).join(', ')}`;
  const changes = Object.keys({ ...before, ...after })
    .map(name => [name, before[name] ?? null, after[name] ?? null] as const)
    .filter(([, a, b]) => (a instanceof Uint8Array && b instanceof Uint8Array ? Buffer.compare(a, b) !== 0 : a !== b))
    .map(([name, a, b]) => `${name} ${abbreviateValue(a)} -> ${abbreviateValue(b)}`);
  return `update ${table} (${assignments(key).join(', ')}): ${changes.join(', ')}`;
}

function abbreviateValue(value: EntryRow['key'][string]): string {
  if (value instanceof Uint8Array) return `<blob of ${countWithNoun(value.length, 'byte')}>`;
  if (typeof value !== 'string') return value === null ? 'NULL' : String(value);
  // Replace control characters, so that stored text cannot break the line or control the terminal.
  const text = `'${value.slice(0, MAX_VALUE_LENGTH)}'`.replaceAll(/\p{Cc}/gu, ' ');
  return value.length > MAX_VALUE_LENGTH ? `${text}...` : text;
}
