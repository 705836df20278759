/** Maps the fields of CSV records to the columns of a table. */

import { DqliteError } from '../../base/lib/errors.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { foldCase } from '../../base/sql/quote.ts';
import type { CsvRecord } from './csv.ts';
import { converterFor, type CsvColumn, type ImportValue, type ValueOptions } from './import-values.ts';

export const isEmptyField = (field: string): boolean => field.trim() === '';

/** Normalizes a column name for lenient matching. `Ä` and `ä` then match, although SQLite treats them as different names. */
export const nameKey = (name: string): string => name.normalize().toLowerCase();
const trimmedKey = (name: string): string => nameKey(name).trim();

export const withoutTrailingEmpty = (fields: readonly string[]): readonly string[] =>
  fields.slice(0, fields.findLastIndex(field => !isEmptyField(field)) + 1);

export class ImportColumns {
  readonly names: readonly string[];
  readonly #table: string;
  readonly #columns: readonly (CsvColumn | undefined)[];
  readonly #converters: readonly (ReturnType<typeof converterFor> | undefined)[];

  /** `columns` has an element for each field, which is undefined if the header gives the field no name. */
  constructor(table: string, columns: readonly (CsvColumn | undefined)[], options: ValueOptions) {
    this.names = columns.flatMap(column => column?.name ?? []);
    this.#table = table;
    this.#columns = columns;
    this.#converters = columns.map(column => column && converterFor(column, options));
  }

  /** Returns the value for each name. Throws DqliteError USAGE. */
  valuesOf({ fields, line, areQuoted }: CsvRecord): readonly ImportValue[] {
    const { length } = this.#columns;
    if (fields.length !== length && (fields.length < length || !fields.slice(length).every(isEmptyField))) {
      const message = `line ${line} has ${countWithNoun(fields.length, 'field')}, but ${this.#table} expects ${length}`;
      const remedy =
        fields.length < length ? 'complete or remove the line' : 'quote the fields that contain the separator';
      throw new DqliteError('USAGE', message, { hint: `${remedy}, or use another --separator` });
    }
    const values: ImportValue[] = [];
    for (const [i, convert] of this.#converters.entries()) {
      try {
        if (convert !== undefined) values.push(convert(fields[i]!, areQuoted[i]!));
        else if (!isEmptyField(fields[i]!))
          throw new DqliteError('USAGE', 'the header has no name for this column', {
            hint: 'name or remove the column',
          });
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        const column = convert === undefined ? i + 1 : `"${this.#columns[i]!.name}"`;
        throw new DqliteError('USAGE', `line ${line}, column ${column}: ${error.message}`, { hint: error.hint });
      }
    }
    return values;
  }
}

/** Returns a new table's columns. Throws DqliteError USAGE if the record is no header. */
export function columnsForNewTable({ fields, line, ordinal }: CsvRecord, notify: (text: string) => void): CsvColumn[] {
  const names = withoutTrailingEmpty(fields);
  const missing = names.filter(isEmptyField).length;
  if (missing > 1) {
    throw new DqliteError('USAGE', `line ${line} is missing ${missing} of ${names.length} column names`, {
      hint: `if this line is a title above the header row, use --skip ${ordinal}; for columns without names, create the table first`,
    });
  }
  if (names.some(name => name !== name.trim()))
    notify('(some column names have leading or trailing spaces: see --trim)\n');
  return uniqueNames(names, notify).map(name => ({ name, type: 'TEXT' }));
}

/** Returns the column that each field of a header names. Throws DqliteError USAGE. */
export function matchHeader(
  table: string,
  columns: readonly CsvColumn[],
  { fields, line }: CsvRecord,
): (CsvColumn | undefined)[] {
  const named = withoutTrailingEmpty(fields).map(field => {
    const column =
      columns.find(({ name }) => foldCase(name) === foldCase(field)) ??
      columns.find(({ name }) => trimmedKey(name) === trimmedKey(field));
    if (column !== undefined || isEmptyField(field)) return column;
    throw new DqliteError('USAGE', `line ${line}: ${table} has no column "${field}"`, {
      hint: `its writable columns are ${columns.map(({ name }) => name).join(', ')}`,
    });
  });
  const duplicate = named.find((column, i) => column !== undefined && named.indexOf(column) < i);
  if (duplicate !== undefined)
    throw new DqliteError('USAGE', `line ${line} lists the column "${duplicate.name}" twice`);
  return named;
}

/** For an import by position. Throws DqliteError USAGE if the first row is a header, or if a skipped header has another order. */
export function checkNoHeader(
  table: string,
  columns: readonly CsvColumn[],
  record: CsvRecord,
  isSkipped: boolean,
): void {
  const names = columns.map(({ name }) => trimmedKey(name));
  const given = withoutTrailingEmpty(record.fields).map(trimmedKey);
  if (given.length !== names.length || !names.every(name => given.includes(name))) return;
  const isReordered = given.some((name, i) => name !== names[i]);
  if (isSkipped && !isReordered) return;
  const problem = isReordered ? `lists the columns in a different order than ${table}` : 'has the column names';
  throw new DqliteError('USAGE', `line ${record.line} ${problem}`, {
    hint: `use --header to match columns by name${isSkipped ? ', and omit --skip' : ''}`,
  });
}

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
