/** The parts of the engine that run in an application's thread. Unlike `index.ts`, this module loads nothing else. */

export { ChangeHub } from './database/changes.ts';
export { countersOf, runStatement } from './rows/run-statement.ts';
export { InProcessReader } from './runners/in-process-reader.ts';
export { finalize, LocalStatementCache } from './runners/local-statement-cache.ts';
export { compile } from './text/compile.ts';
