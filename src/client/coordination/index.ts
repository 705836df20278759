/** Coordinates the instances of an application: idempotent transactions, locks and notifications. */
export { LockManager, type LockOptions } from './lock.ts';
export { watchLease } from './lock-lease.ts';
export { isTransient, missingPermissionError } from './helper-table.ts';
export { checkChannel, isStorableName, MAX_NAME_LENGTH, notify, NOW_MS_SQL, serializeJson } from './message-table.ts';
export { once, type KeyFor, type OnceOptions, type OnceResult } from './once.ts';
export { DEFAULT_KEY_RETENTION_SECONDS, ONCE_SQL } from './once-table.ts';
