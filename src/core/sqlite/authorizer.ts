/**
 * Authorizes client statements. While SQLite compiles a statement, it calls the authorizer for each action in it. Actions
 * that would break replication or reach outside the database fail with error 23, `not authorized` (wire spec section 6.2;
 * design rules, "Hostile SQL" and "The page store and its VFS"). The authorizer also collects flags, such as whether the
 * statement uses or changes the state of a client's dedicated connection. Autocommit reads that do neither run on
 * connections that all clients share.
 */

import { SQLITE_OK } from '../../base/lib/sqlite-codes.ts';
import { parsePragmaBoolean } from '../../base/sql/pragma.ts';
import { foldCase, quoteName } from '../../base/sql/quote.ts';
import { STORAGE_PRAGMAS } from '../../base/sql/storage-pragmas.ts';
import {
  ACTION_ATTACH,
  ACTION_CREATE_TEMP_INDEX,
  ACTION_CREATE_TEMP_VIEW,
  ACTION_DELETE,
  ACTION_DETACH,
  ACTION_DROP_TEMP_INDEX,
  ACTION_DROP_TEMP_VIEW,
  ACTION_FUNCTION,
  ACTION_INSERT,
  ACTION_PRAGMA,
  ACTION_READ,
  ACTION_RECURSIVE,
  ACTION_SAVEPOINT,
  ACTION_SELECT,
  ACTION_TRANSACTION,
  ACTION_UPDATE,
  DEFINITION_ACTIONS,
  AUTHORIZER_DENY,
  AUTHORIZER_IGNORE,
} from './constants.ts';
import type { Heap } from './internals/heap.ts';
import type { Pointer } from './internals/wasm.ts';

const ACTION_CREATE_VTABLE = 29;

/** The statement needs the client's dedicated connection. */
export const STMT_DEDICATED = 1;
/** The statement leaves state on the client's dedicated connection: temporary objects or settings. */
export const STMT_LEAVES_STATE = 2;
/** The statement is `PRAGMA journal_mode` without a value. dqlite answers `wal`. */
export const STMT_JOURNAL_MODE = 4;
/** The statement is `PRAGMA delete_database` (wire spec section 5.12). */
export const STMT_DELETE_DATABASE = 8;

/** The statement may write although SQLite calls it read-only (design rules, "Write tickets"). */
export const STMT_MAY_WRITE = 16;

/** The statement is a pragma. SQLite may compute its result at compile time. */
export const STMT_PRAGMA = 32;

/** The statement writes only to the client's temporary tables, so it does not need the database's write lock. */
export const STMT_ONLY_TEMPORARY = 64;

/** The statement uses random numbers, so its result is not deterministic. */
export const STMT_RANDOM = 128;

/** The statement reads a full-text table, uses a locale collation or checks the whole database, so it counts as slow from the start. */
export const STMT_NEEDS_RUNNER = 256;

/** The statement creates or alters a table, index, view or trigger. */
export const STMT_DEFINES_SCHEMA = 512;

/** The statement changes a connection setting that is stored in `SqlConnection.flags` or does not affect results. */
export const STMT_SETTING = 1024;

/** The statement is an integrity check, which would report an unreadable page as corruption. */
export const STMT_INTEGRITY_CHECK = 2048;

/** The statement may change rows of other tables through foreign key actions, such as ON DELETE CASCADE. */
export const STMT_FOREIGN_KEY_ACTION = 4096;

/** The statement updates definitions in `sqlite_schema` (design rules, "Schema edits"). */
export const STMT_EDITS_SCHEMA = 8192;

/** The statement reads `sqlite_stmt` or a pragma table, whose rows can differ between connections. */
export const STMT_INTROSPECTS = 16_384;

/** The statement reads one of `THREAD_LOCAL_TABLES`. */
export const STMT_THREAD_LOCAL = 32_768;

/** The statement is `PRAGMA secure_delete`, which always returns 0 (design rules, "Secure delete"). */
export const STMT_SECURE_DELETE = 65_536;

/** The pragma that allows schema edits on a connection. SQLite itself ignores it, like every unknown pragma. */
const SCHEMA_EDITS_PRAGMA = 'dqlite_writable_schema';

/** Flags that do not affect which connection runs an autocommit write. */
export const CONNECTION_INDEPENDENT_FLAGS: number =
  STMT_RANDOM | STMT_NEEDS_RUNNER | STMT_INTEGRITY_CHECK | STMT_FOREIGN_KEY_ACTION;

/** Actions that never count as a write to the database, regardless of the schema that they refer to. */
const NON_WRITING_ACTIONS: ReadonlySet<number> = new Set([
  ACTION_READ,
  ACTION_SELECT,
  ACTION_RECURSIVE,
  ACTION_FUNCTION,
  ACTION_PRAGMA,
  ACTION_TRANSACTION,
  ACTION_SAVEPOINT,
]);

/** Whether the action is a change to the rows of a table, by the statement itself or by a trigger. */
export const isRowChange = (action: number): boolean =>
  action === ACTION_INSERT || action === ACTION_UPDATE || action === ACTION_DELETE;

/** Limit for the page cache that a client can set for its connection. */
const MAX_CACHE_BYTES = 16 * 1024 * 1024;

/** Pragmas that read the database, or change it for all clients. They leave no state on the connection, except `autoVacuumSetting`. */
const STATELESS_PRAGMAS: ReadonlySet<string> = new Set([
  'application_id',
  'auto_vacuum',
  'collation_list',
  'compile_options',
  'database_list',
  'encoding',
  'foreign_key_list',
  'freelist_count',
  'function_list',
  'incremental_vacuum',
  'index_info',
  'index_list',
  'index_xinfo',
  'module_list',
  'optimize',
  'page_count',
  'pragma_list',
  'schema_version',
  'table_info',
  'table_list',
  'table_xinfo',
  'user_version',
]);

/** Pragmas that read the whole database. */
const CHECK_PRAGMAS: ReadonlySet<string> = new Set(['foreign_key_check', 'integrity_check', 'quick_check']);

/** Settings that can be copied to another connection, because they are in `SqlConnection.flags`. */
const PORTABLE_SETTINGS: ReadonlySet<string> = new Set([
  'automatic_index',
  'cell_size_check',
  'defer_foreign_keys',
  SCHEMA_EDITS_PRAGMA,
  'foreign_keys',
  'ignore_check_constraints',
  'legacy_alter_table',
  'query_only',
  'recursive_triggers',
  'reverse_unordered_selects',
  'trusted_schema',
]);

/** Pragmas that set a field of a database's header, which is connection state in any database other than `main`. */
const HEADER_PRAGMAS: ReadonlySet<string> = new Set(['application_id', 'auto_vacuum', 'user_version']);

/** Tables that have other rows on a runner, even if the client has changed only portable settings. */
const THREAD_LOCAL_TABLES: ReadonlySet<string> = new Set([
  'pragma_cache_size',
  'pragma_cache_spill',
  'pragma_data_version',
  'pragma_journal_mode',
  'pragma_journal_size_limit',
  'sqlite_stmt',
]);

/** Functions whose value depends on the connection. */
const SESSION_FUNCTIONS: ReadonlySet<string> = new Set(['last_insert_rowid', 'changes', 'total_changes']);

export interface Authorization {
  /** SQLITE_OK, AUTHORIZER_DENY, or AUTHORIZER_IGNORE, which makes a pragma do nothing. */
  readonly decision: number;
  readonly sqlFlags: number;
  /** Internal SQL that runs in place of a pragma. */
  readonly substitute?: string;
}

const ALLOWED: Authorization = { decision: SQLITE_OK, sqlFlags: 0 };
const DENIED: Authorization = { decision: AUTHORIZER_DENY, sqlFlags: 0 };
const ALLOW_DEDICATED: Authorization = { decision: SQLITE_OK, sqlFlags: STMT_DEDICATED };
const ALLOW_INTROSPECTION: Authorization = { decision: SQLITE_OK, sqlFlags: STMT_DEDICATED | STMT_INTROSPECTS };
const ALLOW_THREAD_LOCAL: Authorization = {
  decision: SQLITE_OK,
  sqlFlags: ALLOW_INTROSPECTION.sqlFlags | STMT_THREAD_LOCAL,
};
const ALLOW_PRAGMA: Authorization = { decision: SQLITE_OK, sqlFlags: STMT_DEDICATED | STMT_PRAGMA };
const IGNORE_PRAGMA: Authorization = { ...ALLOW_PRAGMA, decision: AUTHORIZER_IGNORE };
const ALLOW_WRITE_PRAGMA: Authorization = {
  decision: SQLITE_OK,
  sqlFlags: STMT_DEDICATED | STMT_PRAGMA | STMT_MAY_WRITE,
};
const ALLOW_DDL: Authorization = { decision: SQLITE_OK, sqlFlags: STMT_DEFINES_SCHEMA };
const ALLOW_CHECK: Authorization = { decision: SQLITE_OK, sqlFlags: STMT_NEEDS_RUNNER | STMT_INTEGRITY_CHECK };
const ALLOW_RANDOM: Authorization = { decision: SQLITE_OK, sqlFlags: STMT_RANDOM };
const ALLOW_STATEFUL: Authorization = { decision: SQLITE_OK, sqlFlags: STMT_DEDICATED | STMT_LEAVES_STATE };
const ALLOW_SETTING: Authorization = {
  decision: SQLITE_OK,
  sqlFlags: STMT_DEDICATED | STMT_LEAVES_STATE | STMT_SETTING,
};
const ALLOW_TEMPORARY: Authorization = {
  decision: SQLITE_OK,
  sqlFlags: STMT_DEDICATED | STMT_LEAVES_STATE | STMT_ONLY_TEMPORARY,
};

/** Returns the decision and the flags for one action. The arguments are those of SQLite's callback, and can be null pointers. */
export function authorize(heap: Heap, action: number, first: Pointer, second: Pointer, schema: Pointer): Authorization {
  switch (action) {
    case ACTION_READ:
      return authorizeTable(heap, first, schema, ALLOW_STATEFUL);
    case ACTION_INSERT:
      // `CREATE TRIGGER temp.name` on a main table can be recognized as temporary only by its insert into the temp schema.
      return isTempSchema(heap, schema) && readLowercase(heap, first) === 'sqlite_temp_master'
        ? ALLOW_TEMPORARY
        : authorizeTable(heap, first, schema, ALLOW_TEMPORARY);
    case ACTION_UPDATE:
    case ACTION_DELETE:
      return authorizeTable(heap, first, schema, ALLOW_TEMPORARY);
    case ACTION_FUNCTION:
      return authorizeFunction(readLowercase(heap, second));
    case ACTION_PRAGMA:
      if (second !== 0 && isTempSchema(heap, schema) && HEADER_PRAGMAS.has(readLowercase(heap, first)))
        return ALLOW_STATEFUL;
      return authorizePragma(
        readLowercase(heap, first),
        second === 0 ? undefined : readLowercase(heap, second),
        heap.string(schema),
      );
    case ACTION_TRANSACTION:
    case ACTION_SAVEPOINT:
      return ALLOW_DEDICATED;
    case ACTION_ATTACH:
      // Allow only the unnamed temporary database, which VACUUM also attaches. VACUUM INTO names a file.
      return first !== 0 && heap.bytes[first] === 0 ? ALLOW_STATEFUL : DENIED;
    case ACTION_DETACH:
      return ALLOW_STATEFUL;
    case ACTION_CREATE_VTABLE:
      return readLowercase(heap, second) === 'sqlite_dbpage'
        ? DENIED
        : isTempSchema(heap, schema)
          ? ALLOW_TEMPORARY
          : ALLOW_DDL;
    default: {
      const temporary =
        (action >= ACTION_CREATE_TEMP_INDEX && action <= ACTION_CREATE_TEMP_VIEW) ||
        (action >= ACTION_DROP_TEMP_INDEX && action <= ACTION_DROP_TEMP_VIEW);
      if (temporary || isTempSchema(heap, schema)) return ALLOW_TEMPORARY;
      return DEFINITION_ACTIONS.includes(action) ? ALLOW_DDL : ALLOWED;
    }
  }
}

/** Returns the new setting if the action is the pragma that allows schema edits. */
export function schemaEditsSetting(heap: Heap, action: number, name: Pointer, value: Pointer): boolean | undefined {
  if (action !== ACTION_PRAGMA || value === 0 || readLowercase(heap, name) !== SCHEMA_EDITS_PRAGMA) return undefined;
  return parsePragmaBoolean(readLowercase(heap, value));
}

/** Returns the new mode if the action sets `auto_vacuum`. SQLite keeps it on the connection for every later VACUUM. */
export function autoVacuumSetting(heap: Heap, action: number, name: Pointer, value: Pointer): string | undefined {
  const isSet = action === ACTION_PRAGMA && value !== 0 && readLowercase(heap, name) === 'auto_vacuum';
  return isSet ? readLowercase(heap, value) : undefined;
}

/** Replaces `authorize` for row changes while the schema is writable. Allows only updates of `sqlite_master.sql`. */
export function authorizeSchemaEdit(heap: Heap, action: number, name: Pointer, column: Pointer): Authorization {
  const isAllowed =
    action === ACTION_UPDATE && readLowercase(heap, name) === 'sqlite_master' && readLowercase(heap, column) === 'sql';
  return isAllowed
    ? { decision: SQLITE_OK, sqlFlags: STMT_DEDICATED | STMT_DEFINES_SCHEMA | STMT_EDITS_SCHEMA }
    : DENIED;
}

function authorizeFunction(name: string): Authorization {
  if (SESSION_FUNCTIONS.has(name)) return ALLOW_DEDICATED;
  return name === 'random' || name === 'randomblob' ? ALLOW_RANDOM : ALLOWED;
}

/** Whether an action may write outside of temporary tables. */
export function writesDatabase(heap: Heap, action: number, schema: Pointer): boolean {
  return !NON_WRITING_ACTIONS.has(action) && !isTempSchema(heap, schema);
}

/** Returns whether the action is a pragma that changes a connection setting. */
export function changesSetting(action: number, value: Pointer, { sqlFlags }: Authorization): boolean {
  return action === ACTION_PRAGMA && value !== 0 && (sqlFlags & STMT_LEAVES_STATE) !== 0;
}

function authorizePragma(name: string, value: string | undefined, schema = 'main'): Authorization {
  const { server: rule, initial } = STORAGE_PRAGMAS.get(name) ?? {};
  if (rule === 'reject') return DENIED;
  if (rule === 'ignore') return { ...IGNORE_PRAGMA, substitute: `SELECT ${initial} AS ${name}` };
  if (value !== undefined) {
    if (rule === 'rejectSet') return DENIED;
    if (rule === 'ignoreSet') return IGNORE_PRAGMA;
    if (rule === 'cap' && cacheBytes(value) > MAX_CACHE_BYTES) {
      const substitute = `PRAGMA ${quoteName(schema)}.${name} = -${MAX_CACHE_BYTES / 1024}`;
      return { ...ALLOW_SETTING, decision: AUTHORIZER_IGNORE, substitute };
    }
  }
  if (CHECK_PRAGMAS.has(name)) return ALLOW_CHECK;
  if (name === 'journal_mode') return { decision: SQLITE_OK, sqlFlags: STMT_DEDICATED | STMT_JOURNAL_MODE };
  if (name === 'delete_database') return { decision: SQLITE_OK, sqlFlags: STMT_DEDICATED | STMT_DELETE_DATABASE };
  if (name === 'secure_delete') {
    const { sqlFlags } = value === undefined ? ALLOW_PRAGMA : ALLOW_STATEFUL;
    return { decision: SQLITE_OK, sqlFlags: sqlFlags | STMT_SECURE_DELETE, substitute: 'SELECT 0 AS secure_delete' };
  }
  if (name === 'optimize' || (name === 'auto_vacuum' && value !== undefined)) return ALLOW_WRITE_PRAGMA;
  // `data_version` values are comparable only within one connection.
  if (name === 'data_version') return ALLOW_STATEFUL;
  if (value === undefined || STATELESS_PRAGMAS.has(name)) return ALLOW_PRAGMA;
  return PORTABLE_SETTINGS.has(name) || STORAGE_PRAGMAS.has(name) ? ALLOW_SETTING : ALLOW_STATEFUL;
}

/** Returns the size of a page cache in bytes. `PRAGMA cache_size` takes a number of pages, or KiB as a negative number. */
function cacheBytes(value: string): number {
  // Like SQLite, ignore what follows the digits.
  const number = Number(/^0x[0-9a-f]+|^[+-]?\d+/.exec(value)?.[0] ?? 0);
  return number >= 0 ? number * 4096 : -number * 1024;
}

/** Authorizes access to a table. `temporary` is the result to return for a temporary table. */
function authorizeTable(heap: Heap, name: Pointer, schema: Pointer, temporary: Authorization): Authorization {
  // Decode the name only if it begins with S or P, which avoids creating a string for most tables.
  const c = heap.bytes[name]! | 0x20;
  if (c === 0x73 || c === 0x70) {
    const text = readLowercase(heap, name);
    if (text === 'sqlite_dbpage') return DENIED;
    if (text === 'pragma_optimize') return ALLOW_WRITE_PRAGMA;
    if (text.startsWith('pragma_') && CHECK_PRAGMAS.has(text.slice('pragma_'.length))) return ALLOW_CHECK;
    if (THREAD_LOCAL_TABLES.has(text)) return ALLOW_THREAD_LOCAL;
    if (text.startsWith('pragma_')) return ALLOW_INTROSPECTION;
    // ALTER TABLE ... RENAME reads this table to find temporary views and triggers that it must change.
    if (text === 'sqlite_temp_master') return ALLOW_DEDICATED;
  }
  return isTempSchema(heap, schema) ? temporary : ALLOWED;
}

function isTempSchema(heap: Heap, schema: Pointer): boolean {
  if (schema === 0) return false;
  const { bytes } = heap;
  return (
    bytes[schema] === 0x74 &&
    bytes[schema + 1] === 0x65 &&
    bytes[schema + 2] === 0x6d &&
    bytes[schema + 3] === 0x70 &&
    bytes[schema + 4] === 0
  );
}

function readLowercase(heap: Heap, pointer: Pointer): string {
  return foldCase(heap.string(pointer) ?? '');
}
