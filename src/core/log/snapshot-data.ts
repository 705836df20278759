/**
 * The data file of a snapshot, in either format. A *full* snapshot has all pages, as C dqlite writes it (raft and disk spec
 * section 5.8). A *root file* only refers to slots of the page file (section 5.11). Both are read as the same content. Functions
 * reject with DecodeError, `DamagedSlotError` or `FileError`.
 */

import { readExactly, isMissingFile, type File, type Files } from '../../base/host/index.ts';
import { DecodeError } from '../../base/lib/bytes.ts';
import type { StoredDatabase } from '../pages/index.ts';
import { decodeRootFile, isLz4Frame, isRootFile, lz4ContentSize, Lz4FrameDecoder } from '../disk-format/index.ts';
import { PAGE_FILE } from './file-names.ts';
import { deduplicatedContent } from './deduplicated-content.ts';
import { contentChunks, contentSize, type SlotSource } from './stored-content.ts';

/** The number of bytes to read and decode at once. One such step takes a few milliseconds. */
const READ_SIZE = 1024 * 1024;
/** The number of leading bytes needed to detect a file's format and the content size of an LZ4 frame. */
const FORMAT_PREFIX_BYTES = 32;

/** A snapshot that is read to be sent to another node. */
export interface SnapshotStream {
  /** The size of the uncompressed content. */
  readonly size: number;
  /** Returns the content in order, uncompressed. */
  chunks(): AsyncIterable<Uint8Array>;
  close(): Promise<void>;
}

/** Returns the databases of a root file, or the content of a full snapshot, which must be closed. */
export async function openSnapshotData(files: Files, path: string): Promise<StoredDatabase[] | SnapshotStream> {
  const file = await files.open(path, { mode: 'read' });
  let stream: SnapshotStream | undefined;
  try {
    const fileSize = await file.size();
    const start = await readExactly(file, 0, Math.min(fileSize, FORMAT_PREFIX_BYTES));
    if (isRootFile(start)) return decodeRootFile(await readExactly(file, 0, fileSize));
    const isFrame = isLz4Frame(start);
    const size = isFrame ? lz4ContentSize(start) : fileSize;
    stream = { size, chunks: () => fullSnapshotChunks(file, fileSize, isFrame), close: () => file.close() };
    return stream;
  } finally {
    if (stream === undefined) await file.close();
  }
}

/** Returns whether a data file begins like a full snapshot. A damaged root file does not. */
export async function isFullSnapshot(files: Files, path: string): Promise<boolean> {
  const file = await files.open(path, { mode: 'read' });
  try {
    const start = await readExactly(file, 0, Math.min(await file.size(), 8));
    // An uncompressed full snapshot begins with its format version, 1, as a 64-bit integer.
    return isLz4Frame(start) || (start.length === 8 && start.every((byte, i) => byte === (i === 0 ? 1 : 0)));
  } finally {
    await file.close();
  }
}

async function* fullSnapshotChunks(file: File, fileSize: number, isFrame: boolean): AsyncGenerator<Uint8Array> {
  const content: Uint8Array[] = [];
  // The decoder reuses its memory, so copy the pieces.
  const decoder = isFrame ? new Lz4FrameDecoder(piece => content.push(piece.slice())) : undefined;
  for (let offset = 0; offset < fileSize; offset += READ_SIZE) {
    const bytes = await readExactly(file, offset, Math.min(fileSize - offset, READ_SIZE));
    if (decoder === undefined) {
      yield bytes;
      continue;
    }
    decoder.push(bytes);
    yield* content.splice(0);
  }
  decoder?.finish();
  yield* content.splice(0);
}

export const missingPageFileError = (): DecodeError => new DecodeError(`the file "${PAGE_FILE}" is missing`, 0);

/**
 * Streams the content of a root file's databases, whose slots must not be reused before `close`. With `mayShare`, the stream
 * may omit repeats of shared pages. For `paceRead`, see `PageStorage.paceBulkRead`.
 */
export async function openRootFileContent(
  files: Files,
  directory: string,
  databases: readonly StoredDatabase[],
  mayShare: boolean,
  paceRead: ((bytes: number) => Promise<void> | undefined) | undefined,
): Promise<SnapshotStream> {
  const file = await openPageFile(files, directory);
  const paced: SlotSource = {
    read(target, offset) {
      const read = (): Promise<number> => file.read(target, offset);
      return paceRead?.(target.length)?.then(read) ?? read();
    },
  };
  try {
    const shared = mayShare ? await deduplicatedContent(paced, databases) : undefined;
    const content = shared ?? { size: contentSize(databases), chunks: () => contentChunks(paced, databases) };
    return { ...content, close: () => file.close() };
  } catch (error) {
    await file.close();
    throw error;
  }
}

export function openPageFile(files: Files, directory: string): Promise<File> {
  return files.open(files.join(directory, PAGE_FILE), { mode: 'read' }).catch((error: unknown) => {
    const isMissing = isMissingFile(error);
    throw isMissing ? missingPageFileError() : error;
  });
}
