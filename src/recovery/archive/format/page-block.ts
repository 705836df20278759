/** A page block of a merged object. It stores each page's versions as a chain of deltas from an all-zero page. */

import { DecodeError, ByteReader, type ByteWriter } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { applyDelta } from './delta.ts';
import { readBytes, readDeltaList, readVarint, writeBytes, writeDeltaList, writeVarint } from './varint.ts';

export interface PageVersions {
  /** The position of the database in the object's index. */
  readonly database: number;
  readonly page: number;
  /** The entry that wrote each version. */
  readonly entries: readonly LogIndex[];
  readonly deltas: Uint8Array;
}

export function writeVersions(writer: ByteWriter, { database, page, entries, deltas }: PageVersions): void {
  writeVarint(writer, database);
  writeVarint(writer, page);
  writeDeltaList(writer, entries);
  writeBytes(writer, deltas);
}

/** Throws DecodeError. */
export function decodeBlock(bytes: Uint8Array): PageVersions[] {
  const reader = new ByteReader(bytes);
  const pages: PageVersions[] = [];
  while (reader.remaining > 0) {
    pages.push({
      database: readVarint(reader, 'database'),
      page: readVarint(reader, 'page'),
      entries: readDeltaList(reader, 'versions'),
      deltas: readBytes(reader, 'deltas'),
    });
  }
  return pages;
}

/** Reconstructs the versions of one page in order, by applying one delta at a time. */
export class PageCursor {
  #image: Uint8Array | undefined = undefined;
  readonly #entries: readonly LogIndex[];
  readonly #deltas: ByteReader;
  #position = 0;

  constructor({ entries, deltas }: PageVersions) {
    this.#entries = entries;
    this.#deltas = new ByteReader(deltas);
  }

  /** The current version. `advance` changes it in place. */
  get image(): Uint8Array {
    return (this.#image ??= new Uint8Array(PAGE_SIZE));
  }

  /** Advances to the next version. Throws DecodeError if that version was not written by `entry`. */
  advance(entry: LogIndex): Uint8Array {
    return this.#apply(entry, this.image);
  }

  /** Like `advance`, but writes into the zero-filled `target`. If the page has only one version, `image` is not updated. */
  advanceInto(entry: LogIndex, target: Uint8Array): void {
    if (this.#entries.length === 1) this.#apply(entry, target);
    else target.set(this.advance(entry));
  }

  #apply(entry: LogIndex, image: Uint8Array): Uint8Array {
    if (this.#entries[this.#position++] !== entry) throw new DecodeError(`no page version for entry ${entry}`, 0);
    applyDelta(this.#deltas, image);
    return image;
  }
}
