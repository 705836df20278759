/**
 * Prints a database as SQL, in the format of sqlite3's `.dump`, so that both programs can load it. The server quotes
 * the values, because the protocol truncates text at a NUL. It returns them as blobs, to preserve invalid UTF-8.
 */

import { isUtf8 } from 'node:buffer';
import type { Query, SqlValue } from './session.ts';
import { isPlainName } from '../../lib/sql/keywords.ts';
import { COPYABLE_MODULES, isContentless, moduleOf } from '../../lib/virtual-table.ts';
import { quoteName, quoteText } from '../../lib/sql/quote.ts';
import { StatementSplitter } from './splitter.ts';

type Write = (text: string) => Promise<void>;

/** Returns the rows of a query whose columns all contain text. */
export async function texts(query: Query, sql: string): Promise<string[][]> {
  const rows: SqlValue[][] = [];
  for await (const batch of (await query(sql)).batches) rows.push(...batch);
  return rows.map(row => row.map(value => (typeof value === 'string' ? value : '')));
}

/** Returns an SQL condition that is true if any column matches any of the `LIKE` patterns. */
export function likeAny(columns: readonly string[], patterns: readonly string[]): string {
  if (patterns.length === 0) return '1';
  return `(${patterns.flatMap(pattern => columns.map(column => `${column} LIKE ${quoteText(pattern)}`)).join(' OR ')})`;
}

/** Terminates a schema statement with a semicolon, on a new line if the statement ends in a comment. */
export function statementText(sql: string): string {
  const splitter = new StatementSplitter();
  splitter.push(`${sql};`);
  return splitter.next() === undefined ? `${sql}\n;\n` : `${sql};\n`;
}

/** The options of sqlite3's `.dump`. */
export interface DumpOptions {
  /** `LIKE` patterns for table names. An empty list matches everything. */
  readonly patterns: readonly string[];
  /** Only the INSERT statements. */
  readonly dataOnly: boolean;
  /** Write newlines literally instead of as `char(10)`. Programs that copy the file may then convert them. */
  readonly newlines: boolean;
  /** Omit SQLite's internal tables: AUTOINCREMENT counters and ANALYZE statistics. */
  readonly noSystem: boolean;
  /** Include the rowid of each row. */
  readonly rowids: boolean;
}

/** The caller must call `run` inside a transaction, so that all queries see the same state. */
export class SqlDump {
  readonly #query: Query;
  readonly #write: Write;
  readonly #options: DumpOptions;

  constructor(query: Query, write: Write, options: DumpOptions) {
    this.#query = query;
    this.#write = write;
    this.#options = options;
  }

  async run(): Promise<void> {
    const { patterns, dataOnly, noSystem } = this.#options;
    const chosen = likeAny(['tbl_name'], patterns);
    await this.#define('PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n');
    const tables = await texts(
      this.#query,
      `SELECT name, sql FROM sqlite_master WHERE type = 'table' AND sql IS NOT NULL AND ${chosen} ORDER BY rowid`,
    );
    const hidden = new Set(tables.flatMap(([name = '', sql = '']) => tablesBehind(name, sql)));
    let isSchemaWritable = false;
    for (const [name = '', sql = ''] of tables) {
      if (/^sqlite_sequence$/i.test(name) || hidden.has(name.toLowerCase())) continue;
      if (noSystem && /^sqlite_/i.test(name)) continue;
      if (moduleOf(sql) === undefined) {
        await this.#define(/^sqlite_stat\d$/i.test(name) ? 'ANALYZE sqlite_schema;\n' : statementText(sql));
        await this.#rows({ table: name });
      } else if (isCopyable(sql)) {
        await this.#define(statementText(sql));
        await this.#virtual(name, sql);
      } else {
        // CREATE VIRTUAL TABLE would also create the shadow tables, which are already in this dump, so write to
        // sqlite_schema directly. Only sqlite3 can load such a dump.
        if (!isSchemaWritable) await this.#define('PRAGMA writable_schema=ON;\n');
        isSchemaWritable = true;
        const [type, text] = [quoteText('table'), quoteText(name)];
        await this.#define(
          `INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES(${type},${text},${text},0,${quoteText(sql)});\n`,
        );
      }
    }
    // Without an AUTOINCREMENT table, sqlite_sequence will not exist in the database that loads the dump.
    if (patterns.length === 0 && !noSystem && tables.some(([, sql = '']) => /\bAUTOINCREMENT\b/i.test(sql))) {
      await this.#write('DELETE FROM sqlite_sequence;\n');
      await this.#rows({ table: 'sqlite_sequence', columns: ['name', 'seq'] });
    }
    if (dataOnly) return;
    const others = await texts(
      this.#query,
      `SELECT sql FROM sqlite_master WHERE type IN ('index', 'trigger', 'view') AND sql IS NOT NULL AND ${chosen} ORDER BY rowid`,
    );
    for (const [sql = ''] of others) await this.#write(statementText(sql));
    if (isSchemaWritable) await this.#write('PRAGMA writable_schema=OFF;\n');
    await this.#write('COMMIT;\n');
  }

  /** Writes schema statements, unless only data was requested. */
  async #define(text: string): Promise<void> {
    if (!this.#options.dataOnly) await this.#write(text);
  }

  async #virtual(name: string, sql: string): Promise<void> {
    if (moduleOf(sql) !== 'fts5') return this.#rows({ table: name });
    const columns = ['rowid', ...(await this.#columns(name))];
    await this.#rows({ table: name, columns, into: `(${columns.join(',')})` });
    // FTS5 options are set through special INSERT statements.
    const config = { table: `${name}_config`, columns: ['k', 'v'], where: "WHERE k <> 'version'" };
    await this.#rows({ ...config, into: `(${quoteName(name)},rank)`, target: name });
  }

  /** Returns the columns that can be inserted: all but generated and hidden ones. */
  async #columns(table: string): Promise<string[]> {
    const names = await texts(this.#query, `SELECT name FROM pragma_table_info(${quoteText(table)})`);
    return names.map(([name = '']) => quoteName(name));
  }

  /** Returns a name for the table's rowid that no column shadows; undefined if there is none. */
  async #rowid(table: string, columns: readonly string[]): Promise<string | undefined> {
    const [found] = await texts(
      this.#query,
      `SELECT 'yes' FROM pragma_table_list(${quoteText(table)}) WHERE schema = 'main' AND type = 'table' AND NOT wr`,
    );
    const taken = new Set(columns.map(column => column.toLowerCase()));
    return found === undefined ? undefined : ['rowid', '_rowid_', 'oid'].find(name => !taken.has(quoteName(name)));
  }

  async #rows(dump: RowDump): Promise<void> {
    const { table, where = '', target = table } = dump;
    let { columns, into = '' } = dump;
    if (columns === undefined) {
      columns = await this.#columns(table);
      const rowid = this.#options.rowids ? await this.#rowid(table, columns) : undefined;
      if (rowid !== undefined) {
        columns = [rowid, ...columns];
        into = `(${columns.join(',')})`;
      }
    }
    const values = columns.map(
      // Older servers quote infinity as `Inf`.
      column =>
        `CAST(CASE WHEN typeof(${column}) = 'text' AND instr(${column}, char(0)) THEN 'CAST(x''' || hex(${column}) || ''' AS TEXT)'
      WHEN typeof(${column}) = 'real' AND abs(${column}) = 9e999 THEN iif(${column} > 0, '9e999', '-9e999')
      ELSE quote(${column}) END AS BLOB)`,
    );
    const rows = await this.#query(`SELECT ${values.join(', ')} FROM ${quoteName(table)} ${where}`);
    const insert = `INSERT INTO ${isPlainName(target) ? target : quoteName(target)}${into} VALUES(`;
    const literal = this.#options.newlines ? literalOf : (value: SqlValue) => withoutLineEnds(literalOf(value));
    for await (const batch of rows.batches) {
      await this.#write(batch.map(row => `${insert}${row.map(literal).join(',')});\n`).join(''));
    }
  }
}

function isCopyable(sql: string): boolean {
  return Object.hasOwn(COPYABLE_MODULES, moduleOf(sql) ?? '') && !isContentless(sql);
}

/** Returns the shadow tables to omit because the virtual table's own rows are dumped instead. */
function tablesBehind(name: string, sql: string): string[] {
  return isCopyable(sql) ? COPYABLE_MODULES[moduleOf(sql)!]!.map(part => `${name}_${part}`.toLowerCase()) : [];
}

interface RowDump {
  readonly table: string;
  /** The columns, as SQL expressions. Default: all insertable columns. */
  readonly columns?: readonly string[];
  readonly where?: string;
  /** The table to insert the rows into, if not `table`. */
  readonly target?: string;
  /** The column list for the INSERT statement. */
  readonly into?: string;
}

/**
 * Decodes the SQL literal that the server returned as a blob. Text that is not UTF-8 is written in hexadecimal, so that
 * the dump itself is valid UTF-8.
 */
function literalOf(value: SqlValue): string {
  if (!(value instanceof Uint8Array)) return 'NULL';
  const bytes = Buffer.from(value.buffer, value.byteOffset, value.length);
  if (isUtf8(bytes)) return bytes.toString('utf8');
  const text = bytes.toString('latin1').slice(1, -1).replaceAll("''", "'");
  return `CAST(x'${Buffer.from(text, 'latin1').toString('hex')}' AS TEXT)`;
}

/**
 * Returns the same literal on one line, as sqlite3 writes it. sqlite3 turns CR LF into LF when it reads a script, and so
 * do programs that copy text.
 */
function withoutLineEnds(literal: string): string {
  if (!/[\r\n]/.test(literal)) return literal;
  let text = literal;
  for (const [character, code, marks] of LINE_ENDS) {
    if (!text.includes(character)) continue;
    const mark = marks.find(candidate => !literal.includes(candidate)) ?? unusedMark(literal);
    text = `replace(${text.replaceAll(character, mark)},'${mark}',char(${code}))`;
  }
  return text;
}

const LINE_ENDS: readonly (readonly [character: string, code: number, marks: readonly string[]])[] = [
  ['\r', 13, ['\\r', '\\015']],
  ['\n', 10, ['\\n', '\\012']],
];

function unusedMark(text: string): string {
  let count = 0;
  while (text.includes(`(${count})`)) count++;
  return `(${count})`;
}
