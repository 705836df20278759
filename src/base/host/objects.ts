/** Opens an archive location: a directory or an S3 bucket. */

import { absolutePath } from './node-files.ts';
import type { Clock, Objects, ObjectsLocation } from './types.ts';

let openBorrowed: ((folder: string) => Objects) | undefined;

/** Replaces how this thread opens directories: see `lent-folders.ts`. */
export function openDirectoriesWith(open: (folder: string) => Objects): void {
  openBorrowed = open;
}

export async function objectsAt(clock: Clock, location: ObjectsLocation): Promise<Objects> {
  if (typeof location === 'string') {
    const folder = absolutePath(location);
    return openBorrowed?.(folder) ?? new (await import('./isolated-directory.ts')).IsolatedDirectory(folder, clock);
  }
  const { S3Objects } = await import('./s3-objects.ts');
  return new S3Objects(location, clock);
}
