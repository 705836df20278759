/** `.import`: inserts CSV records into a table, atomically by default. */

import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_CONSTRAINT, SQLITE_FULL, SQLITE_MISMATCH } from '../../base/lib/sqlite-codes.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import type { SqlSession } from './session.ts';
import { csvRecords, type CsvOptions, type CsvRecord } from './csv.ts';
import { queryStrings } from './dump.ts';
import { columnsForExistingTable, columnsForNewTable } from './import-columns.ts';
import type { CsvColumn, HeaderOptions, ImportColumns } from './import-columns.ts';
import type { ImportValue } from './import-postgresql.ts';

export interface CsvImportOptions extends CsvOptions, HeaderOptions {
  /** The number of leading records to skip. */
  readonly skip: number;
  /** The number of rows per transaction, or 0 for a single transaction. */
  readonly batch: number;
  /** Throws if the user has pressed Ctrl-C. */
  readonly checkInterrupt: () => void;
  /** Called for each record once an import without batches has held the write lock for long. */
  readonly onLongLock: () => void;
}

/** The maximum number of parameters per request that every server accepts. */
const MAX_PARAMETERS = 255;
/** Well below the 5 s after which other writes fail by default. */
const LONG_LOCK_MS = 2000;
/** Batches of this size would not shorten a smaller import, however slow it is. */
export const SUGGESTED_BATCH_ROWS = 1000;

/**
 * Inserts CSV records and returns their count. A missing table is created with TEXT columns named after the first
 * record. On failure, rolls back the current transaction and rejects with a DqliteError that includes the line number.
 */
export async function importRecords(
  session: SqlSession,
  table: string,
  text: AsyncIterable<string>,
  options: CsvImportOptions,
): Promise<number> {
  const importer = new CsvImporter(session, table, options);
  // The import reads the table's columns first. Without the lock, any other commit would then make its first write fail.
  const takesLock = !(await isTemporary(session, table));
  const ownsTransaction = await session.begin({ takesLock });
  const startMs = performance.now();
  try {
    for await (const record of csvRecords(text, options)) {
      options.checkInterrupt();
      await importer.add(record);
      const needsBatches = takesLock && options.batch === 0 && importer.count > SUGGESTED_BATCH_ROWS;
      if (needsBatches && performance.now() - startMs >= LONG_LOCK_MS) options.onLongLock();
      if (ownsTransaction && options.batch > 0 && importer.count % options.batch === 0) {
        await importer.flush();
        await session.commit();
        importer.committed = importer.count;
        await session.begin({ takesLock });
      }
    }
    await importer.end();
    if (ownsTransaction) await session.commit();
    return importer.count;
  } catch (error) {
    if (session.isFatalError(error)) throw error;
    if (ownsTransaction) await session.rollback();
    const kept = importer.committed > 0 ? `; the first ${importer.committed} rows were imported` : '';
    const undone = ownsTransaction && kept === '' && importer.hasBegun ? '; nothing was imported' : kept;
    throw error instanceof DqliteError
      ? new DqliteError(error.code, `${error.message}${undone}`, {
          cause: error,
          sqliteCode: error.sqliteCode,
          hint: error.sqliteCode === SQLITE_FULL ? 'the transaction is too large: use --batch N' : error.hint,
        })
      : error;
  }
}

async function isTemporary(session: SqlSession, table: string): Promise<boolean> {
  const columnsSql = `SELECT name FROM pragma_table_info(${quoteText(table)}, 'temp')`;
  return (await queryStrings(sql => session.query(sql), columnsSql)).length > 0;
}

class CsvImporter {
  readonly #session: SqlSession;
  readonly #table: string;
  readonly #options: CsvImportOptions;
  #columns: ImportColumns | undefined = undefined;
  #skippedCount = 0;
  #lastSkipped: CsvRecord | undefined = undefined;
  /** The number of rows whose fields are all empty. Spreadsheets often export such rows below a table. */
  #emptyRowCount = 0;
  #firstEmptyLine = 0;
  /** The number of pending empty lines. They become rows only if another row follows. */
  #pendingBlankLines = 0;
  #bufferedRows: { readonly line: number; readonly values: readonly ImportValue[] }[] = [];
  count = 0;
  committed = 0;

  constructor(session: SqlSession, table: string, options: CsvImportOptions) {
    this.#session = session;
    this.#table = table;
    this.#options = options;
  }

  get hasBegun(): boolean {
    return this.#columns !== undefined;
  }

  async add(record: CsvRecord): Promise<void> {
    if (this.#columns === undefined) {
      if (record.isBlank) return;
      if (this.#skippedCount < this.#options.skip) {
        this.#skippedCount++;
        this.#lastSkipped = record;
        return;
      }
      if (await this.#prepareTable(record)) return;
    }
    const columns = this.#columns!;
    // In a single-column table, an empty line is an empty value, unless only empty lines follow.
    const isEmptyLine = record.isBlank || (record.fields.length === 1 && record.areNull?.[0] === true);
    if (isEmptyLine && columns.names.length > 1) return;
    if (record.isBlank && record.fields[0] === '') {
      this.#pendingBlankLines++;
      return;
    }
    for (; this.#pendingBlankLines > 0; this.#pendingBlankLines--) {
      await this.#addRow(columns, { fields: [''], line: record.line - this.#pendingBlankLines, isBlank: true });
    }
    await this.#addRow(columns, record);
  }

  async #addRow(columns: ImportColumns, record: CsvRecord): Promise<void> {
    const values = columns.valuesOf(record);
    if (values.length > 1 && values.every(value => value === '') && this.#emptyRowCount++ === 0) {
      this.#firstEmptyLine = record.line;
    }
    this.#bufferedRows.push({ line: record.line, values });
    this.count++;
    if ((this.#bufferedRows.length + 1) * columns.names.length > MAX_PARAMETERS) await this.flush();
  }

  async end(): Promise<void> {
    if (this.#columns === undefined && (await this.#readTableColumns()).length === 0) {
      throw new DqliteError('USAGE', `cannot create table ${this.#table}: the file has no header record`);
    }
    await this.flush();
    this.#columns?.end();
    if (this.#emptyRowCount > 0) {
      const rows = countWithNoun(this.#emptyRowCount, 'row has', 'rows have');
      this.#options.notify(`(${rows} only empty fields, starting on line ${this.#firstEmptyLine})\n`);
    }
  }

  /** Finds or creates the table. Returns whether the record is a header rather than a row. */
  async #prepareTable(record: CsvRecord): Promise<boolean> {
    const existing = await this.#readTableColumns();
    const isNew = existing.length === 0;
    const columns = isNew
      ? columnsForNewTable(this.#table, record, this.#skippedCount, this.#options)
      : columnsForExistingTable(this.#table, existing, record, this.#lastSkipped, this.#options);
    if (isNew) {
      const definitions = columns.names.map(name => `${quoteName(name)} TEXT`).join(', ');
      await this.#session.exec(`CREATE TABLE ${quoteName(this.#table)} (${definitions})`);
    }
    this.#columns = columns;
    return isNew || this.#options.header;
  }

  /** Inserts the buffered rows in one statement. If that fails, inserts them one by one to find the bad row. */
  async flush(): Promise<void> {
    const rows = this.#bufferedRows;
    if (rows.length === 0) return;
    this.#bufferedRows = [];
    try {
      await this.#insert(rows.map(row => row.values));
    } catch (error) {
      if (!isValueError(error)) throw error;
      for (const { line, values } of rows) {
        try {
          await this.#insert([values]);
        } catch (cause) {
          if (!(cause instanceof DqliteError) || this.#session.isFatalError(cause)) throw cause;
          const { code, message, sqliteCode, hint = this.#columns!.hintFor(values) } = cause;
          throw new DqliteError(code, `line ${line}: ${message}`, { cause, sqliteCode, hint });
        }
      }
    }
  }

  async #readTableColumns(): Promise<CsvColumn[]> {
    const rows = await queryStrings(
      sql => this.#session.query(sql),
      `SELECT name, type FROM pragma_table_info(${quoteText(this.#table)})`,
    );
    return rows.map(([name = '', type = '']) => ({ name, type }));
  }

  async #insert(rows: readonly (readonly ImportValue[])[]): Promise<void> {
    const { names } = this.#columns!;
    const row = `(${names.map(() => '?').join(',')})`;
    await this.#session.exec(
      `INSERT INTO ${quoteName(this.#table)} (${names.map(quoteName).join(',')}) VALUES ${rows.map(() => row).join(',')}`,
      rows.flat(),
    );
  }
}

/** Returns whether an error concerns a single row: a constraint violation, a type mismatch or unsendable text. */
function isValueError(error: unknown): boolean {
  if (!(error instanceof DqliteError)) return false;
  return error.code === 'USAGE' || [SQLITE_CONSTRAINT, SQLITE_MISMATCH].includes((error.sqliteCode ?? 0) & 0xff);
}
