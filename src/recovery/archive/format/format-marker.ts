/**
 * Marks an archive as format 2. Version 0.3.0 ignores unknown object names, so it would restore an outdated state from
 * the remaining chunks. To prevent this, the marker is named like a chunk that holds every entry in the highest term.
 * Version 0.3.0 therefore reads it first, and rejects its format number. The marker's 1970 timestamp also stops
 * retention in 0.3.0 from deleting anything.
 */

import { pack, type ObjectStore } from '../../../base/host/index.ts';
import { ByteWriter } from '../../../base/lib/bytes.ts';
import { ARCHIVE_FORMAT, FORMAT_MARKER_NAME } from './names.ts';

const markerPath = (cluster: string): string => `${cluster}/log/${FORMAT_MARKER_NAME}`;

export async function hasFormatMarker(objects: ObjectStore, cluster: string): Promise<boolean> {
  return (await objects.read(markerPath(cluster))) !== undefined;
}

/** The marker must be durable before any format 2 object is written. */
export function writeFormatMarker(objects: ObjectStore, cluster: string): Promise<void> {
  const content = new ByteWriter();
  content.safeUint64(ARCHIVE_FORMAT);
  return objects.write(markerPath(cluster), pack(content.written(), 0), { mayUseReserve: true });
}
