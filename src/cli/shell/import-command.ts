/** The arguments and output of `.import`. */

import { DqliteError } from '../../base/lib/errors.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { importRecords, type CsvImportOptions } from './import.ts';
import type { DateOrder, DecimalSign } from './import-values.ts';
import { fileText, isRegularFile } from './io.ts';
import type { FormatSettings } from './modes.ts';
import type { Shell } from './shell.ts';

export const IMPORT_USAGE = '[OPTION...] FILE TABLE';

export const IMPORT_HELP: readonly string[] = [
  'creates the table if needed, with column names from the first record',
  '--csv, --tsv, --separator C   field separator (default: detected)',
  '--header                      match columns by the names in the header row',
  '--skip N                      skip the first N lines',
  '--batch N                     commit every N rows',
  '--encoding NAME               file encoding, if not UTF-8 or marked as UTF-16',
  '--decimal C                   decimal separator for numeric columns',
  '--date-order dmy|mdy          the order of day and month in 03/04/2025',
  '--null TEXT                   import this text as NULL, unless it is quoted',
  '--trim                        remove spaces around fields',
  '--no-quotes                   treat quotes as ordinary characters',
  "--postgresql                  read PostgreSQL's NULL, booleans and bytea",
];

/** For each option that has a value: its description, and its pattern. */
const VALUE_OPTIONS: ReadonlyMap<string, readonly [string, RegExp]> = new Map([
  ['separator', ['a character', /^/]],
  ['encoding', ['the name of an encoding, such as windows-1252', /./]],
  ['decimal', ['a comma or a period', /^[.,]$/]],
  ['date-order', ['dmy or mdy', /^(?:dmy|mdy)$/]],
  ['null', ['the text that means NULL', /^/]],
  ['skip', ['an integer', /^\d{1,9}$/]],
  ['batch', ['an integer', /^\d{1,9}$/]],
]);

/** Runs `.import`. Rejects with DqliteError. */
export async function importFile(shell: Shell, args: readonly string[]): Promise<void> {
  const { file, table, given } = parseImportArguments(args);
  const options: CsvImportOptions = {
    separator: given.has('separator') ? parseSeparator(given.get('separator')!) : separatorOfMode(shell.format),
    decimal: given.get('decimal') as DecimalSign | undefined,
    dateOrder: given.get('date-order') as DateOrder | undefined,
    nullText: given.has('postgresql') ? '' : given.get('null'),
    skip: Number(given.get('skip') ?? 0),
    batch: Number(given.get('batch') ?? 0),
    header: given.has('header'),
    noQuotes: given.has('no-quotes'),
    trim: given.has('trim'),
    postgresql: given.has('postgresql'),
    checkInterrupt: shell.checkInterrupt,
    notify: text => shell.notify(text),
  };
  let rows = 0;
  const insert = async (): Promise<void> => {
    const text = fileText(file, given.get('encoding') ?? shell.options.encoding);
    rows = await importRecords(await shell.session(), table, text, options);
  };
  // Only a single-transaction import from a regular file can be rerun: a pipe cannot be reread, and batches stay committed.
  await shell.scriptForeignKeys.runInsertCommand(insert, options.batch === 0 && (await isRegularFile(file)));
  if (shell.options.isInteractive) shell.notify(`(${countWithNoun(rows, 'row')} imported)\n`);
}

/** Returns the separator set by `.separator` or `.mode tabs`, which sqlite3 also uses for imports. Throws USAGE. */
function separatorOfMode({ mode, separator }: FormatSettings): string | undefined {
  if (separator !== undefined) return parseSeparator(separator);
  return mode === 'tabs' ? '\t' : undefined;
}

/** `given` has the value of each option, by its name. Throws DqliteError USAGE. */
function parseImportArguments([...rest]: readonly string[]): {
  file: string;
  table: string;
  given: Map<string, string>;
} {
  const [given, names] = [new Map<string, string>(), [] as string[]];
  for (let word = rest.shift(); word !== undefined; word = rest.shift()) {
    // sqlite3 accepts one dash or two.
    const option = /^--?(.+)$/.exec(word)?.[1];
    const [what, pattern] = VALUE_OPTIONS.get(option ?? '') ?? [];
    if (option === undefined) names.push(word);
    else if (option === 'csv' || option === 'tsv') given.set('separator', option === 'csv' ? ',' : '\t');
    else if (['header', 'no-quotes', 'trim', 'postgresql'].includes(option)) given.set(option, '');
    else if (pattern === undefined) throw new DqliteError('USAGE', `unknown option ${word} for .import`);
    else if (rest.length > 0 && pattern.test(rest[0]!)) given.set(option, rest.shift()!);
    else throw new DqliteError('USAGE', `${word} requires ${what}`);
  }
  if (given.has('postgresql') && ['no-quotes', 'trim', 'null'].some(name => given.has(name)))
    throw new DqliteError('USAGE', '--postgresql cannot be combined with --no-quotes, --trim or --null');
  const [file, table, ...more] = names;
  if (file === undefined || table === undefined || more.length > 0) {
    throw new DqliteError('USAGE', `usage: .import ${IMPORT_USAGE}`, {
      hint: more.length > 0 ? 'quote a path that contains spaces' : undefined,
    });
  }
  return { file, table, given };
}

/** Parses a field separator. Throws DqliteError USAGE. */
function parseSeparator(text: string): string {
  const separator = text === String.raw`\t` ? '\t' : text;
  if (separator.length === 1 && !/["\r\n]/.test(separator)) return separator;
  throw new DqliteError('USAGE', 'the separator must be a single character other than a quote or a newline');
}
