/** Opens a place for objects: a folder, or a bucket of S3. */

import { statfs } from 'node:fs/promises';
import { FolderObjects, type DiskSpace } from './folder-objects.ts';
import { absolutePath } from './node-files.ts';
import type { Host, Objects, ObjectsLocation } from './types.ts';

const spaceAt: DiskSpace = async folder => {
  const { bavail, blocks, bsize, ffree, files } = await statfs(folder);
  return { freeBytes: bavail * bsize, totalBytes: blocks * bsize, freeInodes: ffree, totalInodes: files };
};

type Parts = Pick<Host, 'clock' | 'files' | 'random'>;

export async function objectsAt({ clock, files, random }: Parts, location: ObjectsLocation): Promise<Objects> {
  if (typeof location === 'string') return new FolderObjects(files, random, spaceAt, absolutePath(location));
  const { S3Objects } = await import('./s3-objects.ts');
  return new S3Objects(location, clock);
}
