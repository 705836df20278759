/** Uploads the node's local snapshot as a base snapshot. This does not involve the engine and uses little memory. */

import { assert } from '../../lib/assert.ts';
import { DqliteError } from '../../lib/errors.ts';
import { PAGE_SIZE } from '../../pages/index.ts';
import { SnapshotContentReader, type SnapshotSink } from '../../protocol/disk/index.ts';
import type { ArchiverOptions } from '../archived-node.ts';
import { formatPart, formatSnapshot, type PartKind, type SnapshotName } from '../format/names.ts';
import { encodeSnapshotIndex, PART_SLOTS, type SnapshotDatabase } from '../format/snapshot.ts';
import type { RunJob } from '../jobs.ts';
import type { Timeline } from '../read/timeline.ts';

const PART_BYTES = PART_SLOTS * PAGE_SIZE;
const QUALITY = 3;

export interface SnapshotUpload {
  readonly timeline: Timeline;
  readonly format: number;
  readonly run: RunJob;
  readonly key: Uint8Array | undefined;
}

/** Resumes any unfinished upload of the same snapshot. The object that marks it as complete is written last. */
export async function uploadSnapshot(
  { objects, node, clock, logger }: ArchiverOptions,
  upload: SnapshotUpload,
): Promise<SnapshotName> {
  const { timeline, format, run, key } = upload;
  const { index, term } = node.log.snapshot!;
  const stream = await node.log.openSnapshot();
  try {
    if (node.log.snapshot?.index !== index)
      throw new DqliteError('IO', 'a newer snapshot replaced the one that was being archived');
    const { items } = await timeline.snapshots.page(index);
    const begun = items.findLast(name => name.index === index && name.term === term && name.node === node.id);
    const isResumed = begun !== undefined && (await timeline.complete(begun)) === undefined;
    const name = isResumed ? begun : { index, term, timeMs: Math.floor(clock.wallMs()), node: node.id };
    const folder = timeline.snapshots.path + formatSnapshot(name);
    const present = new Set(isResumed ? (await objects.list(folder)).map(listed => listed.name) : []);
    const write = async (number: number, kind: PartKind, content: Uint8Array): Promise<void> => {
      if (present.has(formatPart(number, kind))) return;
      const packed = await (kind === 'pages'
        ? run('packPart', number, content, QUALITY, key)
        : run('pack', content, QUALITY, key));
      await objects.write(folder + formatPart(number, kind), packed);
    };
    const parts = new Parts(stream.size);
    const slots = format === 1 ? undefined : new SlotWriter(parts);
    const content = slots === undefined ? parts : new SnapshotContentReader(slots);
    let number = 0;
    for await (const chunk of stream.chunks()) {
      content.push(chunk);
      for (const part of parts.full.splice(0)) await write(++number, slots === undefined ? 'part' : 'pages', part);
    }
    content.finish();
    if (slots === undefined) await write(++number, 'last', parts.rest);
    else {
      if (parts.rest.length > 0) await write(++number, 'pages', parts.rest);
      await write(number, 'index', encodeSnapshotIndex(slots.databases));
    }
    logger.info({ index, bytes: stream.size, parts: number }, 'archived a base snapshot');
    return name;
  } finally {
    await stream.close();
  }
}

/** Splits bytes into parts. A part is emitted only once more bytes follow, so the last part stays in `rest`. */
class Parts {
  readonly full: Uint8Array[] = [];
  #part: Uint8Array;
  #used = 0;

  constructor(maxSize: number) {
    this.#part = new Uint8Array(Math.min(PART_BYTES, maxSize));
  }

  get rest(): Uint8Array {
    return this.#part.subarray(0, this.#used);
  }

  push(bytes: Uint8Array): void {
    for (let offset = 0; offset < bytes.length;) {
      if (this.#used === PART_BYTES) {
        this.full.push(this.#part);
        [this.#part, this.#used] = [new Uint8Array(PART_BYTES), 0];
      }
      const taken = bytes.subarray(offset, offset + this.#part.length - this.#used);
      assert(taken.length > 0, 'a snapshot has its announced size');
      this.#part.set(taken, this.#used);
      this.#used += taken.length;
      offset += taken.length;
    }
  }

  finish(): void {}
}

class SlotWriter implements SnapshotSink {
  readonly databases: SnapshotDatabase[] = [];
  readonly #parts: Parts;
  #current = { name: new Uint8Array(), mainPages: 0, walPages: [] as number[] };
  #written = 0;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  beginDatabase(name: Uint8Array, mainPages: number): void {
    [this.#current, this.#written] = [{ name: new Uint8Array(name), mainPages, walPages: [] }, 0];
  }

  page(page: number, bytes: Uint8Array): void {
    if (this.#written++ >= this.#current.mainPages) this.#current.walPages.push(page);
    this.#parts.push(bytes);
  }

  endDatabase(pageCount: number): void {
    this.databases.push({ ...this.#current, pageCount });
  }
}
