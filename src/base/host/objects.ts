/** Opens an archive location: a directory or an S3 bucket. */

import { absolutePath } from './nodejs-files.ts';
import type { Clock, ObjectStore, ObjectStoreLocation } from './types.ts';
import { lazyImport } from './installation.ts';

const loadDirectoryStore = lazyImport(() => import('./isolated-directory.ts'));
const loadS3Store = lazyImport(() => import('./s3/objects.ts'));

let openThroughParent: ((directory: string) => ObjectStore) | undefined;

/** Makes this thread open archive directories through its parent thread (`shared-directories.ts`). */
export function setDirectoryOpener(open: (directory: string) => ObjectStore): void {
  openThroughParent = open;
}

export async function objectsAt(clock: Clock, location: ObjectStoreLocation): Promise<ObjectStore> {
  if (typeof location === 'string') {
    const directory = absolutePath(location);
    return openThroughParent?.(directory) ?? new (await loadDirectoryStore()).IsolatedDirectory(directory, clock);
  }
  const { S3ObjectStore } = await loadS3Store();
  return new S3ObjectStore(location, clock);
}
