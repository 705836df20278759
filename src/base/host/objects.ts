/** Opens an archive location: a directory or an S3 bucket. */

import { absolutePath } from './node-files.ts';
import type { Clock, Objects, ObjectsLocation } from './types.ts';

let openThroughParent: ((directory: string) => Objects) | undefined;

/** Replaces how this thread opens directories: see `shared-directories.ts`. */
export function openDirectoriesWith(open: (directory: string) => Objects): void {
  openThroughParent = open;
}

export async function objectsAt(clock: Clock, location: ObjectsLocation): Promise<Objects> {
  if (typeof location === 'string') {
    const directory = absolutePath(location);
    return (
      openThroughParent?.(directory) ??
      new (await import('./isolated-directory.ts')).IsolatedDirectory(directory, clock)
    );
  }
  const { S3Objects } = await import('./s3-objects.ts');
  return new S3Objects(location, clock);
}
