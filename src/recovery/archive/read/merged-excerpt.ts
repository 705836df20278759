/** Reads a few entries of a large merged object, without the page blocks that only its other entries need. */

import { MergedContent } from '../format/merged-content.ts';
import { commandsOf, type MergedIndex } from '../format/merged-index.ts';
import type { MergedObjectName } from '../format/names.ts';
import { decodeBlock, type PageVersions } from '../format/page-block.ts';
import { withDamageErrors } from '../jobs.ts';
import { readBlocks } from './blocks.ts';
import type { LogObjectSlice } from './chain.ts';
import type { ArchiveReader } from './reader.ts';
import type { StoredObject } from './sorted-listing.ts';

/** An object with fewer blocks is not worth the additional requests. */
const MIN_BLOCKS_FOR_PARTIAL_READ = 4;

/** Reads the blocks that `slice` needs for the database at index position `database`. Returns undefined if a full read is cheaper. */
export async function readNeededBlocks(
  reader: ArchiveReader,
  object: StoredObject<MergedObjectName>,
  index: MergedIndex,
  database: number,
  slice: LogObjectSlice,
): Promise<MergedContent | undefined> {
  const { path } = object;
  if (
    index.blockSizes.length < MIN_BLOCKS_FOR_PARTIAL_READ ||
    (slice.first === object.first && slice.last === object.last)
  )
    return undefined;
  const commits = await reader.readCommitTable(object, index);
  const written = new Set<number>();
  for (const [, pages] of commandsOf(index, commits, new Set([database]), slice))
    for (const page of pages) written.add(page);
  const { pages, blocks } = index.databases[database]!;
  const needed = new Set(blocks.filter((_, position) => written.has(pages[position]!)));
  if (2 * needed.size > index.blockSizes.length) return undefined;
  let end = object.indexSize + index.commitsSize;
  const ranges = index.blockSizes.map((size, number) => ({ number, path, size, offset: (end += size) - size }));
  const decoded: PageVersions[][] = [];
  await readBlocks(
    reader,
    ranges.filter(({ number }) => needed.has(number)),
    ({ number }, content) => void (decoded[number] = decodeBlock(content)),
  );
  const source = `${reader.objects.name}/${path}`;
  return reader.withDamageTracking(path, async () =>
    withDamageErrors(source, () => new MergedContent(index, commits, decoded, database)),
  );
}
