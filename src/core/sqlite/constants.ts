/** Constants of SQLite's C interface (sqlite3.h). */

/** The lock levels of a file, in ascending order. */
export const LOCK_NONE = 0;
export const LOCK_SHARED = 1;
export const LOCK_RESERVED = 2;

export const OPEN_READWRITE_CREATE = 6;
export const OPEN_MAIN_DB = 0x100;
export const OPEN_TEMP_DB = 0x200;
/** The rollback journal, and the journal of statements and savepoints. */
export const OPEN_JOURNALS: number = 0x800 | 0x2000;

/** The file control operation that SQLite sends on each commit. */
export const FCNTL_COMMIT_PHASETWO = 22;
export const FCNTL_SYNC = 21;

/**
 * POWERSAFE_OVERWRITE and ATOMIC4K: SQLite needs no extra protection against torn writes. UNDELETABLE_WHEN_OPEN is omitted
 * because it keeps a journal open after a failed rollback, and the next transaction would replay that journal into a newer
 * version.
 */
export const DEVICE_CHARACTERISTICS: number = 0x1000 | 0x10;

export const TYPE_INTEGER = 1;
export const TYPE_FLOAT = 2;
export const TYPE_TEXT = 3;
export const TYPE_BLOB = 4;
export const TYPE_NULL = 5;

export const LIMIT_LENGTH = 0;
export const LIMIT_LIKE_PATTERN_LENGTH = 8;

export const DBCONFIG_LOOKASIDE = 1001;
export const DBCONFIG_ENABLE_FKEY = 1002;
export const DBCONFIG_DEFENSIVE = 1010;
export const DBCONFIG_DQS_DML = 1013;
export const DBCONFIG_DQS_DDL = 1014;

/** Bits of `SqlConnection.flags` (sqliteInt.h). */
export const FLAG_WRITABLE_SCHEMA = 0x1;
/** `PRAGMA defer_foreign_keys`. SQLite switches it off when a transaction ends. */
export const FLAG_DEFER_FOREIGN_KEYS = 0x8_0000;
export const FLAG_QUERY_ONLY = 0x10_0000;
export const FLAG_DEFENSIVE = 0x1000_0000;

/** For `sqlite3_status64`: returns the bytes that SQLite has allocated. */
export const STATUS_MEMORY_USED = 0;

/** For `sqlite3_db_status`: return the bytes of the page caches, the parsed schema, and the compiled statements. */
export const DBSTATUS_MEMORY: readonly number[] = [1, 2, 3];
export const DBSTATUS_SCHEMA = 2;
/** For `sqlite3_db_status`: returns whether any deferred foreign key constraint is violated. */
export const DBSTATUS_DEFERRED_FKS = 10;

/** Flags for SQL functions: UTF-8, and SQLITE_INNOCUOUS, which allows them in views and triggers. */
export const FUNCTION_FLAGS: number = 1 | 0x200000;
/** SQLITE_UTF8 and SQLITE_DIRECTONLY, which keeps a function out of the schema. */
export const DIRECT_FUNCTION_FLAGS: number = 1 | 0x80000;
/** The internal SQL function that returns `Sqlite.firstRowid`. */
export const ROWID_FUNCTION = 'dqlite_first_rowid';

export const PREPARE_PERSISTENT = 1;
/** For the bind functions: SQLite copies the value. */
export const TRANSIENT = -1;

export const TXN_WRITE = 2;

/** For `sqlite3_stmt_status`: the steps of full scans, the sorts, and the rows inserted into automatic indexes. */
export const STMTSTATUS_FULLSCAN_STEP = 1;
export const STMTSTATUS_SORT = 2;
export const STMTSTATUS_AUTOINDEX = 3;
export const STMTSTATUS_VM_STEP = 4;
/** For `sqlite3_stmt_status`: returns how many times a statement was recompiled. */
export const STMTSTATUS_REPREPARE = 5;
/** Bytes of memory that a statement uses. */
export const STMTSTATUS_MEMUSED = 99;

/** For a DELETE, this return value of the authorizer makes SQLite visit each row. */
export const AUTHORIZER_IGNORE = 2;
/** The authorizer callback's return value that rejects a statement. The action codes follow. */
export const AUTHORIZER_DENY = 1;
/** CREATE INDEX, TABLE, TRIGGER and VIEW, and ALTER TABLE. */
export const DEFINITION_ACTIONS: readonly number[] = [1, 2, 7, 8, 26];
export const ACTION_CREATE_TABLE = 2;
export const ACTION_CREATE_TEMP_INDEX = 3;
export const ACTION_CREATE_TEMP_VIEW = 6;
export const ACTION_DELETE = 9;
export const ACTION_DROP_TEMP_INDEX = 12;
export const ACTION_DROP_TEMP_VIEW = 15;
export const ACTION_INSERT = 18;
export const ACTION_PRAGMA = 19;
export const ACTION_READ = 20;
export const ACTION_SELECT = 21;
export const ACTION_TRANSACTION = 22;
export const ACTION_UPDATE = 23;
export const ACTION_ATTACH = 24;
export const ACTION_DETACH = 25;
export const ACTION_FUNCTION = 31;
export const ACTION_SAVEPOINT = 32;
export const ACTION_RECURSIVE = 33;

/** The table of the AUTOINCREMENT counters. */
export const COUNTER_TABLE = 'sqlite_sequence';
