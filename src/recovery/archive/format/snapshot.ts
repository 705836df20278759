/**
 * A format 2 base snapshot (docs/internals/archive-format.md, "Base snapshots"). The pages of all databases occupy
 * consecutive slots. Each part holds a fixed number of slots, in blocks that can be read independently. Decoders throw DecodeError.
 */

import { freeBuffers, findLargeBuffers, pack } from '../../../base/host/index.ts';
import { DecodeError, ByteReader, uint32At, ByteWriter, concatParts } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { readBytes, readCount, readList, readVarint, writeBytes, writeList, writeVarint } from './varint.ts';

const FORMAT_VERSION = 2;
export const SLOTS_PER_BLOCK = 64;
const BLOCKS_PER_PART = 64;
export const SLOTS_PER_PART: number = SLOTS_PER_BLOCK * BLOCKS_PER_PART;
/** A part begins with the stored size of each block. */
export const BLOCK_TABLE_SIZE: number = 4 * BLOCKS_PER_PART;

/** A database's slots hold pages 1 to `mainPages`, then `walPages`. Only C dqlite snapshots have a WAL. */
export interface SnapshotDatabase {
  readonly name: Uint8Array;
  readonly mainPages: number;
  readonly walPages: readonly number[];
  readonly pageCount: number;
}

export const slotCount = ({ mainPages, walPages }: SnapshotDatabase): number => mainPages + walPages.length;

export function encodeSnapshotIndex(databases: readonly SnapshotDatabase[]): Uint8Array {
  const writer = new ByteWriter();
  writeVarint(writer, FORMAT_VERSION);
  writeVarint(writer, databases.length);
  for (const { name, mainPages, walPages, pageCount } of databases) {
    writeBytes(writer, name);
    writeVarint(writer, mainPages);
    writeList(writer, walPages);
    writeVarint(writer, pageCount);
  }
  return writer.written();
}

export function decodeSnapshotIndex(bytes: Uint8Array): SnapshotDatabase[] {
  const reader = new ByteReader(bytes);
  const format = readVarint(reader, 'format');
  if (format !== FORMAT_VERSION)
    throw new DecodeError(`base snapshot format ${format} requires a newer version of dqlite-node`, 0);
  return Array.from({ length: readCount(reader, 'databases') }, () => ({
    name: readBytes(reader, 'database name'),
    mainPages: readVarint(reader, 'page count'),
    walPages: readList(reader, 'WAL pages'),
    pageCount: readVarint(reader, 'page count'),
  }));
}

/** Compresses and encrypts `pages` as one snapshot part. The part `number` starts at 1. */
export function packPart(number: number, pages: Uint8Array, quality: number, key: Uint8Array | undefined): Uint8Array {
  const table = new ByteWriter(BLOCK_TABLE_SIZE);
  const blocks: Uint8Array[] = [];
  const content = new ByteWriter(8 + SLOTS_PER_BLOCK * PAGE_SIZE);
  for (let slot = 0; slot * PAGE_SIZE < pages.length; slot += SLOTS_PER_BLOCK) {
    content.clear();
    content.safeUint64((number - 1) * SLOTS_PER_PART + slot);
    content.raw(pages.subarray(slot * PAGE_SIZE, (slot + SLOTS_PER_BLOCK) * PAGE_SIZE));
    blocks.push(pack(content.written(), quality, key));
    table.uint32(blocks.at(-1)!.length);
  }
  const part = concatParts([table.bytes, ...blocks]);
  freeBuffers(findLargeBuffers(blocks));
  return part;
}

/** Returns the byte ranges of a part's blocks, given its block table. */
export function blockRanges(table: Uint8Array): { offset: number; size: number }[] {
  if (table.length < BLOCK_TABLE_SIZE) throw new DecodeError('the block table is truncated', table.length);
  let end = BLOCK_TABLE_SIZE;
  const sizes = Array.from({ length: BLOCKS_PER_PART }, (_, block) => uint32At(table, 4 * block));
  return sizes.filter(size => size > 0).map(size => ({ offset: (end += size) - size, size }));
}

/** Returns the pages of an unpacked block, which must begin at `slot`. */
export function pagesOfBlock(content: Uint8Array, slot: number): Uint8Array {
  const reader = new ByteReader(content);
  if (reader.safeUint64('slot') !== slot || reader.remaining % PAGE_SIZE !== 0) {
    throw new DecodeError(`expected the block for slot ${slot}`, 0);
  }
  return reader.slice(reader.remaining, 'pages');
}
