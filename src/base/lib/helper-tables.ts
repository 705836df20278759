/** The tables that locks, notifications and `once` create in an application's database. */

export const LOCK_TABLE = 'dqlite_lock';
export const MESSAGE_TABLE = 'dqlite_message';
export const ONCE_TABLE = 'dqlite_once';

/** Excludes `dqlite_migration`, because its row may be the only row that a migration changes. */
export const HELPER_TABLES: ReadonlySet<string> = new Set([LOCK_TABLE, MESSAGE_TABLE, ONCE_TABLE]);
