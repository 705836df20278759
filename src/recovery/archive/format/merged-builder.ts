/** Builds one merged object from consecutive entries, losslessly and in bounded memory. */

import { freeBuffers, findLargeBuffers, pack } from '../../../base/host/index.ts';
import { ByteReader, ByteWriter, concatParts } from '../../../base/lib/bytes.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { framesSize, type FramesCommand } from '../../../core/disk-format/index.ts';
import type { RaftEntry, LogIndex, Term } from '../../../core/raft/index.ts';
import { BoundaryFinder } from './boundaries.ts';
import { ENTRY_TYPES, databaseKey, tryDecodeFrames, type CommitTime } from './chunk.ts';
import { applyDelta, writeDelta } from './delta.ts';
import { encodeCommits, encodeIndex, entryChecksum, FIRST_DATABASE_KIND } from './merged-index.ts';
import type { MergeBoundary, DatabaseIndex } from './merged-index.ts';
import type { MergedObjectName } from './names.ts';
import { writeVersions } from './page-block.ts';
import { writeBytes, writeVarint } from './varint.ts';

/** An object is full when it reaches any of these limits. Entries are never split, so one entry can exceed them. */
const MAX_DELTA_BYTES = 24 * 1024 * 1024;
const MAX_PAGES = 8192;
const MAX_ENTRIES_AND_VERSIONS = 500_000;
/** The target uncompressed size of a block. All versions of a page are always in the same block. */
const BLOCK_BYTES = 256 * 1024;
/** A block with fewer pages may grow larger: hot pages exchange cells, and the copies compress only within a block. */
const TARGET_MIN_BLOCK_PAGES = 48;
const EXTENDED_BLOCK_BYTES = 1024 * 1024;
/** The Brotli quality level. Higher levels save a few percent but take several times as long. */
const BROTLI_QUALITY = 5;

export interface BuiltMergedObject {
  readonly name: Omit<MergedObjectName, 'node' | 'writtenMs'>;
  readonly bytes: Uint8Array;
}

interface PageHistory {
  /** The newest version, set only once the page is written a second time. A bulk load writes most pages only once. */
  image?: Uint8Array;
  readonly entries: LogIndex[];
  readonly deltas: ByteWriter;
}

class DatabaseHistory {
  readonly position: number;
  readonly name: Uint8Array;
  readonly pages = new Map<number, PageHistory>();
  readonly boundaries: MergeBoundary[] = [];
  /** This database's previous command without its page numbers and pages. The next header is a delta from it. */
  commandHeader: Uint8Array = new Uint8Array();
  readonly boundaryFinder = new BoundaryFinder();

  constructor(position: number, name: Uint8Array) {
    this.position = position;
    this.name = new Uint8Array(name);
  }
}

export class MergedObjectBuilder {
  readonly #firstIndex: LogIndex;
  readonly #terms: { starts: LogIndex[]; values: Term[] };
  readonly #databases = new Map<string, DatabaseHistory>();
  readonly #commitTimes: CommitTime[] = [];
  readonly #entryKinds: number[] = [];
  readonly #pageCounts: number[] = [];
  readonly #pageNumbers: number[] = [];
  readonly #otherBytes = new ByteWriter();
  readonly #scratch = { image: new Uint8Array(PAGE_SIZE), delta: new ByteWriter() };
  #lastEntryChecksum = 0;
  #checksum = 0;
  #hasEstimatedTimes = false;
  #pageCount = 0;
  #deltaBytes = 0;

  constructor(firstIndex: LogIndex, previousTerm: Term) {
    this.#firstIndex = firstIndex;
    this.#terms = { starts: [firstIndex - 1], values: [previousTerm] };
  }

  get lastIndex(): LogIndex {
    return this.#firstIndex + this.#entryKinds.length - 1;
  }

  get term(): Term {
    return this.#terms.values.at(-1)!;
  }

  get isFull(): boolean {
    return this.#fillRatio >= 1;
  }

  /** Whether the object is too large to be merged again. Finishing it at this size halves the memory needed to merge a bulk load. */
  get isHalfFull(): boolean {
    return 2 * (this.#deltaBytes + this.#otherBytes.offset) > MAX_DELTA_BYTES;
  }

  get #fillRatio(): number {
    const bytes = (this.#deltaBytes + this.#otherBytes.offset) / MAX_DELTA_BYTES;
    return Math.max(
      bytes,
      this.#pageCount / MAX_PAGES,
      (this.#entryKinds.length + this.#pageNumbers.length) / MAX_ENTRIES_AND_VERSIONS,
    );
  }

  /** Appends the next entry. Copies what it needs, so the caller may reuse the entry's data. */
  add(entry: RaftEntry, ms: number, isLate: boolean): void {
    const index = this.lastIndex + 1;
    if (entry.term !== this.term) {
      this.#terms.starts.push(index);
      this.#terms.values.push(entry.term);
    }
    if (this.#commitTimes.at(-1)?.ms !== ms) this.#commitTimes.push({ index, ms });
    this.#hasEstimatedTimes ||= isLate;
    this.#checksum = entryChecksum(entry, this.#checksum);
    this.#lastEntryChecksum = entryChecksum(entry);
    const command = tryDecodeFrames(entry);
    if (command !== undefined) return this.#addFrames(index, command, entry.data);
    this.#entryKinds.push(ENTRY_TYPES.indexOf(entry.type));
    writeBytes(this.#otherBytes, entry.data);
  }

  #addFrames(index: LogIndex, command: FramesCommand, data: Uint8Array): void {
    const { name, count } = command;
    const key = databaseKey(name);
    const database = this.#databases.get(key) ?? new DatabaseHistory(this.#databases.size, name);
    this.#databases.set(key, database);
    const boundary = database.boundaryFinder.boundaryOf(index, command);
    if (boundary !== undefined) database.boundaries.push(boundary);
    this.#entryKinds.push(FIRST_DATABASE_KIND + database.position);
    this.#pageCounts.push(count);
    const envelope = concatParts([data.subarray(0, framesSize(name, 0)), data.subarray(framesSize(name, count))]);
    if (envelope.length !== database.commandHeader.length) database.commandHeader = new Uint8Array(envelope.length);
    writeVarint(this.#otherBytes, envelope.length);
    writeDelta(this.#otherBytes, database.commandHeader, envelope);
    for (let i = 0; i < count; i++) {
      const page = command.pageNumber(i);
      this.#pageNumbers.push(page);
      this.#addVersion(database, page, index, command.pageData(i));
    }
  }

  #addVersion({ pages }: DatabaseHistory, page: number, index: LogIndex, content: Uint8Array): void {
    const { image, delta } = this.#scratch;
    let history = pages.get(page);
    if (history !== undefined && history.image === undefined)
      applyDelta(new ByteReader(history.deltas.written()), (history.image = new Uint8Array(PAGE_SIZE)));
    delta.clear();
    writeDelta(delta, history?.image ?? image.fill(0), content);
    if (history === undefined) {
      pages.set(page, (history = { entries: [], deltas: new ByteWriter(delta.offset) }));
      this.#pageCount++;
    }
    history.entries.push(index);
    history.deltas.raw(delta.written());
    this.#deltaBytes += delta.offset;
  }

  /** Requires at least one entry. Frees the pages, so it can be called only once. */
  finish(key: Uint8Array | undefined): BuiltMergedObject {
    const [first, last, terms, times] = [this.#firstIndex, this.lastIndex, this.#terms, this.#commitTimes];
    const table = {
      times,
      kinds: this.#entryKinds,
      counts: this.#pageCounts,
      pages: this.#pageNumbers,
      rest: this.#otherBytes.written(),
    };
    const commits = pack(encodeCommits(table), BROTLI_QUALITY, key);
    const { databases, blocks } = this.#packPages(key);
    const sums = { sum: this.#checksum, lastEntryChecksum: this.#lastEntryChecksum };
    const sizes = { commitTableSize: commits.length, blockSizes: blocks.map(({ length }) => length) };
    const index = pack(encodeIndex({ first, last, terms, databases, ...sums, ...sizes }), BROTLI_QUALITY, key);
    const bytes = concatParts([index, commits, ...blocks]);
    freeBuffers(findLargeBuffers(blocks));
    return {
      bytes,
      name: {
        ...{
          kind: 'merged',
          first,
          last,
          previousTerm: terms.values[0]!,
          term: this.term,
          isLate: this.#hasEstimatedTimes,
        },
        fromMs: times.reduce((earliest, { ms }) => Math.min(earliest, ms), Infinity),
        toMs: times.reduce((latest, { ms }) => Math.max(latest, ms), 0),
        ...{ load: Math.min(100, Math.ceil(100 * this.#fillRatio)), indexSize: index.length },
      },
    };
  }

  #packPages(key: Uint8Array | undefined): { databases: DatabaseIndex[]; blocks: Uint8Array[] } {
    const blocks: Uint8Array[] = [];
    const block = new ByteWriter();
    let pageCount = 0;
    const copied: ArrayBuffer[] = [];
    const endBlock = (): void => {
      // Free the copied buffers first, so that the packed block can reuse their memory.
      freeBuffers(copied.splice(0));
      if (block.offset > 0) blocks.push(pack(block.written(), BROTLI_QUALITY, key));
      block.clear();
      pageCount = 0;
    };
    const databases = [...this.#databases.values()].map(({ position, name, boundaries, pages: histories }) => {
      const pages = [...histories.keys()].toSorted((a, b) => a - b);
      const blockOfPage = pages.map(page => {
        const { image, entries, deltas } = histories.get(page)!;
        if (block.offset + deltas.offset > (pageCount < TARGET_MIN_BLOCK_PAGES ? EXTENDED_BLOCK_BYTES : BLOCK_BYTES))
          endBlock();
        pageCount++;
        writeVersions(block, { database: position, page, entries, deltas: deltas.written() });
        copied.push(deltas.bytes.buffer as ArrayBuffer);
        if (image !== undefined) copied.push(image.buffer as ArrayBuffer);
        return blocks.length;
      });
      return { name, boundaries, pages, blocks: blockOfPage };
    });
    endBlock();
    return { databases, blocks };
  }
}
