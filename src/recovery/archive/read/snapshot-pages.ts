/** Reads individual pages of a format 2 base snapshot. */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { SLOTS_PER_BLOCK, BLOCK_TABLE_SIZE, blockRanges, pagesOfBlock, SLOTS_PER_PART } from '../format/snapshot.ts';
import type { SnapshotDatabase } from '../format/snapshot.ts';
import { withDamageErrors } from '../jobs.ts';
import { readBlocks, type BlockRange } from './blocks.ts';
import type { ArchiveReader } from './reader.ts';
import type { BaseSnapshot } from './timeline.ts';

/** Where the pages of one database are in a snapshot. */
export class DatabaseSlots {
  readonly #firstSlot: number;
  readonly #mainPages: number;
  readonly #pageCount: number;
  readonly #walSlots: ReadonlyMap<number, number> | undefined;

  constructor({ mainPages, walPages, pageCount }: SnapshotDatabase, firstSlot: number) {
    this.#firstSlot = firstSlot;
    this.#mainPages = mainPages;
    this.#pageCount = pageCount;
    if (walPages.length > 0) this.#walSlots = new Map(walPages.map((page, i) => [page, firstSlot + mainPages + i]));
  }

  /** Returns undefined if the snapshot does not contain the page. */
  slotOf(page: number): number | undefined {
    if (page < 1 || page > this.#pageCount) return undefined;
    return this.#walSlots?.get(page) ?? (page <= this.#mainPages ? this.#firstSlot + page - 1 : undefined);
  }
}

export class SnapshotPages {
  readonly #reader: ArchiveReader;
  readonly #snapshot: BaseSnapshot;
  /** The block tables that were read, by the position of their part. */
  readonly #blockTables = new Map<number, Uint8Array>();

  constructor(reader: ArchiveReader, snapshot: BaseSnapshot) {
    this.#reader = reader;
    this.#snapshot = snapshot;
  }

  /** Reads the blocks of the `wanted` slots. Calls `use` with each block's items and a slot-to-page lookup. Rejects with DqliteError. */
  read<Item extends { readonly slot: number }>(
    wanted: readonly Item[],
    use: (items: readonly Item[], pageIn: (slot: number) => Uint8Array | undefined) => void,
  ): Promise<void> {
    const itemsByBlock = new Map<number, Item[]>();
    for (const item of wanted) {
      const firstSlot = item.slot - (item.slot % SLOTS_PER_BLOCK);
      if (itemsByBlock.get(firstSlot)?.push(item) === undefined) itemsByBlock.set(firstSlot, [item]);
    }
    return this.#reader.withDamageTracking(this.#snapshot.path, async () => {
      const blocks = await this.#findBlockRanges([...itemsByBlock.keys()].toSorted((a, b) => a - b));
      await readBlocks(this.#reader, blocks, ({ firstSlot }, content) => {
        const pages = pagesOfBlock(content, firstSlot);
        const pageIn = (slot: number): Uint8Array | undefined => {
          const offset = (slot - firstSlot) * PAGE_SIZE;
          return offset >= 0 && offset < pages.length ? pages.subarray(offset, offset + PAGE_SIZE) : undefined;
        };
        const items = itemsByBlock.get(firstSlot)!;
        if (items.some(({ slot }) => pageIn(slot) === undefined)) throw new DecodeError('pages are missing', 0);
        use(items, pageIn);
      });
    });
  }

  /** Returns the byte range of each block. Block tables have no checksum, but a wrong range fails the block's checksum or slot check. */
  async #findBlockRanges(firstSlots: readonly number[]): Promise<(BlockRange & { readonly firstSlot: number })[]> {
    const [reader, { parts, path }] = [this.#reader, this.#snapshot];
    const partOf = (slot: number): number => Math.floor(slot / SLOTS_PER_PART);
    const readRanges = async (part: number): Promise<ReturnType<typeof blockRanges>> => {
      const object = parts[part];
      if (object === undefined) return [];
      const table =
        this.#blockTables.get(part) ?? (await reader.fetch(object.path, { offset: 0, size: BLOCK_TABLE_SIZE })).bytes;
      const found = withDamageErrors(`${reader.objects.name}/${object.path}`, () => blockRanges(table));
      // Copy the table, because it may be a view of a much larger buffer.
      this.#blockTables.set(part, new Uint8Array(table));
      return found;
    };
    const ranges = new Map<number, ReturnType<typeof blockRanges>>();
    const needed = [...new Set(firstSlots.map(partOf))];
    for (const [part, read] of reader.prefetched(needed, () => BLOCK_TABLE_SIZE, readRanges)) {
      ranges.set(part, await read);
    }
    return withDamageErrors(`${reader.objects.name}/${path}`, () =>
      firstSlots.map(firstSlot => {
        const range = ranges.get(partOf(firstSlot))![(firstSlot % SLOTS_PER_PART) / SLOTS_PER_BLOCK];
        if (range === undefined) throw new DecodeError('a block is missing', 0);
        return { ...range, path: parts[partOf(firstSlot)]!.path, firstSlot };
      }),
    );
  }
}
