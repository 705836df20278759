/**
 * Marks an archive as format 2. Version 0.3.0 ignores names that it does not know, so it would restore an older state
 * from whatever chunks are left. The marker is named like a chunk that holds every entry in the highest term, and its
 * content has a format number that 0.3.0 rejects. So 0.3.0 reads it first, and refuses. Its time of 1970 also keeps
 * 0.3.0's retention from deleting anything.
 */

import { pack, type Objects } from '../../host/index.ts';
import { Writer } from '../../lib/bytes.ts';
import { ARCHIVE_FORMAT, MARKER_NAME } from './names.ts';

const pathOf = (cluster: string): string => `${cluster}/log/${MARKER_NAME}`;

export async function hasFormatMarker(objects: Objects, cluster: string): Promise<boolean> {
  return (await objects.read(pathOf(cluster))) !== undefined;
}

/** Must be durable before any object of format 2 is written. */
export function writeFormatMarker(objects: Objects, cluster: string): Promise<void> {
  const content = new Writer();
  content.safeUint64(ARCHIVE_FORMAT);
  return objects.write(pathOf(cluster), pack(content.written(), 0), { mayUseReserve: true });
}
