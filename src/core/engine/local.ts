/** The parts of the engine that run in an application's thread. Unlike `index.ts`, this module loads nothing else. */

export { Changes } from './database/changes.ts';
export { countersOf, runStatement } from './rows/run-statement.ts';
export { LocalReader } from './runners/local-reader.ts';
export { finalize, LocalStatementCache } from './runners/local-statement-cache.ts';
export { compile } from './text/compile.ts';
