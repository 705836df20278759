/**
 * An empty in-memory database with the same schema as the replicated one. The driver compiles statements against it to
 * learn their errors, columns and parameters without a round trip. This works even for tables that the open transaction
 * has just created.
 */

import { definitionKeyOf, SqlFailure, type UserDefinition } from '../connection.ts';
import { MemoryConnection } from '../memory/connection.ts';
import { withSetting } from './settings.ts';

/** A table, index, trigger or view. */
export interface SchemaDefinition {
  readonly sql: string;
  readonly isTemporary: boolean;
}

export const SCHEMA_QUERY = `SELECT sql, 0 FROM sqlite_schema WHERE sql IS NOT NULL
  UNION ALL SELECT sql, 1 FROM sqlite_temp_schema WHERE sql IS NOT NULL`;

type MemoryStatement = ReturnType<MemoryConnection['compile']>;

/** Matches the error for tables that SQLite has already created, such as the shadow tables of a full-text index. */
const ALREADY_EXISTS = /already exists/;
/** Matches the start of a definition in `sqlite_schema`, where SQLite writes the keywords in upper case and omits TEMP. */
const CREATE_PREFIX = /^CREATE (?:UNIQUE |VIRTUAL )?\w+ /;
const SCHEMA_PROTECTED_MESSAGE = 'table sqlite_master may not be modified';
const IS_BUILT_IN_QUERY = `SELECT 1 FROM (SELECT name FROM pragma_function_list UNION ALL SELECT name FROM pragma_module_list)
  WHERE name = ? COLLATE NOCASE`;

/**
 * Orders definitions for creation. Virtual tables must precede their shadow tables, but VACUUM lists them in the
 * opposite order in `sqlite_schema`. Temporary objects come last, because they hide other objects of the same name.
 */
const creationRankOf = ({ sql, isTemporary }: SchemaDefinition): number =>
  (isTemporary ? 2 : 0) + (sql.startsWith('CREATE VIRTUAL ') ? 0 : 1);

export class SchemaCopy {
  readonly #loadDefinitions: (isNewest: boolean) => SchemaDefinition[];
  readonly #readsMayBeStale: boolean;
  /** User functions, virtual tables and settings, which are reapplied whenever the copy is rebuilt. */
  readonly #userDefinitions = new Map<string, UserDefinition>();
  #settings: readonly string[] = [];
  #definitions: readonly string[] = [];
  #connection: MemoryConnection | undefined = undefined;
  #schemalessConnection: MemoryConnection | undefined = undefined;
  /** Whether the copy is incomplete, because this thread's SQLite rejected a definition. */
  #isPartial = false;
  /** Whether the schema came from the leader. The local replica may be missing recent schema changes. */
  #isFromLeader = false;

  /** `loadDefinitions` returns the schema. It may be stale unless `isNewest` is set. */
  constructor(loadDefinitions: (isNewest: boolean) => SchemaDefinition[], readsMayBeStale: boolean) {
    this.#loadDefinitions = loadDefinitions;
    this.#readsMayBeStale = readsMayBeStale;
  }

  /** The SQL of all tables, indexes, triggers and views. */
  get definitions(): readonly string[] {
    this.#ensureConnection(false);
    return this.#definitions;
  }

  /** Whether schema edits are enabled, so that an UPDATE of `sqlite_schema` can change the schema. */
  get isSchemaWritable(): boolean {
    return this.#settings.includes('PRAGMA dqlite_writable_schema = ON');
  }

  /** Discards the copy. Must be called whenever the schema may have changed. */
  invalidate(): void {
    this.#connection?.close();
    this.#connection = undefined;
  }

  /** Compiles against the copy. Returns undefined if only the leader can compile it. Throws SqlFailure or RangeError. */
  compile(sql: string, isRead: boolean): MemoryStatement | undefined {
    const needsNewest = !isRead || !this.#readsMayBeStale;
    const isNew = this.#connection === undefined;
    try {
      return this.#ensureConnection(false).compile(sql);
    } catch (error) {
      if (!(error instanceof SqlFailure)) throw error;
      if (error.message === SCHEMA_PROTECTED_MESSAGE && this.isSchemaWritable) return undefined;
      // Another connection may have changed the schema.
      if (!isNew || (needsNewest && !this.#isFromLeader)) return this.#reloadAndCompile(sql, needsNewest);
      if (this.#isPartial) return undefined;
      throw error;
    }
  }

  #reloadAndCompile(sql: string, isNewest: boolean): MemoryStatement | undefined {
    this.invalidate();
    try {
      return this.#ensureConnection(isNewest).compile(sql);
    } catch (error) {
      if (error instanceof SqlFailure && this.#isPartial) return undefined;
      throw error;
    }
  }

  compileSchemaless(sql: string): MemoryStatement {
    return this.#emptyConnection.compile(sql);
  }

  get #emptyConnection(): MemoryConnection {
    return (this.#schemalessConnection ??= new MemoryConnection());
  }

  /** Whether SQLite has a function or a virtual table module of this name. */
  isBuiltIn(name: string): boolean {
    return this.#emptyConnection.rows(this.compileSchemaless(IS_BUILT_IN_QUERY), [name], false, 1).rows.length > 0;
  }

  /** Throws SQLITE_READONLY unless IF NOT EXISTS or IF EXISTS makes the CREATE or DROP a no-op. */
  checkIsNoOp(sql: string): void {
    this.invalidate();
    try {
      this.#ensureConnection(true).exec(`PRAGMA query_only = ON; ${sql}`);
    } finally {
      this.invalidate();
    }
  }

  close(): void {
    this.invalidate();
    this.#schemalessConnection?.close();
  }

  define(definition: UserDefinition): void {
    this.#ensureConnection(false).define(definition);
    this.#userDefinitions.set(definitionKeyOf(definition), definition);
    // A schema object that failed to compile without this function or module may compile now.
    if (this.#isPartial) this.invalidate();
  }

  /** Applies a connection setting. Some affect compilation: with `foreign_keys = OFF`, more statements compile. */
  applySetting(pragma: string): void {
    this.#settings = withSetting(this.#settings, pragma);
    this.#connection?.exec(pragma);
  }

  #ensureConnection(isNewest: boolean): MemoryConnection {
    if (this.#connection !== undefined) return this.#connection;
    this.#isPartial = false;
    const objects = this.#loadDefinitions(isNewest).toSorted((a, b) => creationRankOf(a) - creationRankOf(b));
    const connection = new MemoryConnection();
    for (const definition of this.#userDefinitions.values()) connection.define(definition);
    connection.withRelaxedChecks(() => {
      for (const { sql, isTemporary } of objects) {
        try {
          connection.exec(isTemporary ? sql.replace(CREATE_PREFIX, '$&temp.') : sql);
        } catch (error) {
          if (!(error instanceof SqlFailure) || !ALREADY_EXISTS.test(error.message)) this.#isPartial = true;
        }
      }
    });
    for (const pragma of this.#settings) connection.exec(pragma);
    this.#definitions = objects.map(({ sql }) => sql);
    this.#isFromLeader = isNewest;
    this.#connection = connection;
    return connection;
  }
}
