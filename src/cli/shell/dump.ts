/**
 * Prints a database as SQL, in the format of sqlite3's `.dump`, so that both programs can load it. The server quotes
 * the values, because the protocol truncates text at a NUL. It returns them as blobs, to preserve invalid UTF-8.
 */

import { isUtf8 } from 'node:buffer';
import type { ShellQuery, ShellValue } from './session.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { isBareIdentifier } from '../../base/sql/keywords.ts';
import { foldCase, quoteName, quoteText } from '../../base/sql/quote.ts';
import { COMPUTED_MODULES, COPYABLE_MODULES, moduleOf, shadowTables } from '../../base/sql/virtual-table.ts';
import { wordsOf } from '../../base/sql/words.ts';
import { StatementSplitter } from './splitter.ts';

/** Loads the recovery module on demand, because the shell rarely needs it and it would slow down startup. */
const loadRecovery = () => import('../../recovery/index.ts');

interface DumpTarget {
  readonly query: ShellQuery;
  exec(sql: string): Promise<void>;
  write(text: string): Promise<void>;
  warn(text: string): void;
}

interface DumpedTable {
  readonly name: string;
  readonly sql: string;
  readonly module: string | undefined;
  /** Whether this is a virtual table that is dumped as its shadow tables, because its rows cannot reproduce it. */
  readonly dumpsShadowTables: boolean;
}

/** Returns the rows of a query whose columns all contain text. */
export async function queryStrings(query: ShellQuery, sql: string): Promise<string[][]> {
  const rows: ShellValue[][] = [];
  for await (const batch of (await query(sql)).batches) rows.push(...batch);
  return rows.map(row => row.map(value => (typeof value === 'string' ? value : '')));
}

/** Returns an SQL condition that is true if any column matches any of the `LIKE` patterns. */
export function likeAny(columns: readonly string[], patterns: readonly string[]): string {
  if (patterns.length === 0) return '1';
  return `(${patterns.flatMap(pattern => columns.map(column => `${column} LIKE ${quoteText(pattern)} ESCAPE '\\'`)).join(' OR ')})`;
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
  /** Write only the INSERT statements. */
  readonly dataOnly: boolean;
  /** Write newlines literally instead of as `char(10)`. Tools that convert line endings can then alter the data. */
  readonly newlines: boolean;
  /** Omit SQLite's internal tables: AUTOINCREMENT counters and ANALYZE statistics. */
  readonly noSystem: boolean;
  /** Include the rowid of each row. */
  readonly rowids: boolean;
}

/** Dumps a database as SQL. Call `run` inside a transaction, so that all queries see the same state. */
export class SqlDump {
  readonly #target: DumpTarget;
  readonly #options: DumpOptions;

  constructor(target: DumpTarget, options: DumpOptions) {
    this.#target = target;
    this.#options = options;
  }

  async run(): Promise<void> {
    const { patterns, dataOnly, noSystem } = this.#options;
    const chosen = likeAny(['tbl_name'], patterns);
    const tables = await this.#selectTables(chosen);
    // Preserve rowids if there are virtual tables: applications join FTS5 and R-Tree tables to others by rowid.
    const hasJoins = !dataOnly && tables.some(({ module }) => module !== undefined);
    await this.#writeSchema('PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n');
    let isSchemaWritable = false;
    for (const { name, sql, module, dumpsShadowTables } of tables) {
      if (/^sqlite_sequence$/i.test(name) || (noSystem && /^sqlite_/i.test(name))) continue;
      if (/^sqlite_stat\d$/i.test(name)) {
        await this.#writeSchema('ANALYZE sqlite_schema;\n');
        await this.#dumpTable(name, this.#options.rowids);
      } else if (module === undefined) {
        await this.#writeSchema(statementText(sql));
        await this.#dumpTable(name, this.#options.rowids || (hasJoins && !(await this.#hasRowidAlias(name))));
      } else if (!dumpsShadowTables) {
        await this.#writeSchema(statementText(sql));
        if (module === 'fts5') await this.#dumpFts5(name, sql);
        else if (!COMPUTED_MODULES.includes(module)) await this.#dumpTable(name, false);
      } else {
        // CREATE VIRTUAL TABLE would also create the shadow tables, which are already in this dump, so write to
        // sqlite_schema directly. Only sqlite3 can load such a dump.
        if (!isSchemaWritable) await this.#writeSchema('PRAGMA writable_schema=ON;\n');
        isSchemaWritable = true;
        const [type, text] = [quoteText('table'), quoteText(name)];
        await this.#writeSchema(
          `INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES(${type},${text},${text},0,${quoteText(sql)});\n`,
        );
      }
    }
    // Without an AUTOINCREMENT table, sqlite_sequence will not exist in the database that loads the dump.
    const hasCounter = ({ sql, module }: DumpedTable): boolean =>
      module === undefined && wordsOf(sql).some(({ keyword }) => keyword === 'autoincrement');
    if (patterns.length === 0 && !noSystem && tables.some(hasCounter)) {
      await this.#target.write('DELETE FROM sqlite_sequence;\n');
      await this.#dumpRows({ target: 'sqlite_sequence', columns: ['name', 'seq'] });
    }
    if (dataOnly) return;
    const others = await this.#queryStrings(
      `SELECT sql FROM sqlite_master WHERE type IN ('index', 'trigger', 'view') AND sql IS NOT NULL AND ${chosen} ORDER BY rowid`,
    );
    for (const [sql = ''] of others) await this.#target.write(statementText(sql));
    if (isSchemaWritable) await this.#target.write('PRAGMA writable_schema=OFF;\n');
    await this.#target.write('COMMIT;\n');
  }

  /** Returns the tables to dump. Rejects with DqliteError if the options cannot express one of them. */
  async #selectTables(chosen: string): Promise<DumpedTable[]> {
    const all = await this.#queryStrings(
      `SELECT name, sql, CAST(${chosen} AS TEXT) FROM sqlite_master WHERE type = 'table' AND sql IS NOT NULL ORDER BY rowid`,
    );
    const raw = new Set<string>();
    /** Maps each shadow table of a selected virtual table to whether the dump includes it. */
    const shadows = new Map<string, boolean>();
    for (const [name = '', sql = '', isChosen] of all) {
      if (isChosen !== '1') continue;
      const reason = await this.#unsupportedReason(name, sql);
      for (const shadow of shadowTables(name, sql)) shadows.set(shadow, reason !== undefined);
      if (reason === undefined) continue;
      if (this.#options.dataOnly) {
        throw new DqliteError('UNSUPPORTED', `${reason}, so INSERT statements cannot reproduce it`, {
          hint: 'omit --data-only, or name the other tables',
        });
      }
      raw.add(name);
      this.#target.warn(`${reason}, so only sqlite3 can load this dump. To copy the database, use export and import`);
    }
    return all
      .filter(([name = '', , isChosen]) => shadows.get(foldCase(name)) ?? isChosen === '1')
      .map(([name = '', sql = '']) => ({ name, sql, module: moduleOf(sql), dumpsShadowTables: raw.has(name) }));
  }

  /** Returns why a table cannot be dumped as its definition and its rows, or undefined. */
  async #unsupportedReason(name: string, sql: string): Promise<string | undefined> {
    const module = moduleOf(sql);
    if (module === undefined || COMPUTED_MODULES.includes(module)) return undefined;
    if (!Object.hasOwn(COPYABLE_MODULES, module)) return `the virtual table "${name}" uses the module ${module}`;
    const { fts5CopyProblem } = await loadRecovery();
    return fts5CopyProblem(
      { exec: text => this.#target.exec(text), queryStrings: text => this.#queryStrings(text) },
      name,
      sql,
    );
  }

  #queryStrings(sql: string): Promise<string[][]> {
    return queryStrings(this.#target.query, sql);
  }

  /** Writes schema statements, unless only data was requested. */
  async #writeSchema(text: string): Promise<void> {
    if (!this.#options.dataOnly) await this.#target.write(text);
  }

  async #dumpTable(name: string, withRowids: boolean): Promise<void> {
    const columns = await this.#insertableColumns(name);
    const rowid = withRowids ? await this.#rowidName(name) : undefined;
    if (rowid === undefined) return this.#dumpRows({ target: name, columns });
    return this.#dumpRows({ target: name, columns: [rowid, ...columns], into: `(${[rowid, ...columns].join(',')})` });
  }

  async #dumpFts5(name: string, sql: string): Promise<void> {
    const { indexedRowsSql } = await loadRecovery();
    const columns = ['rowid', ...(await this.#insertableColumns(name))];
    await this.#dumpRows({ target: name, from: indexedRowsSql(name, sql), columns, into: `(${columns.join(',')})` });
    // FTS5 options are set through special INSERT statements.
    const from = `${quoteName(`${name}_config`)} WHERE k <> 'version'`;
    await this.#dumpRows({ target: name, from, columns: ['k', 'v'], into: `(${quoteName(name)},rank)` });
  }

  /** Returns the columns that can be inserted: all but generated and hidden ones. */
  async #insertableColumns(table: string): Promise<string[]> {
    const names = await this.#queryStrings(`SELECT name FROM pragma_table_info(${quoteText(table)})`);
    return names.map(([name = '']) => quoteName(name));
  }

  /** Returns whether the table has an INTEGER PRIMARY KEY, which is the only kind of primary key without an index. */
  async #hasRowidAlias(table: string): Promise<boolean> {
    const found = await this.#queryStrings(
      `SELECT 'yes' FROM pragma_table_info(${quoteText(table)}) WHERE pk
       AND NOT EXISTS (SELECT 1 FROM pragma_index_list(${quoteText(table)}) WHERE origin = 'pk')`,
    );
    return found.length > 0;
  }

  /** Returns a name for the table's rowid that no column shadows; undefined if there is none. */
  async #rowidName(table: string): Promise<string | undefined> {
    const columns = await this.#queryStrings(
      `SELECT c.name FROM pragma_table_list(${quoteText(table)}) AS t, pragma_table_xinfo(t.name, 'main') AS c
       WHERE t.schema = 'main' AND NOT t.wr`,
    );
    const taken = new Set(columns.map(([name = '']) => foldCase(name)));
    return columns.length === 0 ? undefined : ['rowid', '_rowid_', 'oid'].find(name => !taken.has(name));
  }

  async #dumpRows({ target, columns, from = quoteName(target), into = '' }: RowDump): Promise<void> {
    const values = columns.map(
      // Spell out infinity, because `quote()` on older servers returns `Inf`, which is not valid SQL.
      column =>
        `CAST(CASE WHEN typeof(${column}) = 'text' AND instr(${column}, char(0)) THEN 'CAST(x''' || hex(${column}) || ''' AS TEXT)'
      WHEN typeof(${column}) = 'real' AND abs(${column}) = 9e999 THEN iif(${column} > 0, '9e999', '-9e999')
      ELSE quote(${column}) END AS BLOB)`,
    );
    const rows = await this.#target.query(`SELECT ${values.join(', ')} FROM ${from}`);
    const insert = `INSERT INTO ${isBareIdentifier(target) ? target : quoteName(target)}${into} VALUES(`;
    const literal = this.#options.newlines
      ? decodeLiteral
      : (value: ShellValue) => escapeLineBreaks(decodeLiteral(value));
    for await (const batch of rows.batches) {
      await this.#target.write(batch.map(row => `${insert}${row.map(literal).join(',')});\n`).join(''));
    }
  }
}

interface RowDump {
  /** The table to insert the rows into. */
  readonly target: string;
  /** The columns, as SQL expressions. */
  readonly columns: readonly string[];
  /** The FROM clause that selects the rows. Default: all of `target`. */
  readonly from?: string;
  /** The column list for the INSERT statement. */
  readonly into?: string;
}

/** Decodes an SQL literal that arrived as a blob. Text that is not UTF-8 is written in hex, to keep the dump valid UTF-8. */
function decodeLiteral(value: ShellValue): string {
  if (!(value instanceof Uint8Array)) return 'NULL';
  const bytes = Buffer.from(value.buffer, value.byteOffset, value.length);
  if (isUtf8(bytes)) return bytes.toString('utf8');
  const text = bytes.toString('latin1').slice(1, -1).replaceAll("''", "'");
  return `CAST(x'${Buffer.from(text, 'latin1').toString('hex')}' AS TEXT)`;
}

/** Rewrites a literal without line breaks, as sqlite3 does, because sqlite3 and text-copying tools turn CR LF into LF. */
function escapeLineBreaks(literal: string): string {
  if (!/[\r\n]/.test(literal)) return literal;
  let text = literal;
  for (const [character, code, placeholders] of LINE_ENDS) {
    if (!text.includes(character)) continue;
    const placeholder = placeholders.find(candidate => !literal.includes(candidate)) ?? unusedPlaceholder(literal);
    text = `replace(${text.replaceAll(character, placeholder)},'${placeholder}',char(${code}))`;
  }
  return text;
}

const LINE_ENDS: readonly (readonly [character: string, code: number, placeholders: readonly string[]])[] = [
  ['\r', 13, ['\\r', '\\015']],
  ['\n', 10, ['\\n', '\\012']],
];

function unusedPlaceholder(text: string): string {
  let count = 0;
  while (text.includes(`(${count})`)) count++;
  return `(${count})`;
}
