/** Plain SQLite, through the API of its own package. It uses no code from this project. */

import init from '@sqlite.org/sqlite-wasm';
import { EDIT, type Step, type Value } from './workload.ts';

// The package prints a warning for each statement that fails.
Object.assign(globalThis, { sqlite3ApiConfig: { warn() {} } });
const sqlite = await init();
const { capi, oo1, wasm } = sqlite;

/** The result of a statement as an application sees it. */
export type Answer =
  | { readonly error: string; readonly code: string }
  | { readonly columns: readonly string[]; readonly rows: readonly (readonly Value[])[] }
  /** Only statements that change rows have `changes`, and only those that insert some have `lastInsertId`. */
  | { readonly changes?: number; readonly lastInsertId?: bigint };

/** Returns the result of a statement without rows. `lastInsertId` is called only if the statement has one. */
export function counted(sql: string, changes: number, lastInsertId: () => bigint): Answer {
  if (!/^(?:INSERT|REPLACE|UPDATE|DELETE|WITH)/.test(sql)) return {};
  if (!/^(?:INSERT|REPLACE)/.test(sql) || changes === 0) return { changes };
  return {
    changes,
    get lastInsertId() {
      return lastInsertId();
    },
  };
}

/** Sorts the rows of a step whose order is undefined. */
export function inOrder({ isUnordered }: Step, answer: Answer): Answer {
  if (isUnordered !== true || !('rows' in answer)) return answer;
  const keyed = answer.rows.map(row => ({ row, key: row.map(String).join('|') }));
  keyed.sort((a, b) => Number(a.key > b.key) - Number(a.key < b.key));
  return { ...answer, rows: keyed.map(({ row }) => row) };
}

/** A connection that supplies the expected results. */
export type Oracle = Pick<Reference, 'run' | 'exec' | 'inTransaction' | 'isWriting' | 'lastInsertId' | 'dataVersion'>;

export const nameOfCode = (code: number): string => capi.sqlite3_js_rc_str(code) ?? String(code);

const floatsOf = (blob: unknown): number[] => [...new Float32Array((blob as Uint8Array).slice().buffer)];
const blobOf = (text: unknown): Uint8Array => new Uint8Array(Float32Array.from(JSON.parse(text as string)).buffer);
const dot = (a: unknown, b: unknown): number => floatsOf(a).reduce((sum, x, i) => sum + x * floatsOf(b)[i]!, 0);

/** Naive versions of the search functions, which are correct for the workload's values. */
const SEARCH_FUNCTIONS: Record<string, (context: number, a: unknown, b: unknown) => Value> = {
  casefold: (_, text) => String(text).toLowerCase().replace('ß', 'ss'),
  unaccent: (_, text) => String(text).normalize('NFD').replaceAll(/\p{M}/gu, '').replace('Ł', 'L').replace('ß', 'ss'),
  regexp: (_, pattern, text) => Number(new RegExp(String(pattern), 'u').test(String(text))),
  vector: (_, text) => blobOf(text),
  vector32: (_, text) => blobOf(text),
  vector_extract: (_, blob) => JSON.stringify(floatsOf(blob)),
  vector_distance_cos: (_, a, b) => 1 - dot(a, b) / Math.sqrt(dot(a, a) * dot(b, b)),
  vector_distance_l2: (_, a, b) => Math.sqrt(dot(a, a) - 2 * dot(a, b) + dot(b, b)),
};

const COLLATIONS = ['de', 'sv', 'en-u-kn'].map(tag => {
  const textAt = (start: number, size: number): string => Buffer.from(wasm.heap8u().buffer, start, size).toString();
  const compare = (_: number, leftSize: number, left: number, rightSize: number, right: number): number =>
    textAt(left, leftSize).localeCompare(textAt(right, rightSize), tag);
  return [tag, wasm.installFunction('i(pipip)', compare)] as const;
});

let files = 0;

export class Reference {
  readonly file: string;
  readonly #db: InstanceType<typeof oo1.DB>;

  /** Opens a connection with dqlite's settings. `file`: that of another connection, or the content of a new one. */
  constructor(file?: string | Uint8Array) {
    this.file = typeof file === 'string' ? file : `/reference-${files++}.db`;
    // Exports are in WAL mode, which this build cannot open.
    if (file instanceof Uint8Array) capi.sqlite3_js_posix_create_file(this.file, file.slice().fill(1, 18, 20));
    this.#db = new oo1.DB(this.file);
    capi.sqlite3_extended_result_codes(this.#db, 1);
    this.#db.exec('PRAGMA page_size = 4096; PRAGMA foreign_keys = ON; PRAGMA journal_mode = MEMORY');
    this.#db.createFunction('twice', (_, value) => 2 * Number(value));
    for (const [name, body] of Object.entries(SEARCH_FUNCTIONS)) this.#db.createFunction(name, body);
    for (const [tag, compare] of COLLATIONS)
      capi.sqlite3_create_collation_v2(this.#db, tag, capi.SQLITE_UTF8, 0, compare, 0);
  }

  get inTransaction(): boolean {
    return capi.sqlite3_get_autocommit(this.#db) === 0;
  }

  get isWriting(): boolean {
    return capi.sqlite3_txn_state(this.#db, 'main') === capi.SQLITE_TXN_WRITE;
  }

  get lastInsertId(): bigint {
    return capi.sqlite3_last_insert_rowid(this.#db);
  }

  set lastInsertId(id: bigint) {
    capi.sqlite3_set_last_insert_rowid(this.#db, id);
  }

  /** Changes whenever another connection commits a change to the file. */
  get dataVersion(): number {
    return Number(this.#db.selectValue('PRAGMA main.data_version'));
  }

  get content(): Uint8Array {
    return capi.sqlite3_js_db_export(this.#db);
  }

  exec(sql: string): void {
    this.#db.exec(sql);
  }

  run(step: Step): Answer {
    return step.sql.startsWith(EDIT) ? this.#editSchema(step) : this.#run(step);
  }

  /** Follows SQLite's procedure for schema edits (https://sqlite.org/lang_altertable.html#otheralter). */
  #editSchema(step: Step): Answer {
    this.exec('SAVEPOINT edit; PRAGMA writable_schema = ON');
    const answer = this.#run(step);
    const version = Number(this.#db.selectValue('PRAGMA main.schema_version'));
    this.exec(`PRAGMA main.schema_version = ${version + 1}; PRAGMA writable_schema = RESET`);
    const check = this.#run({ ...step, sql: 'PRAGMA main.integrity_check(1)', parameters: [] });
    const damage = 'rows' in check ? (check.rows[0]![0] as string) : (check as { error: string }).error;
    this.exec(damage === 'ok' ? 'RELEASE edit' : 'ROLLBACK TO edit; RELEASE edit; PRAGMA writable_schema = RESET');
    const error = `the change to sqlite_schema was undone, because it would corrupt the database: ${damage}`;
    return damage === 'ok' ? answer : { error, code: 'SQLITE_ERROR' };
  }

  #run({ sql, parameters }: Step): Answer {
    let statement: ReturnType<InstanceType<typeof oo1.DB>['prepare']> | undefined;
    // Otherwise FTS5 checks data that it cached before another connection's write, and reports corruption.
    if (sql === 'PRAGMA integrity_check') {
      const tables = this.#db.selectValues("SELECT name FROM main.sqlite_schema WHERE sql LIKE '% USING fts5(%'");
      for (const name of tables) this.exec(`SELECT 1 FROM ${name as string}('x')`);
    }
    try {
      statement = this.#db.prepare(sql);
      const pointer = statement.pointer!;
      for (const [i, value] of parameters.entries()) statement.bind(i + 1, value);
      const rows: Value[][] = [];
      while (statement.step()) {
        rows.push(Array.from({ length: statement.columnCount }, (_, column) => this.#value(pointer, column)));
      }
      if (statement.columnCount > 0) return { columns: statement.getColumnNames(), rows };
      const { lastInsertId } = this;
      return counted(sql, capi.sqlite3_changes(this.#db), () => lastInsertId);
    } catch (error) {
      if (!(error instanceof sqlite.SQLite3Error)) throw error;
      return { error: capi.sqlite3_errmsg(this.#db), code: nameOfCode(capi.sqlite3_extended_errcode(this.#db)) };
    } finally {
      statement?.finalize();
    }
  }

  #value(statement: number, column: number): Value {
    const type = capi.sqlite3_column_type(statement, column);
    if (type === capi.SQLITE_NULL) return null;
    if (type === capi.SQLITE_FLOAT) return capi.sqlite3_column_double(statement, column);
    if (type === capi.SQLITE_INTEGER) return capi.sqlite3_column_int64(statement, column);
    const start = capi.sqlite3_column_blob(statement, column);
    const bytes = wasm.heap8u().slice(start, start + capi.sqlite3_column_bytes(statement, column));
    return type === capi.SQLITE_BLOB ? bytes : new TextDecoder().decode(bytes);
  }

  /** Returns the schema, all rows except those in the shadow tables of virtual tables, and the results of the checks. */
  dump(): Record<string, Answer> {
    const ask = (sql: string): Answer => this.run({ sql, parameters: [], isPlain: false });
    const tables = this.#db.selectValues(
      "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual') AND name <> 'sqlite_schema'",
    );
    return {
      schema: ask('SELECT type, name, sql FROM main.sqlite_schema ORDER BY name'),
      version: ask('PRAGMA user_version'),
      integrity: ask('PRAGMA integrity_check'),
      ...Object.fromEntries(tables.map(name => [name, ask(`SELECT * FROM main.${name as string} ORDER BY 1`)])),
    };
  }

  /** `deletes`: this is the last connection to its file. */
  close(deletes = false): void {
    this.#db.close();
    if (deletes)
      (wasm.xWrap('sqlite3__wasm_vfs_unlink', 'int', ['*', 'string']) as (vfs: number, file: string) => void)(
        0,
        this.file,
      );
  }
}
