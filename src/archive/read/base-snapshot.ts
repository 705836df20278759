/** Reads a whole base snapshot of either format. */

import { DecodeError } from '../../lib/bytes.ts';
import { PAGE_SIZE } from '../../pages/index.ts';
import { SnapshotContentReader, type SnapshotSink } from '../../protocol/disk/index.ts';
import { decodeSnapshotIndex, slotCount, type SnapshotDatabase } from '../format/snapshot.ts';
import { decoding } from '../jobs.ts';
import { prefetched } from './prefetch.ts';
import type { ArchiveReader } from './reader.ts';
import type { BaseSnapshot } from './timeline.ts';

/** The number of bytes passed to the sink between `onRead` calls: about a millisecond of work. */
const SLICE_BYTES = 1024 * 1024;

interface ContentReader {
  push(bytes: Uint8Array): void;
  finish(): void;
}

/** `onRead` receives the number of stored bytes processed so far, and can pause reading. Rejects with DqliteError. */
export function readSnapshot(
  reader: ArchiveReader,
  { path, parts, indexPath }: BaseSnapshot,
  sink: SnapshotSink,
  onRead: (bytes: number) => Promise<void> | void,
): Promise<void> {
  return reader.using(path, async () => {
    const source = `${reader.objects.name}/${path}`;
    const content: ContentReader =
      indexPath === undefined
        ? new SnapshotContentReader(sink)
        : new SlotReader(await reader.decoded(indexPath, undefined, decodeSnapshotIndex), sink);
    let done = 0;
    for (const [part, fetched] of prefetched(
      parts,
      reader.parallel,
      ({ size }) => size,
      ({ path }) => reader.fetch(path),
    )) {
      const packed = await fetched;
      const bytes = await (indexPath === undefined
        ? reader.run('unpack', packed)
        : reader.run('unpackPart', packed, part.number));
      for (let offset = 0; offset < bytes.length; offset += SLICE_BYTES) {
        decoding(source, () => content.push(bytes.subarray(offset, offset + SLICE_BYTES)));
        await onRead(done + part.size * Math.min(1, (offset + SLICE_BYTES) / bytes.length));
      }
      done += part.size;
    }
    decoding(source, () => content.finish());
  });
}

/** Passes the slots of a format 2 snapshot to a sink, as databases and pages. */
class SlotReader implements ContentReader {
  readonly #databases: readonly SnapshotDatabase[];
  readonly #sink: SnapshotSink;
  #database = 0;
  #slot = 0;

  constructor(databases: readonly SnapshotDatabase[], sink: SnapshotSink) {
    this.#databases = databases;
    this.#sink = sink;
  }

  push(pages: Uint8Array): void {
    for (let offset = 0; offset < pages.length; offset += PAGE_SIZE) {
      const database = this.#databases[this.#database];
      if (database === undefined) throw new DecodeError('unexpected pages after the last database', offset);
      const { name, mainPages, walPages, pageCount } = database;
      if (this.#slot === 0) this.#sink.beginDatabase(name, mainPages);
      const page = this.#slot < mainPages ? this.#slot + 1 : walPages[this.#slot - mainPages]!;
      this.#sink.page(page, pages.subarray(offset, offset + PAGE_SIZE));
      if (++this.#slot < slotCount(database)) continue;
      this.#sink.endDatabase(pageCount);
      [this.#database, this.#slot] = [this.#database + 1, 0];
    }
  }

  finish(): void {
    if (this.#database < this.#databases.length) throw new DecodeError('pages are missing', 0);
  }
}
