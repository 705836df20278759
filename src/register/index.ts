/** Keeps an application's database files and the cluster in step (docs/guides/register.md). The hook is `hook/index.ts`. */

export { fileAgeOf, hookOption } from './environment.ts';
export { importFiles } from './first-start.ts';
export type { FilesOptions } from './options.ts';
export { ReplicatedFiles } from './patterns.ts';
export { FileChanged } from './published-file.ts';
export { publishFiles, type FilePublisher } from './publisher.ts';
