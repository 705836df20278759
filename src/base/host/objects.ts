/** Opens an archive location: a directory or an S3 bucket. */

import { absolutePath } from './nodejs-files.ts';
import type { Clock, ObjectStore, ObjectStoreLocation } from './types.ts';

let openThroughParent: ((directory: string) => ObjectStore) | undefined;

/** Makes this thread open archive directories through its parent thread (`shared-directories.ts`). */
export function setDirectoryOpener(open: (directory: string) => ObjectStore): void {
  openThroughParent = open;
}

export async function objectsAt(clock: Clock, location: ObjectStoreLocation): Promise<ObjectStore> {
  if (typeof location === 'string') {
    const directory = absolutePath(location);
    return (
      openThroughParent?.(directory) ??
      new (await import('./isolated-directory.ts')).IsolatedDirectory(directory, clock)
    );
  }
  const { S3ObjectStore } = await import('./s3/objects.ts');
  return new S3ObjectStore(location, clock);
}
