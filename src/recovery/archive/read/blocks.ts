/** Reads packed blocks of archive objects with range requests. Unpacking verifies the checksum of each block. */

import type { ByteRange } from '../../../base/host/index.ts';
import { withDamageErrors } from '../jobs.ts';
import type { ArchiveReader } from './reader.ts';

export interface BlockRange extends ByteRange {
  readonly path: string;
}

/** Adjacent blocks share a request up to this size, so a long read is split into several parallel requests. */
const MAX_REQUEST_BYTES = 2 * 1024 * 1024;

/** Passes each unpacked block to `use`, which may throw DecodeError. `blocks` must ascend within each object. Rejects with DqliteError. */
export async function readBlocks<Block extends BlockRange>(
  reader: ArchiveReader,
  blocks: readonly Block[],
  use: (block: Block, content: Uint8Array) => void,
): Promise<void> {
  const requests: { path: string; offset: number; size: number; blocks: Block[] }[] = [];
  for (const block of blocks) {
    const { path, offset, size } = block;
    const last = requests.at(-1);
    if (last?.path === path && last.offset + last.size === offset && last.size + size <= MAX_REQUEST_BYTES) {
      last.size += size;
      last.blocks.push(block);
    } else requests.push({ path, offset, size, blocks: [block] });
  }
  const fetch = ({ path, offset, size }: BlockRange): ReturnType<ArchiveReader['fetch']> =>
    reader.fetch(path, { offset, size });
  for (const [request, fetched] of reader.prefetched(requests, ({ size }) => size, fetch)) {
    await reader.withDamageTracking(request.path, async () => {
      const packed = await fetched;
      for (const block of request.blocks) {
        const start = block.offset - request.offset;
        const content = await reader.run('unpack', {
          ...packed,
          bytes: packed.bytes.subarray(start, start + block.size),
        });
        withDamageErrors(packed.source, () => use(block, content));
      }
    });
  }
}
