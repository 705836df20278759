/**
 * Removes the end of the log (raft and disk spec section 5.7): entries that were never committed and that another
 * leader has replaced. A crash between any two steps does no harm:
 *
 * 1. If the cut is inside a segment, write the entries that stay as a new closed segment `first-(cut-1)`. The old,
 *    longer segment begins at the same entry.
 * 2. Remove the segments after the cut, newest first, and then the longer one.
 *
 * So two closed segments that begin at the same entry show a truncation that was interrupted. The next start finishes
 * it (`load-segments.ts`).
 */

import { encodeBatchHeader, encodeSegmentHeader, formatFileName, crc32 } from '../disk-format/index.ts';
import type { Files } from '../../base/host/types.ts';
import type { RaftEntry, LogIndex } from '../raft/index.ts';
import { removeIfExists } from '../../base/host/index.ts';
import { replaceFile } from './replace.ts';
import { SegmentLayout } from './segment-layout.ts';

/** Durably writes `entries`, numbered from `firstIndex`, as a closed segment with a single batch. */
export async function writeClosedSegment(
  files: Files,
  directory: string,
  firstIndex: LogIndex,
  entries: readonly RaftEntry[],
): Promise<SegmentLayout> {
  const name = formatFileName({ kind: 'closed', first: firstIndex, last: firstIndex + entries.length - 1 });
  const index = new SegmentLayout(name, firstIndex);
  const prefix = encodeSegmentHeader();
  let crc = 0;
  for (const { data } of entries) crc = crc32(data, crc);
  const header = encodeBatchHeader(entries, crc);
  index.beginBatch(prefix.length);
  let offset = prefix.length + header.length;
  for (const { term, type, data } of entries) {
    index.add(term, type, offset, data.length);
    offset += data.length;
  }
  index.end = offset;
  await replaceFile(files, directory, name, file =>
    file.write([prefix, header, ...entries.map(({ data }) => data)], 0),
  );
  return index;
}

/** Removes segments, the last one first. Each removal is durable before the next one begins. */
export async function removeNewestFirst(files: Files, directory: string, names: readonly string[]): Promise<void> {
  for (const name of names.toReversed()) {
    await removeIfExists(files, files.join(directory, name));
    await files.syncDirectory(directory);
  }
}
