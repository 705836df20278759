/** The arguments and output of `.import`. */

import { stat } from 'node:fs/promises';
import { DqliteError } from '../../base/lib/errors.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { importRecords, SUGGESTED_BATCH_ROWS, type CsvImportOptions } from './import.ts';
import type { DecimalSign } from './import-numbers.ts';
import { fileText } from './io.ts';
import type { FormatSettings } from './modes.ts';
import type { Shell } from './shell.ts';

export const IMPORT_USAGE = '[OPTION...] FILE TABLE';

export const IMPORT_HELP: readonly string[] = [
  'creates the table if needed, with column names from the first record',
  '--csv, --tsv, --separator C   field separator (default: comma)',
  '--header                      the first record contains column names',
  '--skip N                      skip the first N records',
  '--batch N                     commit every N rows',
  '--encoding NAME               file encoding, if not UTF-8 or marked as UTF-16',
  '--decimal C                   decimal separator for numeric columns',
  '--null TEXT                   import this text as NULL, unless it is quoted',
  '--trim                        remove spaces around fields',
  '--no-quotes                   treat quotes as ordinary characters',
  "--postgresql                  read PostgreSQL's NULL, booleans and bytea",
];

const LONG_LOCK_NOTICE =
  "(this import blocks the database's other writers until it commits: " +
  `on a live database, use --batch ${SUGGESTED_BATCH_ROWS} outside a transaction)\n`;

/** Runs `.import`. Rejects with DqliteError. */
export async function importFile(shell: Shell, args: readonly string[]): Promise<void> {
  const options = parseImportArguments(args);
  const { file, table, encoding } = options;
  let hasWarned = false;
  const settings = {
    ...options,
    separator: options.separator ?? separatorOfMode(shell.format),
    checkInterrupt: shell.checkInterrupt,
    notify: (text: string) => shell.notify(text),
    onLongLock() {
      if (!hasWarned) shell.notify(LONG_LOCK_NOTICE);
      hasWarned = true;
    },
  };
  let rows = 0;
  const insert = async (): Promise<void> => {
    const text = fileText(file, encoding ?? shell.options.encoding);
    rows = await importRecords(await shell.session(), table, text, settings);
  };
  // Only a single-transaction import from a regular file can be rerun: a pipe cannot be reread, and batches stay committed.
  const isFile = await stat(file).then(
    stats => stats.isFile(),
    () => false,
  );
  await shell.scriptForeignKeys.runInsertCommand(insert, isFile && options.batch === 0);
  if (shell.options.isInteractive) shell.notify(`(${countWithNoun(rows, 'row')} imported)\n`);
}

/** Returns the separator set by `.separator` or `.mode tabs`, which sqlite3 also uses for imports. Throws USAGE. */
function separatorOfMode({ mode, separator }: FormatSettings): string | undefined {
  if (separator !== undefined) return parseSeparator(separator);
  return mode === 'tabs' ? '\t' : undefined;
}

interface ImportArguments extends Omit<CsvImportOptions, 'checkInterrupt' | 'notify' | 'onLongLock'> {
  readonly file: string;
  readonly table: string;
  readonly encoding: string | undefined;
}

/** Parses the arguments of `.import`. Throws DqliteError USAGE. */
function parseImportArguments(args: readonly string[]): ImportArguments {
  let separator: string | undefined;
  let encoding: string | undefined;
  let nullText: string | undefined;
  let decimal: DecimalSign | undefined;
  let [skip, batch] = [0, 0];
  let [header, noQuotes, trim, postgresql] = [false, false, false, false];
  const rest = [...args];
  const names: string[] = [];
  const value = (name: string, what: string, pattern: RegExp): string => {
    const text = rest.shift();
    if (text === undefined || !pattern.test(text)) throw new DqliteError('USAGE', `${name} requires ${what}`);
    return text;
  };
  const count = (name: string): number => Number(value(name, 'an integer', /^\d{1,9}$/));
  for (let word = rest.shift(); word !== undefined; word = rest.shift()) {
    // sqlite3 accepts one dash or two.
    const option = /^--?(.+)$/.exec(word)?.[1];
    if (option === undefined) names.push(word);
    else if (option === 'csv') separator = ',';
    else if (option === 'tsv') separator = '\t';
    else if (option === 'separator') separator = parseSeparator(rest.shift() ?? '');
    else if (option === 'encoding') encoding = value(word, 'the name of an encoding, such as windows-1252', /./);
    else if (option === 'decimal') decimal = value(word, 'a comma or a period', /^[.,]$/) as DecimalSign;
    else if (option === 'null') nullText = value(word, 'the text that means NULL', /^/);
    else if (option === 'header') header = true;
    else if (option === 'no-quotes') noQuotes = true;
    else if (option === 'trim') trim = true;
    else if (option === 'postgresql') postgresql = true;
    else if (option === 'skip') skip = count(word);
    else if (option === 'batch') batch = count(word);
    else throw new DqliteError('USAGE', `unknown option ${word} for .import`);
  }
  if (postgresql && (noQuotes || trim || nullText !== undefined))
    throw new DqliteError(
      'USAGE',
      '--postgresql cannot be combined with --no-quotes, --trim or --null, which would change values',
    );
  const [file, table, ...more] = names;
  if (file === undefined || table === undefined || more.length > 0) {
    throw new DqliteError('USAGE', `usage: .import ${IMPORT_USAGE}`, {
      hint: more.length > 0 ? 'quote a path that contains spaces' : undefined,
    });
  }
  return { file, table, encoding, separator, decimal, nullText, skip, batch, header, noQuotes, trim, postgresql };
}

/** Parses a field separator. Throws DqliteError USAGE. */
function parseSeparator(text: string): string {
  const separator = text === String.raw`\t` ? '\t' : text;
  if (separator.length === 1 && !/["\r\n]/.test(separator)) return separator;
  throw new DqliteError('USAGE', 'the separator must be a single character other than a quote or a newline');
}
