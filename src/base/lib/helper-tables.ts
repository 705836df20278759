/** The tables that locks, notifications, jobs and `once` create in an application's database. */

export const JOB_TABLE = 'dqlite_job';
export const LOCK_TABLE = 'dqlite_lock';
export const MESSAGE_TABLE = 'dqlite_message';
export const ONCE_TABLE = 'dqlite_once';

export const MIGRATION_TABLE = 'dqlite_migration';

/** The tables that hold no application data. `dqlite_migration` is not one: its row may be a migration's only change. */
export const HELPER_TABLES: ReadonlySet<string> = new Set([JOB_TABLE, LOCK_TABLE, MESSAGE_TABLE, ONCE_TABLE]);

/** Matches the errors of a queue's statements. The table and its indexes are created separately, so any of them can be missing. */
export const MISSING_JOB_SCHEMA: RegExp = new RegExp(
  `no such table: (?:main\\.)?${JOB_TABLE}\\b|no such index: (?:main\\.)?${JOB_TABLE}_|ON CONFLICT clause does not match`,
);
