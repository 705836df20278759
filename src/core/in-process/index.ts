export { LocalSqlite, type InProcessReplica, type LocalSqliteOptions } from './local-sqlite.ts';
export type { HeldVersion, PackedPages } from '../pages/index.ts';
