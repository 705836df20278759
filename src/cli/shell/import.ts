/** `.import`: inserts CSV records into a table, atomically by default. */

import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_CONSTRAINT, SQLITE_FULL, SQLITE_MISMATCH } from '../../base/lib/sqlite-codes.ts';
import { countWithNoun } from '../../base/lib/counted.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { isInterrupted, type SqlSession } from './session.ts';
import { csvRecords, type CsvOptions, type CsvRecord } from './csv.ts';
import { queryStrings } from './dump.ts';
import { checkNoHeader, columnsForNewTable, ImportColumns, isEmptyField, matchHeader } from './import-columns.ts';
import { findLayout } from './import-layout.ts';
import { checkForTextFormat, TEXT_FORMAT_HINT } from './import-postgresql.ts';
import type { CsvColumn, ImportValue, ValueOptions } from './import-values.ts';

export interface CsvImportOptions extends CsvOptions, ValueOptions {
  /** The number of leading records to skip, including empty lines. */
  readonly skip: number;
  /** Whether a header names the target columns of an existing table. */
  readonly header: boolean;
  /** The number of rows per transaction, or 0 for a single transaction. */
  readonly batch: number;
  readonly notify: (text: string) => void;
  /** Throws if the user has pressed Ctrl-C. */
  readonly checkInterrupt: () => void;
}

/** The maximum number of parameters per request that every server accepts. */
const MAX_PARAMETERS = 255;
/** Well below the 5 s after which other writes fail by default. */
const LONG_LOCK_MS = 2000;
/** Batches of this size would not shorten a smaller import, however slow it is. */
const SUGGESTED_BATCH_ROWS = 1000;
const LONG_LOCK_NOTICE = `(this import blocks the database's other writers until it commits: on a live database, use --batch ${SUGGESTED_BATCH_ROWS} outside a transaction)\n`;

/** Returns the number of inserted rows. On failure, removes the uncommitted ones, and rejects with a DqliteError that says which remain. */
export async function importRecords(
  session: SqlSession,
  table: string,
  text: AsyncGenerator<string>,
  options: CsvImportOptions,
): Promise<number> {
  // The import reads the table's columns first. Without the lock, any other commit would then make its first write fail.
  const takesLock = (await readColumns(session, `${quoteText(table)}, 'temp'`)).length === 0;
  const ownsTransaction = await session.begin({ takesLock });
  if (!ownsTransaction) await session.exec('SAVEPOINT dqlite_import');
  let noticeAtMs = takesLock && options.batch === 0 ? performance.now() + LONG_LOCK_MS : Infinity;
  let [committed, committedLine, isCommitting] = [0, 0, false];
  try {
    const existing = await readColumns(session, quoteText(table));
    const { text: replayed, header, hasTitles, ...layout } = await findLayout(text, existing, options);
    const settings = { ...options, ...layout, skip: header === undefined ? options.skip : header.ordinal - 1 };
    if (options.postgresql && layout.separator === '\t' && options.separator === undefined)
      throw new DqliteError('USAGE', 'the file has tabs', { hint: `${TEXT_FORMAT_HINT}, or add --tsv if it is CSV` });
    if (hasTitles) options.notify(`(the header is on line ${header!.line}, so the lines above it were skipped)\n`);
    const importer = new CsvImporter(session, table, existing, settings);
    for await (const record of csvRecords(replayed, settings)) {
      options.checkInterrupt();
      await importer.add(record);
      if (importer.count > SUGGESTED_BATCH_ROWS && performance.now() >= noticeAtMs) {
        options.notify(LONG_LOCK_NOTICE);
        noticeAtMs = Infinity;
      }
      if (!ownsTransaction || options.batch === 0 || importer.count - committed < options.batch) continue;
      await importer.flush();
      isCommitting = true;
      await session.commit();
      [committed, committedLine, isCommitting] = [importer.count, record.line, false];
      await session.begin({ takesLock });
    }
    await importer.end();
    isCommitting = ownsTransaction;
    await (ownsTransaction ? session.commit() : session.exec('RELEASE dqlite_import'));
    return importer.count;
  } catch (error) {
    const isFatal = session.isFatalError(error);
    if (ownsTransaction && !isFatal) await session.rollback();
    const hasEndedTransaction = !ownsTransaction && !isFatal && !(await session.rollbackTo('dqlite_import'));
    if (!(error instanceof DqliteError)) throw error;
    let outcome =
      committed > 0 ? `the first ${committed} rows were imported, up to line ${committedLine}` : 'nothing was imported';
    if (isCommitting && error.committed === 'unknown')
      outcome = `${committed > 0 ? `${outcome}, and later` : 'the'} rows may have been committed`;
    if (hasEndedTransaction) outcome += ', and the open transaction was rolled back';
    if (isInterrupted(error)) options.notify(`(${outcome})\n`);
    throw new DqliteError(error.code, `${error.message}; ${outcome}`, {
      cause: error,
      committed: error.committed,
      sqliteCode: error.sqliteCode,
      hint: error.sqliteCode === SQLITE_FULL ? 'the transaction is too large: use --batch N' : error.hint,
    });
  } finally {
    await text.return(undefined);
  }
}

async function readColumns(session: SqlSession, argumentsSql: string): Promise<CsvColumn[]> {
  const columnsSql = `SELECT name, type, CAST(pk AS TEXT) FROM pragma_table_info(${argumentsSql})`;
  const rows = await queryStrings(sql => session.query(sql), columnsSql);
  return rows.map(([name = '', type = '', key]) => ({ name, type, isKey: key !== '0' }));
}

interface BufferedRow {
  readonly line: number;
  readonly values: readonly ImportValue[];
}

class CsvImporter {
  readonly #session: SqlSession;
  readonly #table: string;
  /** Empty for a new table. */
  readonly #existing: readonly CsvColumn[];
  readonly #options: CsvImportOptions;
  /** Undefined until the header has been read. */
  #columns: ImportColumns | undefined;
  /** The lines whose fields are all empty. Spreadsheets often export such rows below a table. */
  readonly #emptyRows = { count: 0, firstLine: 0 };
  /** The empty lines of a single column. They become rows only if another row follows. */
  readonly #pendingBlankLines: CsvRecord[] = [];
  readonly #bufferedRows: BufferedRow[] = [];
  #hasWarnedOfTextFormat = false;
  count = 0;

  constructor(session: SqlSession, table: string, existing: readonly CsvColumn[], options: CsvImportOptions) {
    this.#session = session;
    this.#table = table;
    this.#existing = existing;
    this.#options = options;
    this.#columns = existing.length === 0 || options.header ? undefined : new ImportColumns(table, existing, options);
    if (existing.length > 0 || (options.decimal ?? options.dateOrder) === undefined) return;
    const message = `--decimal and --date-order apply to declared types, but table ${table} does not exist`;
    throw new DqliteError('USAGE', message, { hint: 'create the table first' });
  }

  async add(record: CsvRecord): Promise<void> {
    const { skip, header, nullText } = this.#options;
    const isEmpty = record.fields.every(isEmptyField);
    if (this.#columns === undefined) return isEmpty || record.ordinal <= skip ? undefined : this.#readHeader(record);
    if (!header && this.count === 0 && this.#existing.length > 0)
      checkNoHeader(this.#table, this.#existing, record, record.ordinal <= skip);
    if (record.ordinal <= skip) return;
    const keepsEmptyRows = nullText === '';
    if (this.#columns.names.length > 1) {
      if (record.isBlank) return;
      if (isEmpty && !keepsEmptyRows) {
        this.#emptyRows.count++;
        this.#emptyRows.firstLine ||= record.line;
        return;
      }
    } else if (record.isBlank && record.fields[0] === '' && !keepsEmptyRows) {
      const followsHeaderOrRow = header || this.#existing.length === 0 || this.count > 0;
      if (followsHeaderOrRow) this.#pendingBlankLines.push(record);
      return;
    }
    for (const blank of this.#pendingBlankLines.splice(0)) await this.#addRow(blank);
    await this.#addRow(record);
  }

  async #readHeader(record: CsvRecord): Promise<void> {
    const isNew = this.#existing.length === 0;
    const columns = isNew
      ? columnsForNewTable(record, this.#options.notify)
      : matchHeader(this.#table, this.#existing, record);
    this.#columns = new ImportColumns(this.#table, columns, this.#options);
    if (!isNew) return;
    const definitions = this.#columns.names.map(name => `${quoteName(name)} TEXT`).join(', ');
    await this.#session.exec(`CREATE TABLE ${quoteName(this.#table)} (${definitions})`);
  }

  async #addRow(record: CsvRecord): Promise<void> {
    const { postgresql, separator, notify } = this.#options;
    const warning = postgresql ? checkForTextFormat(record, separator) : undefined;
    if (warning !== undefined && !this.#hasWarnedOfTextFormat) notify(`(${warning})\n`);
    this.#hasWarnedOfTextFormat ||= warning !== undefined;
    try {
      this.#bufferedRows.push({ line: record.line, values: this.#columns!.valuesOf(record) });
    } catch (error) {
      const advice = this.#titleAdvice(record);
      if (!(error instanceof DqliteError) || advice === undefined) throw error;
      throw new DqliteError('USAGE', error.message, { hint: `${advice}; otherwise ${error.hint}` });
    }
    this.count++;
    if ((this.#bufferedRows.length + 1) * this.#columns!.names.length > MAX_PARAMETERS) await this.flush();
  }

  /** Returns what to do if a record was rejected because of a title or a header, or undefined if that is unlikely. */
  #titleAdvice({ fields, ordinal }: CsvRecord): string | undefined {
    if (this.#existing.length > 0) {
      if (this.#options.header || this.count > 0) return undefined;
      return `if this line is a title or the header row, use --header or --skip ${ordinal}`;
    }
    const { length } = this.#columns!.names;
    if (fields.length === length) return undefined;
    if (fields.length < length) return 'if the file starts with titles, use --skip';
    return `if this line is the header row, use --skip ${ordinal - 1}; if not, name each column in the header`;
  }

  async end(): Promise<void> {
    if (this.#columns === undefined && this.#existing.length === 0)
      throw new DqliteError('USAGE', `cannot create table ${this.#table}: the file has no header record`);
    if (this.#columns === undefined) this.#options.notify('(the file has no header and no rows)\n');
    await this.flush();
    const { count, firstLine } = this.#emptyRows;
    if (count > 0)
      this.#options.notify(`(skipped ${countWithNoun(count, 'row')} of empty fields, starting on line ${firstLine})\n`);
  }

  /** Inserts the buffered rows in one statement. If that fails, inserts them one by one to find the bad row. */
  async flush(rows: readonly BufferedRow[] = this.#bufferedRows.splice(0)): Promise<void> {
    if (rows.length === 0) return;
    const { names } = this.#columns!;
    const placeholders = Array(rows.length).fill(`(${names.map(() => '?').join(',')})`);
    const sql = `INSERT INTO ${quoteName(this.#table)} (${names.map(quoteName).join(',')}) VALUES ${placeholders.join(',')}`;
    const parameters = rows.flatMap(({ values }) => values);
    try {
      await this.#session.exec(sql, parameters);
    } catch (cause) {
      if (!isValueError(cause)) throw cause;
      if (rows.length > 1 && (await this.#wasUndoneAlone(cause))) for (const row of rows) await this.flush([row]);
      const where = rows.length > 1 ? `lines ${rows[0]!.line} to ${rows.at(-1)!.line}` : `line ${rows[0]!.line}`;
      const hasEmpty = rows.length === 1 && parameters.includes('') && this.#options.nullText === undefined;
      const hint = cause.hint ?? (hasEmpty ? "use --null '' if empty fields mean NULL" : undefined);
      throw new DqliteError(cause.code, `${where}: ${cause.message}`, { cause, sqliteCode: cause.sqliteCode, hint });
    }
  }

  /** After a conflict with ROLLBACK, each retry would commit. After one with FAIL, the statement's first rows remain. */
  async #wasUndoneAlone({ code }: DqliteError): Promise<boolean> {
    if (code === 'USAGE') return true;
    if (await this.#session.detectRollback()) return false;
    return (await queryStrings(sql => this.#session.query(sql), 'SELECT CAST(changes() AS TEXT)'))[0]![0] === '0';
  }
}

/** Returns whether an error concerns a single row: a constraint violation, a type mismatch or unsendable text. */
function isValueError(error: unknown): error is DqliteError {
  if (!(error instanceof DqliteError)) return false;
  return error.code === 'USAGE' || [SQLITE_CONSTRAINT, SQLITE_MISMATCH].includes((error.sqliteCode ?? 0) & 0xff);
}
