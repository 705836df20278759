/** Reads a base snapshot of either format: its pages, or their checksums. */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { SnapshotContentReader, type SnapshotSink } from '../../../core/disk-format/index.ts';
import { decodeSnapshotIndex, SLOTS_PER_PART, slotCount, type SnapshotDatabase } from '../format/snapshot.ts';
import { withDamageErrors } from '../jobs.ts';
import { PageChecksums, UNREAD_PAGE_CHECKSUM } from '../page-sums.ts';
import type { ArchiveReader } from './reader.ts';
import type { BaseSnapshot, SnapshotPart } from './timeline.ts';

/** The number of bytes passed to the sink between `onRead` calls: about a millisecond of work. */
const SLICE_BYTES = 1024 * 1024;

interface ContentReader {
  push(bytes: Uint8Array): void;
  finish(): void;
}

/** Streams a snapshot to `sink`. Awaits `onRead` with the number of stored bytes read so far. Rejects with DqliteError. */
export function readSnapshot(
  reader: ArchiveReader,
  { path, parts, indexPath }: BaseSnapshot,
  sink: SnapshotSink,
  onRead: (bytes: number) => Promise<void> | void,
): Promise<void> {
  return reader.withDamageTracking(path, async () => {
    const source = `${reader.objects.name}/${path}`;
    const content: ContentReader =
      indexPath === undefined
        ? new SnapshotContentReader(sink)
        : slotReader(new SlotIterator(await reader.readDecoded(indexPath, undefined, decodeSnapshotIndex)), sink);
    let done = 0;
    for (const [part, fetched] of reader.prefetched(
      parts,
      ({ size }) => size,
      ({ path }) => reader.fetch(path),
    )) {
      const packed = await fetched;
      const bytes = await (indexPath === undefined
        ? reader.run('unpack', packed)
        : reader.run('unpackPart', packed, part.number));
      for (let offset = 0; offset < bytes.length; offset += SLICE_BYTES) {
        withDamageErrors(source, () => content.push(bytes.subarray(offset, offset + SLICE_BYTES)));
        await onRead(done + part.size * Math.min(1, (offset + SLICE_BYTES) / bytes.length));
      }
      done += part.size;
    }
    withDamageErrors(source, () => content.finish());
  });
}

/**
 * Fills `sums` from the parts that `isWanted` accepts, and marks the pages of all other parts as unread. Jobs compute the
 * checksums, so no pages reach this thread. A format 1 snapshot is a single stream, so it is always read in full. `pause` is
 * called between steps of about a millisecond. Rejects with DqliteError.
 */
export function checksumSnapshot(
  reader: ArchiveReader,
  snapshot: BaseSnapshot,
  sums: PageChecksums,
  isWanted: (part: SnapshotPart) => boolean,
  pause: () => Promise<void>,
): Promise<void> {
  const { path, parts, indexPath } = snapshot;
  if (indexPath === undefined) return readSnapshot(reader, snapshot, sums, pause);
  return reader.withDamageTracking(path, async () => {
    const source = `${reader.objects.name}/${path}`;
    const slots = new SlotIterator(await reader.readDecoded(indexPath, undefined, decodeSnapshotIndex));
    // Always read an empty part: it costs nothing, and the read reports the part as damaged.
    const isRead = (part: SnapshotPart): boolean => part.size === 0 || isWanted(part);
    for (const [part, fetched] of reader.prefetched(
      parts,
      part => (isRead(part) ? part.size : 0),
      async part => (isRead(part) ? reader.fetch(part.path) : undefined),
    )) {
      const [packed, taken] = [await fetched, slots.take(SLOTS_PER_PART)];
      const pages = taken.map(({ page }) => page);
      const read = packed && (await reader.run('sumPart', packed, part.number, pages));
      for (const [i, slot] of taken.entries())
        writeSlot(sums, slot, () => sums.setPageChecksum(slot.page, read?.[i] ?? UNREAD_PAGE_CHECKSUM));
      await pause();
    }
    withDamageErrors(source, () => slots.finish());
  });
}

/** Reads a whole snapshot without keeping its pages. Rejects with DqliteError if it is unreadable. */
export function checkSnapshot(reader: ArchiveReader, snapshot: BaseSnapshot): Promise<void> {
  return checksumSnapshot(
    reader,
    snapshot,
    new PageChecksums(),
    () => true,
    async () => {},
  );
}

interface SnapshotSlot {
  readonly database: SnapshotDatabase;
  /** The position among the slots of its database. */
  readonly position: number;
  readonly page: number;
}

class SlotIterator {
  readonly #databases: readonly SnapshotDatabase[];
  #databasePosition = 0;
  #position = 0;

  constructor(databases: readonly SnapshotDatabase[]) {
    this.#databases = databases;
  }

  /** Returns the next `count` slots, or fewer at the end of the snapshot. */
  take(count: number): SnapshotSlot[] {
    const slots: SnapshotSlot[] = [];
    while (slots.length < count && this.#databasePosition < this.#databases.length) {
      const [database, position] = [this.#databases[this.#databasePosition]!, this.#position++];
      const { mainPages, walPages } = database;
      slots.push({ database, position, page: position < mainPages ? position + 1 : walPages[position - mainPages]! });
      if (this.#position >= slotCount(database))
        [this.#databasePosition, this.#position] = [this.#databasePosition + 1, 0];
    }
    return slots;
  }

  finish(): void {
    if (this.#databasePosition < this.#databases.length) throw new DecodeError('pages are missing', 0);
  }
}

/** Calls `put`, and begins or ends the slot's database if this is its first or last slot. */
function writeSlot(sink: SnapshotSink, { database, position }: SnapshotSlot, put: () => void): void {
  if (position === 0) sink.beginDatabase(database.name, database.mainPages);
  put();
  if (position + 1 >= slotCount(database)) sink.endDatabase(database.pageCount);
}

/** Passes the pages of a format 2 snapshot to a sink. */
function slotReader(slots: SlotIterator, sink: SnapshotSink): ContentReader {
  return {
    push(pages) {
      const taken = slots.take(pages.length / PAGE_SIZE);
      const size = taken.length * PAGE_SIZE;
      if (size < pages.length) throw new DecodeError('unexpected pages after the last database', size);
      for (const [i, slot] of taken.entries())
        writeSlot(sink, slot, () => sink.page(slot.page, pages.subarray(i * PAGE_SIZE, (i + 1) * PAGE_SIZE)));
    },
    finish: () => slots.finish(),
  };
}
