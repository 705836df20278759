/** What an application's thread needs to run transactions under a grant of the write lock. It does not load the rest of the engine. */

export { SlowDiskDetector } from '../database/slow-disk.ts';
export { GRANTED_SQLITE_LIMITS, GrantedConnection } from './connection.ts';
export { InProcessTransaction } from './transaction.ts';
export { LocalSqlite } from '../../in-process/index.ts';
