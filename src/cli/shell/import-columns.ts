/** Maps the fields of CSV records to the columns of a table. */

import { DqliteError } from '../../base/lib/errors.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { foldCase } from '../../base/sql/quote.ts';
import { NULL_MARKERS } from '../../base/lib/value-text.ts';
import type { CsvOptions, CsvRecord } from './csv.ts';
import { isLocalizedNumber, isSqliteNumber, toSqliteNumberText, type DecimalSign } from './import-numbers.ts';
import {
  fromPostgresql,
  needsPostgresqlOption,
  POSTGRESQL_HINT,
  TEXT_FORMAT_HINT,
  type ImportValue,
  checkForTextFormat,
} from './import-postgresql.ts';

export interface HeaderOptions extends Pick<CsvOptions, 'separator' | 'postgresql'> {
  /** Whether the first record names the target columns of an existing table. */
  readonly header: boolean;
  /** The decimal separator. Without it, numbers that SQLite cannot parse are rejected. */
  readonly decimal?: DecimalSign | undefined;
  /** The text that means NULL in a field without quotes. Without it, `NULL_MARKERS` are rejected. */
  readonly nullText?: string | undefined;
  readonly notify: (text: string) => void;
}

export interface CsvColumn {
  readonly name: string;
  /** The declared type. */
  readonly type: string;
}

/** Common separators, each with a hint that names its option. */
const SEPARATOR_HINTS: ReadonlyMap<string, string> = new Map([
  [';', 'the fields seem to be separated by semicolons: use --separator ";"'],
  ['\t', 'the fields seem to be separated by tabs: use --tsv'],
  ['|', 'the fields seem to be separated by pipes: use --separator "|"'],
]);

export class ImportColumns {
  readonly names: readonly string[];
  readonly #types: readonly string[];
  readonly #table: string;
  readonly #options: HeaderOptions;
  readonly #fieldCountHint: string | undefined;
  /** For each column, whether SQLite converts numeric-looking text to a number. */
  readonly #haveNumericAffinity: readonly boolean[];
  /** For each column, whether it is declared with a number type. DATE has numeric affinity, but holds text. */
  readonly #areDeclaredNumeric: readonly boolean[];
  /** Whether to warn about the next number that SQLite would store as text. */
  #warnsOfLocalizedNumber: boolean;
  /** The number of non-numeric values in number columns, and a description of the first. */
  #nonNumericCount = 0;
  #firstNonNumeric = '';
  /** The first line with a boolean or bytea of PostgreSQL that is imported as text. */
  #unconvertedLine: number | undefined = undefined;
  #hasWarnedOfTextFormat = false;

  /** `isNew`: the import creates the table. `fieldCountHint`: the hint for a record with a wrong field count. */
  constructor(
    table: string,
    columns: readonly CsvColumn[],
    options: HeaderOptions,
    isNew: boolean,
    fieldCountHint?: string,
  ) {
    this.names = columns.map(({ name }) => name);
    this.#types = columns.map(({ type }) => type);
    this.#table = table;
    this.#options = options;
    this.#warnsOfLocalizedNumber = isNew;
    this.#fieldCountHint = fieldCountHint;
    this.#haveNumericAffinity = columns.map(({ type }) => hasNumericAffinity(type));
    this.#areDeclaredNumeric = columns.map(({ type }) => /INT|REAL|FLOA|DOUB|NUM|DEC/i.test(type));
  }

  /** Returns the value for each column. Throws DqliteError USAGE. */
  valuesOf(record: CsvRecord): readonly ImportValue[] {
    const { fields, line } = record;
    const { postgresql = false } = this.#options;
    const { length } = this.names;
    // Accept extra empty fields, because spreadsheets and scripts often end lines with separators.
    const hasEmptyExtraFields =
      !postgresql && fields.length > length && fields.slice(length).every(field => field === '');
    if (fields.length !== length && !hasEmptyExtraFields) {
      throw new DqliteError(
        'USAGE',
        `line ${line} has ${countWithNoun(fields.length, 'field')}, but ${this.#table} expects ${length}`,
        { hint: separatorHint(fields, this.#options) ?? this.#fieldCountHint },
      );
    }
    const localized = this.#warnsOfLocalizedNumber ? fields.find(isLocalizedNumber) : undefined;
    if (localized !== undefined) {
      this.#warnsOfLocalizedNumber = false;
      this.#options.notify(
        `(line ${line}: "${localized}" is stored as text in the new table. To store numbers, create the table first and use --decimal)\n`,
      );
    }
    const warning = postgresql ? checkForTextFormat(record, this.#options.separator) : undefined;
    if (warning !== undefined && !this.#hasWarnedOfTextFormat) {
      this.#hasWarnedOfTextFormat = true;
      this.#options.notify(`(${warning})\n`);
    }
    if (!postgresql && this.#hasUnconverted(fields)) this.#unconvertedLine ??= line;
    return this.#types.map((type, i) => {
      if (this.#isNull(record, i)) return null;
      const value = postgresql ? fromPostgresql(fields[i]!, type, line) : fields[i]!;
      return typeof value === 'string' && this.#haveNumericAffinity[i] === true
        ? this.#convertNumber(value, line, i)
        : value;
    });
  }

  /** Throws DqliteError USAGE for a field that may be NULL or text. */
  #isNull({ fields, line, areNull, areQuoted }: CsvRecord, column: number): boolean {
    const { nullText, postgresql } = this.#options;
    if (postgresql === true) return areNull?.[column] === true;
    if (areQuoted?.[column] === true) return false;
    const field = fields[column]!;
    // In double quotes, the shell reads `--null "\N"` as N.
    const isResolved = nullText !== undefined && field !== `\\${nullText}`;
    if (isResolved || !NULL_MARKERS.has(field)) return field === nullText;
    const other = [...NULL_MARKERS].find(marker => marker !== field)!;
    throw new DqliteError('USAGE', `line ${line}: ${field} in column "${this.names[column]}" may mean NULL or text`, {
      hint: `use --null '${field}' if it means NULL. If it is text, put it in quotes, or name another marker: --null '${other}'`,
    });
  }

  /** Returns a hint for values that SQLite has rejected. Empty text can violate a constraint that NULL satisfies. */
  hintFor(values: readonly ImportValue[]): string | undefined {
    if (this.#options.postgresql === true) return undefined;
    return values.includes('') || this.#hasUnconverted(values) ? POSTGRESQL_HINT : undefined;
  }

  #hasUnconverted(values: readonly ImportValue[]): boolean {
    return this.#types.some((type, i) => needsPostgresqlOption(String(values[i]), type));
  }

  /** Warns about values that a sum would ignore, such as `€ 3.50`, `(12)` or `n/a`. Call it after the last record. */
  end(): void {
    if (this.#unconvertedLine !== undefined)
      this.#options.notify(`(line ${this.#unconvertedLine} has a value that was stored as text: ${POSTGRESQL_HINT})\n`);
    if (this.#nonNumericCount === 0) return;
    const values = countWithNoun(this.#nonNumericCount, 'value was', 'values were');
    this.#options.notify(`(${values} stored as text in a numeric column; ${this.#firstNonNumeric})\n`);
  }

  #convertNumber(field: string, line: number, column: number): string {
    try {
      const text = toSqliteNumberText(field, this.#options.decimal);
      if (
        this.#areDeclaredNumeric[column] === true &&
        text !== '' &&
        !isSqliteNumber(text) &&
        this.#nonNumericCount++ === 0
      ) {
        this.#firstNonNumeric = `the first is ${JSON.stringify(text)} on line ${line}`;
      }
      return text;
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      throw new DqliteError(error.code, `line ${line}: ${error.message}`, { hint: error.hint });
    }
  }
}

/** Derives a new table's columns from the header, which follows `skipped` records. Throws USAGE if it looks invalid. */
export function columnsForNewTable(
  table: string,
  { fields, line }: CsvRecord,
  skipped: number,
  options: HeaderOptions,
): ImportColumns {
  if (options.decimal !== undefined) {
    throw new DqliteError('USAGE', `--decimal applies to numeric columns, but table ${table} does not exist`, {
      hint: 'create the table first',
    });
  }
  const skip = `if this line is a title above the header row, use --skip ${skipped + 1}`;
  const hint = separatorHint(fields, options);
  if (hint !== undefined)
    throw new DqliteError('USAGE', `line ${line} has only one column name, "${fields[0]}"`, { hint });
  const missing = fields.filter(name => name.trim() === '').length;
  if (missing > 1 || (missing > 0 && fields.length === 2 && fields[0] !== '')) {
    throw new DqliteError('USAGE', `line ${line} is missing ${missing} of ${fields.length} column names`, {
      hint: `${skip}; for columns without names, create the table first`,
    });
  }
  // A trailing separator does not start a new column.
  const names = missing === 1 && fields.at(-1)!.trim() === '' ? fields.slice(0, -1) : fields;
  if (names.some(name => name !== name.trim()))
    options.notify('(some column names have leading or trailing spaces: see --trim)\n');
  const columns = uniqueNames(names, options.notify).map(name => ({ name, type: 'TEXT' }));
  return new ImportColumns(table, columns, options, true, names.length === 1 ? skip : undefined);
}

/**
 * Returns the target columns in an existing table. `skipped` is the record before `first`. Throws DqliteError USAGE if
 * either record lists the columns in a different order than the table.
 */
export function columnsForExistingTable(
  table: string,
  columns: readonly CsvColumn[],
  first: CsvRecord,
  skipped: CsvRecord | undefined,
  options: HeaderOptions,
): ImportColumns {
  if (options.header)
    return new ImportColumns(table, matchHeaderColumns(table, columns, first, options), options, false);
  const names = columns.map(({ name }) => normalizeName(name));
  for (const record of [skipped, first]) {
    const given = record?.fields.map(normalizeName) ?? [];
    if (given.length !== names.length || new Set([...given, ...names]).size !== names.length) continue;
    if (given.some((name, i) => name !== names[i])) {
      throw new DqliteError('USAGE', `line ${record!.line} lists the columns in a different order than ${table}`, {
        hint: `use --header to match columns by name${record === skipped ? ', and omit --skip' : ''}`,
      });
    }
    if (record === first)
      options.notify(`(line ${first.line} was imported as a row but looks like a header: see --header)\n`);
  }
  return new ImportColumns(table, columns, options, false, 'use --header if the first line contains column names');
}

function matchHeaderColumns(
  table: string,
  columns: readonly CsvColumn[],
  { fields, line }: CsvRecord,
  options: HeaderOptions,
): CsvColumn[] {
  const named = fields.map(field => {
    const column =
      columns.find(({ name }) => foldCase(name) === foldCase(field)) ??
      columns.find(({ name }) => normalizeName(name) === normalizeName(field));
    if (column !== undefined) return column;
    throw new DqliteError('USAGE', `line ${line}: ${table} has no column "${field}"`, {
      hint: separatorHint(fields, options) ?? `its columns are ${columns.map(({ name }) => name).join(', ')}`,
    });
  });
  const duplicate = named.find((column, i) => named.indexOf(column) < i);
  if (duplicate !== undefined)
    throw new DqliteError('USAGE', `line ${line} lists the column "${duplicate.name}" twice`);
  return named;
}

/** Normalizes a column name for lenient matching. `Ä` and `ä` then match, although SQLite treats them as different names. */
const normalizeName = (name: string): string => name.trim().toLowerCase();

/** Makes duplicate names unique by appending their positions, as sqlite3's `.import` does. */
function uniqueNames(names: readonly string[], notify: (text: string) => void): readonly string[] {
  const isUnique = (all: readonly string[]): boolean => new Set(all.map(foldCase)).size === all.length;
  if (isUnique(names)) return names;
  const isDuplicate = names.map(name => names.filter(other => foldCase(other) === foldCase(name)).length > 1);
  let renamed = names;
  for (let digits = 1; !isUnique(renamed); digits++) {
    renamed = names.map((name, i) =>
      isDuplicate[i] === true ? `${name}_${String(i + 1).padStart(digits, '0')}` : name,
    );
  }
  const changes = names.flatMap((name, i) => (isDuplicate[i] === true ? [`"${name}" to "${renamed[i]}"`] : []));
  notify(`(duplicate column names were renamed: ${changes.join(', ')})\n`);
  return renamed;
}

function separatorHint(
  [first = '', ...others]: readonly string[],
  { separator, postgresql }: HeaderOptions,
): string | undefined {
  if (postgresql === true && separator === undefined && first.includes('\t')) return TEXT_FORMAT_HINT;
  if (separator !== undefined || others.length > 0) return undefined;
  return [...SEPARATOR_HINTS].find(([character]) => first.includes(character))?.[1];
}

/** Returns whether a column has the affinity INTEGER, REAL or NUMERIC. */
function hasNumericAffinity(type: string): boolean {
  return /INT/i.test(type) || (type !== '' && !/CHAR|CLOB|TEXT|BLOB/i.test(type));
}
