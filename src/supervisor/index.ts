/** Keeps an application's database files in sync with the cluster (docs/guides/register.md). The hook is `hook/index.ts`. */

export { maxFileAgeOf, hookRequireFlag, isDeleteAllowed, envWithHook } from './environment.ts';
export { GlobHistory } from './files/glob-history.ts';
export { FileGlobs, globRootChangeError, parseGlobs } from './files/globs.ts';
export { invalidateFileImport, FileService, type InvalidateImportOptions } from './files/service.ts';
export { repairFiles } from './files/repair.ts';
export { reportsUnreplicatedFiles } from './files/session.ts';
export { importFiles } from './copies/first-start.ts';
export { ReplicationCheck, pathWithShim } from './replication-check.ts';
export type { FilesOptions } from './options.ts';
export { ReplicatedFiles } from './patterns.ts';
export { publishFiles } from './copies/publisher.ts';
export { NO_SETUP, SetupVerifier } from './setup.ts';
export { SupervisedFiles } from './copies/supervised-files.ts';
export { recordVotingOnly } from './voting-only.ts';
