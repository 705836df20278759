/**
 * The content of a snapshot: all databases of the node (raft and disk spec section 5.9). InstallSnapshot carries it
 * unwrapped, and on disk it is inside an LZ4 frame. This node writes databases without a WAL, which every C node can read.
 * It also reads databases with a WAL, as C nodes before 1.17 write them.
 */

import { PAGE_SIZE, DecodeError, pad8, ByteReader, textLength, WORD_SIZE, ByteWriter } from '../../base/lib/bytes.ts';
import { MAX_UNWRITTEN_PAGES, NAME_SIZE_MAX } from './commands.ts';
import { StreamSplitter } from './stream-splitter.ts';
import { WAL_FRAME_HEADER_SIZE, WAL_HEADER_SIZE, WalReader } from './wal.ts';

const FORMAT = 1n;
/** The format code for content that omits pages shared with an earlier database. Used only in InstallSnapshot between dqlite-nodes. */
const SHARED_FORMAT = 0xd7n;
/** In `SHARED_FORMAT`, each group of this many pages is preceded by a list of page sources (see `encodePageSources`). */
const PAGES_PER_GROUP = 512;
const HEADER_SIZE = 16;
/** The size of the two fields after a database's name: the sizes of its main file and of its WAL. */
const SIZE_FIELDS_BYTES = 16;
const WAL_FRAME_SIZE = WAL_FRAME_HEADER_SIZE + PAGE_SIZE;
/** SQLite's limit on the number of pages in a database. */
const PAGES_MAX = 4_294_967_294;

export interface DatabaseHeader {
  readonly name: Uint8Array;
  readonly pageCount: number;
}

/** Encodes the snapshot's header, which precedes the first database. */
export function encodeSnapshotHeader(databaseCount: number, isShared = false): Uint8Array {
  const writer = new ByteWriter(HEADER_SIZE);
  writer.uint64(isShared ? SHARED_FORMAT : FORMAT);
  writer.safeUint64(databaseCount);
  return writer.written();
}

/** Encodes the header that precedes a database's pages. The pages must follow in order, starting with page 1. */
export function encodeDatabaseHeader({ name, pageCount }: DatabaseHeader): Uint8Array {
  const writer = new ByteWriter();
  writer.textBytes(name);
  writer.safeUint64(pageCount * PAGE_SIZE);
  writer.safeUint64(0);
  return writer.written();
}

/** Returns whether content that begins with these bytes leaves out shared pages. */
export function omitsSharedPages(start: Uint8Array): boolean {
  return start[0] === Number(SHARED_FORMAT);
}

export const pageSourcesSize = (pageCount: number): number => pad8(4 * pageCount);

/** Encodes page sources: 0 if the page's content follows, otherwise the 1-based number of an earlier database with that page. */
export function encodePageSources(sources: Int32Array): Uint8Array {
  const writer = new ByteWriter(pageSourcesSize(sources.length));
  for (const source of sources) writer.uint32(source);
  if (sources.length % 2 === 1) writer.uint32(0);
  return writer.written();
}

/** Returns the exact size in bytes of a snapshot of these databases. */
export function snapshotContentSize(databases: readonly DatabaseHeader[]): number {
  let size = HEADER_SIZE;
  for (const { name, pageCount } of databases) {
    size += pad8(name.length + 1) + SIZE_FIELDS_BYTES + pageCount * PAGE_SIZE;
  }
  return size;
}

/** Receives the databases of a snapshot. They are complete only when `SnapshotContentReader.finish` has returned. */
export interface SnapshotSink {
  /** Starts a database. `name`, like the pages that follow, is a view that is valid only during the call. */
  beginDatabase(name: Uint8Array, mainPages: number): void;
  /** Called for pages 1 to `mainPages` in order, then for the pages of the WAL. Later images of a page replace earlier ones. */
  page(pageNumber: number, bytes: Uint8Array): void;
  /** Called instead of `page` if an earlier database (0-based) has the same page. If omitted, shared pages are an error. */
  sharedPage?(pageNumber: number, database: number): void;
  /** Ends the database, whose final size is `pageCount` pages. The sink must drop any pages beyond that. */
  endDatabase(pageCount: number): void;
}

/** Yields the number of bytes that it needs next, at least 1, and is resumed with these bytes. */
type Parser<Result> = Generator<number, Result, Uint8Array>;

/**
 * Reads a snapshot from chunks of any size, and holds at most one page. Throws DecodeError with the offset in the
 * content. After an error it cannot be used any more.
 */
export class SnapshotContentReader {
  readonly #sink: SnapshotSink;
  readonly #parser: Parser<void>;
  /** Splits the input into the pieces that the parser requests. The requested size is 0 once the snapshot is complete. */
  readonly #splitter: StreamSplitter;
  /** The names of all databases so far, as byte strings. */
  readonly #names = new Set<string>();
  /** The page count of each database parsed so far. Undefined unless the snapshot is in `SHARED_FORMAT`. */
  #databasePageCounts: number[] | undefined = undefined;

  constructor(sink: SnapshotSink) {
    this.#sink = sink;
    this.#parser = this.#parseContent();
    this.#splitter = new StreamSplitter(this.#parser.next().value ?? 0, WAL_FRAME_SIZE, piece => this.#consume(piece));
  }

  push(chunk: Uint8Array): void {
    this.#splitter.push(chunk);
  }

  #consume(piece: Uint8Array): void {
    if (this.#splitter.pieceSize === 0) throw new DecodeError('unexpected bytes after the snapshot', this.#offset);
    this.#splitter.pieceSize = this.#parser.next(piece).value ?? 0;
  }

  /** The content offset of the piece being parsed. */
  get #offset(): number {
    return this.#splitter.offset;
  }

  /** Must be called after the last chunk. Throws DecodeError if the snapshot is not complete. */
  finish(): void {
    const { pieceSize, bufferedBytes } = this.#splitter;
    if (pieceSize !== 0) throw new DecodeError('truncated snapshot', this.#offset + bufferedBytes);
  }

  *#parseContent(): Parser<void> {
    const header = new ByteReader(yield HEADER_SIZE);
    const format = header.uint64('format');
    if (format === SHARED_FORMAT && this.#sink.sharedPage !== undefined) this.#databasePageCounts = [];
    else if (format !== FORMAT) throw new DecodeError(`unsupported snapshot format ${format}`, 0);
    const databaseCount = header.uint64('database count');
    for (let i = 0n; i < databaseCount; i++) yield* this.#parseDatabase();
  }

  *#parseDatabase(): Parser<void> {
    const name = yield* this.#parseName();
    const key = String.fromCharCode(...name);
    if (this.#names.has(key)) throw new DecodeError('duplicate database name', this.#offset);
    this.#names.add(key);
    const sizes = new ByteReader(yield SIZE_FIELDS_BYTES);
    const mainSize = sizes.uint64('database file size');
    const walSize = sizes.uint64('WAL size');
    if (mainSize === 0n || mainSize % BigInt(PAGE_SIZE) !== 0n || mainSize > PAGES_MAX * PAGE_SIZE) {
      throw new DecodeError(`invalid database size ${mainSize}`, this.#offset);
    }
    const framesSize = walSize - BigInt(WAL_HEADER_SIZE);
    if (
      walSize !== 0n &&
      (this.#databasePageCounts !== undefined || framesSize < 0n || framesSize % BigInt(WAL_FRAME_SIZE) !== 0n)
    ) {
      throw new DecodeError(`invalid WAL size ${walSize}`, this.#offset + 8);
    }

    const mainPages = Number(mainSize) / PAGE_SIZE;
    this.#sink.beginDatabase(name, mainPages);
    if (this.#databasePageCounts !== undefined) yield* this.#parseSharedPages(mainPages, this.#databasePageCounts);
    else for (let pageNumber = 1; pageNumber <= mainPages; pageNumber++) this.#sink.page(pageNumber, yield PAGE_SIZE);
    this.#sink.endDatabase(
      walSize === 0n ? mainPages : yield* this.#parseWal(Number(framesSize) / WAL_FRAME_SIZE, mainPages),
    );
  }

  *#parseSharedPages(pageCount: number, sizes: number[]): Parser<void> {
    for (let before = 0; before < pageCount; before += PAGES_PER_GROUP) {
      const length = Math.min(PAGES_PER_GROUP, pageCount - before);
      const reader = new ByteReader(yield pageSourcesSize(length));
      const sources = Array.from({ length }, () => reader.uint32('page source'));
      for (const [position, source] of sources.entries()) {
        const pageNumber = before + position + 1;
        if (source === 0) this.#sink.page(pageNumber, yield PAGE_SIZE);
        else if (pageNumber <= (sizes[source - 1] ?? 0)) this.#sink.sharedPage!(pageNumber, source - 1);
        else throw new DecodeError(`database ${source} has no page ${pageNumber} to share`, this.#offset);
      }
    }
    sizes.push(pageCount);
  }

  *#parseName(): Parser<Uint8Array> {
    const text = new Uint8Array(NAME_SIZE_MAX + 1);
    for (let size = 0; size < text.length; size += WORD_SIZE) {
      text.set(yield WORD_SIZE, size);
      const length = textLength(text, size, size + WORD_SIZE);
      if (length >= 0) return text.subarray(0, size + length);
    }
    throw new DecodeError(`database name is longer than ${NAME_SIZE_MAX} bytes`, this.#offset);
  }

  /** Passes the pages of the WAL to the sink. Returns the size of the database in pages. */
  *#parseWal(frameCount: number, mainPages: number): Parser<number> {
    const wal = new WalReader(yield WAL_HEADER_SIZE, PAGE_SIZE, this.#offset);
    let pageCount = mainPages;
    let isInTransaction = false;
    const maxPages = mainPages + frameCount + MAX_UNWRITTEN_PAGES;
    for (let i = 0; i < frameCount; i++) {
      const { pageNumber, commitPages, page } = wal.frame(yield WAL_FRAME_SIZE, this.#offset);
      if (Math.max(pageNumber, commitPages) > maxPages) {
        throw new DecodeError('WAL page number is too far beyond the end of the database', this.#offset);
      }
      this.#sink.page(pageNumber, page);
      isInTransaction = commitPages === 0;
      if (!isInTransaction) pageCount = commitPages;
    }
    // Reject trailing uncommitted frames, although SQLite ignores them: C nodes write whole transactions, so data is missing.
    if (isInTransaction) throw new DecodeError('WAL ends with an incomplete transaction', this.#offset);
    return pageCount;
  }
}
