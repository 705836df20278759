/** The engine exports for an application's thread. Unlike `index.ts`, this does not load the rest of the engine. */

export { ChangeHub } from './database/changes.ts';
export { countersOf, isRead, mayChangeSchema, runStatement } from './rows/run-statement.ts';
export { InProcessReader } from './runners/in-process-reader.ts';
export { finalize, LocalStatementCache } from './runners/local-statement-cache.ts';
export { compile } from './text/compile.ts';
