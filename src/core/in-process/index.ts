export { LocalSqlite, type InProcessReplica, type LocalSqliteOptions } from './local-sqlite.ts';
export type { HeldVersion, WrittenPages } from '../pages/index.ts';
