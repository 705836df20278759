/** Opens a place for objects: a folder, or a bucket of S3. */

import { space } from './disk-space.ts';
import { FolderObjects } from './folder-objects.ts';
import { absolutePath } from './node-files.ts';
import type { Host, Objects, ObjectsLocation } from './types.ts';

type Parts = Pick<Host, 'clock' | 'files' | 'random'>;

export async function objectsAt({ clock, files, random }: Parts, location: ObjectsLocation): Promise<Objects> {
  if (typeof location === 'string') return new FolderObjects(files, random, space, absolutePath(location));
  const { S3Objects } = await import('./s3-objects.ts');
  return new S3Objects(location, clock);
}
