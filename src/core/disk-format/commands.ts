/**
 * Encodes and decodes commands, the data of Raft log entries of type COMMAND (raft and disk spec sections 4.2 and 4.3). Only
 * FRAMES changes data: it holds the page images of one transaction. It can be hundreds of megabytes, so it is decoded as a
 * view and encoded into the caller's buffer. C nodes leave garbage in unused fields, so this node ignores those fields and
 * writes zeros.
 */

import { assert } from '../../base/lib/assert.ts';
import { PAGE_SIZE, DecodeError, ByteReader, WORD_SIZE, pad8, viewOf, ByteWriter } from '../../base/lib/bytes.ts';
import { decodeReceipts, type LoggedReceipt } from './receipts.ts';

const COMMAND_FORMAT = 1;

/**
 * The command type codes. `part` and `fork` are dqlite-node extensions. A part gets its own type, which C dqlite rejects, rather
 * than FRAMES with is_commit 0: C dqlite 1.11.1 would gather the parts of all databases in one buffer and write them to the wrong
 * database.
 */
const commandType = { open: 1, frames: 2, undo: 3, checkpoint: 4, part: 0xd7, fork: 0xd8 } as const;

/** SQLite's limit (SQLITE_MAX_PAGE_COUNT). */
const MAX_PAGE_NUMBER = 2 ** 32 - 2;

/** How many pages (256 MiB) a database may grow by without writing them. SQLite skips pages that a transaction allocates and frees. */
export const MAX_UNWRITTEN_PAGES = 65_536;

/** dqlite does not open databases with longer names. */
export const NAME_SIZE_MAX = 511;

/** The size of a FRAMES command without its name and pages. */
const FRAMES_FIXED_SIZE = 32;

const PAGE_NUMBER_SIZE = WORD_SIZE;

/** The pages of one transaction, in the order in which they were written. If a page occurs twice, the later image wins. */
export interface PageImages {
  readonly count: number;
  /** Returns the number of a page. Page numbers start at 1. */
  pageNumber(index: number): number;
  /** Returns the 4096 bytes of a page. */
  pageData(index: number): Uint8Array;
}

/** The position of a part within its large transaction. */
export interface FramesPart {
  /** The number of pages in the parts before this one. */
  readonly pagesBefore: number;
  /** Whether this is the last part. The whole transaction takes effect when the last part is applied. */
  readonly isLast: boolean;
}

/** Thrown for a FRAMES command with a partial transaction, as leaders before dqlite 1.0 wrote. These are not supported. */
export class PartialFramesError extends DecodeError {}

/** A decoded FRAMES command, a part of a large transaction, or a fork. It refers to the entry's data. */
export class FramesCommand implements PageImages {
  readonly kind = 'frames';
  /** The name of the database, as clients send it. */
  readonly name: Uint8Array;
  readonly count: number;
  /** The highest page number; 0 if there are no pages. */
  readonly lastPage: number = 0;
  /** The index of page 1 among the command's pages, or -1 if it is missing. */
  readonly firstPageIndex: number = -1;
  /** The position within a large transaction; undefined if the command is a whole transaction. */
  readonly part: FramesPart | undefined;
  readonly receipts: readonly LoggedReceipt[];
  /** For a fork, the name of the source database. A fork command contains only page 1; all other pages come from the source. */
  readonly source: Uint8Array | undefined;
  /** The offset of the first page in the entry's data. The others follow without gaps. */
  readonly pagesOffset: number;
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  readonly #numbersOffset: number;

  /** `reader` must be at the end of the command header. */
  constructor(reader: ByteReader, type: number) {
    const isPart = type === commandType.part;
    this.name = reader.textBytes('database name');
    if (this.name.length > NAME_SIZE_MAX)
      throw new DecodeError(`database name is too long (${this.name.length} bytes)`, 8);
    const pagesBefore = reader.uint32('transaction id');
    reader.skip(4 + 4, 'transaction id and truncate');
    const isCommitOffset = reader.offset;
    const isLast = reader.uint8('is_commit') !== 0;
    if (!isLast && !isPart) throw new PartialFramesError('unsupported partial transaction', isCommitOffset);
    this.part = isPart ? { pagesBefore, isLast } : undefined;
    reader.skip(3, 'unused');
    this.count = reader.uint32('page count');
    const pageSize = reader.uint16('page size');
    if (pageSize !== PAGE_SIZE) throw new DecodeError(`unsupported page size ${pageSize}`, reader.offset - 2);
    reader.skip(2, 'unused');
    this.#bytes = reader.bytes;
    this.#view = viewOf(reader.bytes);
    this.#numbersOffset = reader.skip(this.count * PAGE_NUMBER_SIZE, 'page numbers');
    this.pagesOffset = reader.skip(this.count * PAGE_SIZE, 'pages');
    this.source = type === commandType.fork ? reader.textBytes('source name') : undefined;
    this.receipts = decodeReceipts(reader);
    for (let index = 0; index < this.count; index++) {
      const offset = this.#numbersOffset + index * PAGE_NUMBER_SIZE;
      const number = this.pageNumber(index);
      const isNumber = number > 0 && number <= MAX_PAGE_NUMBER && this.#view.getUint32(offset + 4, true) === 0;
      if (!isNumber) throw new DecodeError('page number out of range', offset);
      if (number > this.lastPage) this.lastPage = number;
      if (number === 1) this.firstPageIndex = index;
    }
    if (this.source !== undefined && (this.count !== 1 || this.firstPageIndex !== 0)) {
      throw new DecodeError('a fork must have page 1 and no other page', this.#numbersOffset);
    }
  }

  pageNumber(index: number): number {
    assert(index < this.count, 'page index out of range');
    return this.#view.getUint32(this.#numbersOffset + index * PAGE_NUMBER_SIZE, true);
  }

  pageData(index: number): Uint8Array {
    assert(index < this.count, 'page index out of range');
    const offset = this.pagesOffset + index * PAGE_SIZE;
    return this.#bytes.subarray(offset, offset + PAGE_SIZE);
  }
}

export type LogCommand =
  | FramesCommand
  /** OPEN, UNDO and CHECKPOINT occur in the logs of C nodes. They have no effect here. */
  | { readonly kind: 'open'; readonly name: Uint8Array }
  | { readonly kind: 'undo'; readonly transactionId: bigint }
  | { readonly kind: 'checkpoint'; readonly name: Uint8Array };

/** Decodes a command. The result refers to `bytes`. Throws `PartialFramesError` or another `DecodeError`. */
export function decodeCommand(bytes: Uint8Array): LogCommand {
  const reader = new ByteReader(bytes);
  const format = reader.uint8('command format');
  if (format !== COMMAND_FORMAT) throw new DecodeError(`unknown command format ${format}`, 0);
  const type = reader.uint8('command type');
  reader.skip(6, 'unused');
  switch (type) {
    case commandType.open:
      return { kind: 'open', name: reader.textBytes('database name') };
    case commandType.frames:
    case commandType.part:
    case commandType.fork:
      return new FramesCommand(reader, type);
    case commandType.undo:
      return { kind: 'undo', transactionId: reader.uint64('transaction id') };
    case commandType.checkpoint:
      return { kind: 'checkpoint', name: reader.textBytes('database name') };
    default:
      throw new DecodeError(`unknown command type ${type}`, 1);
  }
}

/** Decodes a FRAMES command. Returns undefined for any other command, or if this version cannot decode it. */
export function tryDecodeFrames(bytes: Uint8Array): FramesCommand | undefined {
  try {
    const command = decodeCommand(bytes);
    return command.kind === 'frames' ? command : undefined;
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return undefined;
  }
}

/** Returns whether a command is a part of a large transaction. C dqlite cannot apply it. */
export function isPartCommand(command: Uint8Array): boolean {
  return command[0] === COMMAND_FORMAT && command[1] === commandType.part;
}

/** Returns whether a command is a fork. C dqlite cannot apply it. */
export function isForkCommand(command: Uint8Array): boolean {
  return command[0] === COMMAND_FORMAT && command[1] === commandType.fork;
}

/** Returns the size of a FRAMES command in bytes, a multiple of 8. */
export function framesSize(name: Uint8Array, pageCount: number): number {
  return FRAMES_FIXED_SIZE + pad8(name.length + 1) + pageCount * (PAGE_NUMBER_SIZE + PAGE_SIZE);
}

/** Writes a FRAMES command of `framesSize` bytes into `target` at `offset`. With `part`, the pages are a part of a large transaction. */
export function writeFrames(
  target: Uint8Array,
  offset: number,
  name: Uint8Array,
  pages: PageImages,
  part?: FramesPart,
): void {
  const size = framesSize(name, pages.count);
  assert(pages.count > 0, 'a FRAMES command has at least one page');
  assert(size <= target.length - offset, 'the FRAMES command fits the target');
  assert(!name.includes(0), 'a database name has no NUL');
  const nameSize = pad8(name.length + 1);
  const numbersOffset = offset + FRAMES_FIXED_SIZE + nameSize;
  const pagesOffset = numbersOffset + pages.count * PAGE_NUMBER_SIZE;
  const view = viewOf(target);

  target.fill(0, offset, numbersOffset);
  view.setUint8(offset, COMMAND_FORMAT);
  view.setUint8(offset + 1, part === undefined ? commandType.frames : commandType.part);
  target.set(name, offset + 8);
  view.setUint32(offset + nameSize + 8, part?.pagesBefore ?? 0, true);
  view.setUint8(offset + nameSize + 20, part?.isLast === false ? 0 : 1); // is_commit
  view.setUint32(offset + nameSize + 24, pages.count, true);
  view.setUint16(offset + nameSize + 28, PAGE_SIZE, true);

  for (let index = 0; index < pages.count; index++) {
    const number = pages.pageNumber(index);
    const data = pages.pageData(index);
    assert(number > 0 && number <= MAX_PAGE_NUMBER, 'page number out of range');
    assert(data.length === PAGE_SIZE, 'a page image has 4096 bytes');
    view.setUint32(numbersOffset + index * PAGE_NUMBER_SIZE, number, true);
    view.setUint32(numbersOffset + index * PAGE_NUMBER_SIZE + 4, 0, true);
    target.set(data, pagesOffset + index * PAGE_SIZE);
  }
}

/** Returns the command that makes database `name` a copy of `source`, with `firstPage` as its page 1. */
export function encodeFork(name: Uint8Array, source: Uint8Array, firstPage: Uint8Array): Uint8Array {
  const size = framesSize(name, 1);
  const command = new Uint8Array(size + pad8(source.length + 1));
  writeFrames(command, 0, name, { count: 1, pageNumber: () => 1, pageData: () => firstPage });
  command[1] = commandType.fork;
  command.set(source, size);
  return command;
}

export function encodeCheckpoint(name: Uint8Array): Uint8Array {
  const writer = new ByteWriter(WORD_SIZE + pad8(name.length + 1));
  writer.uint8(COMMAND_FORMAT);
  writer.uint8(commandType.checkpoint);
  writer.zeros(6);
  writer.textBytes(name);
  return writer.written();
}
