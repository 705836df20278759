/**
 * Reads old entries from the segments. The checksums of a batch are checked before its first entry is returned. The
 * file that was read last stays open. Calls run one after the other: once `forget` has resolved, no earlier read still
 * needs the segment, so it can be removed.
 */

import { readExactly, isMissingFile, type File, type Files, type ReadableFile } from '../../base/host/index.ts';
import { findLaterBatch, type FileScan } from '../disk-format/index.ts';
import type { LogIndex, RaftEntry } from '../raft/index.ts';
import { damageError } from './damage.ts';
import type { SegmentLayout } from './segment-layout.ts';

interface RequestedEntry {
  readonly segment: SegmentLayout;
  readonly index: LogIndex;
}

interface OpenSegmentFile {
  readonly segment: SegmentLayout;
  /** The segment's name when the file was opened. */
  readonly name: string;
  readonly file: File;
  /** The offset of the batch that was checked last. */
  checkedOffset: number;
}

export class SegmentReader {
  readonly #files: Files;
  readonly #directory: string;
  #openSegment: OpenSegmentFile | undefined = undefined;
  /** Resolves when all calls so far are done. */
  #lastCall: Promise<unknown> = Promise.resolve();

  constructor(files: Files, directory: string) {
    this.#files = files;
    this.#directory = directory;
  }

  /** Reads entries. Rejects with DqliteError DAMAGED if a file is missing or was changed, otherwise with `FileError`. */
  read(wanted: readonly RequestedEntry[]): Promise<RaftEntry[]> {
    return this.#enqueue(async () => {
      const entries: RaftEntry[] = [];
      let ahead: BufferedReader | undefined;
      let current: OpenSegmentFile | undefined;
      for (const { segment, index } of wanted) {
        const open = await this.#openFor(segment);
        if (ahead === undefined || open !== current) ahead = new BufferedReader(open.file);
        current = open;
        await this.#verifyBatch(open, ahead, index);
        const { term, type, offset, size } = segment.locate(index);
        entries.push({ term, type, data: await readExactly(ahead, offset, size) });
      }
      return entries;
    });
  }

  /** Like `read`, for consecutive entries: reads at least one, then as many as fit in `maxBytes` of data. */
  readRange(
    segmentOf: (index: LogIndex) => SegmentLayout,
    first: LogIndex,
    last: LogIndex,
    maxBytes: number,
  ): Promise<RaftEntry[]> {
    const wanted: RequestedEntry[] = [];
    let bytes = 0;
    for (let index = first; index <= last; index++) {
      const segment = segmentOf(index);
      bytes += segment.locate(index).size;
      if (wanted.length > 0 && bytes > maxBytes) break;
      wanted.push({ segment, index });
    }
    return this.read(wanted);
  }

  /** Closes the segment's file, if it is open. Call this before the file is removed. */
  forget(segment: SegmentLayout): Promise<void> {
    return this.#enqueue(async () => {
      if (this.#openSegment?.segment === segment) await this.#closeFile();
    });
  }

  close(): Promise<void> {
    return this.#enqueue(() => this.#closeFile());
  }

  #enqueue<Result>(work: () => Promise<Result>): Promise<Result> {
    const result = this.#lastCall.then(work);
    this.#lastCall = result.catch(() => {});
    return result;
  }

  async #openFor(segment: SegmentLayout): Promise<OpenSegmentFile> {
    const { name } = segment;
    // Reopen a renamed file: on a Windows drive under WSL 2, `fstat` fails on the old descriptor.
    if (this.#openSegment?.segment === segment && this.#openSegment.name === name) return this.#openSegment;
    await this.#closeFile();
    this.#openSegment = { segment, name, file: await this.#openFile(segment), checkedOffset: -1 };
    return this.#openSegment;
  }

  /** Opens a segment's file, and retries if the segment is renamed to its final name meanwhile. */
  async #openFile(segment: SegmentLayout): Promise<File> {
    for (;;) {
      const { name } = segment;
      try {
        return await this.#files.open(this.#files.join(this.#directory, name), { mode: 'read' });
      } catch (error) {
        if (!isMissingFile(error)) throw error;
        await segment.pendingRename;
        if (segment.name === name)
          throw this.#damageError(segment, 0, segment.firstIndex, 'the file is missing', error);
      }
    }
  }

  async #verifyBatch(open: OpenSegmentFile, file: BufferedReader, index: LogIndex): Promise<void> {
    const { segment } = open;
    const { offset, end } = segment.batchOf(index);
    if (open.checkedOffset === offset) return;
    if ((await file.size()) < end)
      throw this.#damageError(segment, offset, index, 'the batch at this offset is truncated');
    const intact = await runScan(file, findLaterBatch(end, offset));
    if (intact !== offset)
      throw this.#damageError(segment, offset, index, 'the batch at this offset differs from what was written');
    open.checkedOffset = offset;
  }

  async #closeFile(): Promise<void> {
    const open = this.#openSegment;
    this.#openSegment = undefined;
    await open?.file.close();
  }

  #damageError(
    { name, lastIndex }: SegmentLayout,
    offset: number,
    index: LogIndex,
    problem: string,
    cause?: unknown,
  ): Error {
    const impact = `entries ${index} to ${lastIndex} are affected`;
    return damageError({ directory: this.#directory, file: name, offset, problem, impact }, cause);
  }
}

const READ_AHEAD_BYTES = 512 * 1024;

/**
 * Buffers a file in large chunks for a caller that makes small sequential reads. Each file read is a round trip to another
 * thread, which takes longer than reading the data. The buffer does not see later writes, so use it for one run of reads only.
 */
class BufferedReader implements ReadableFile {
  readonly path: string;
  readonly #file: ReadableFile;
  #window: Uint8Array = new Uint8Array(0);
  #windowOffset = 0;
  #size: number | undefined = undefined;

  constructor(file: ReadableFile) {
    this.path = file.path;
    this.#file = file;
  }

  async size(): Promise<number> {
    this.#size ??= await this.#file.size();
    return this.#size;
  }

  /** Like `File.read`. */
  async read(target: Uint8Array, offset: number): Promise<number> {
    if (target.length >= READ_AHEAD_BYTES) return this.#file.read(target, offset);
    const isInside = offset >= this.#windowOffset && offset + target.length <= this.#windowOffset + this.#window.length;
    if (!isInside) {
      const window = new Uint8Array(READ_AHEAD_BYTES);
      this.#window = window.subarray(0, await this.#file.read(window, offset));
      this.#windowOffset = offset;
    }
    const start = offset - this.#windowOffset;
    const found = this.#window.subarray(start, start + target.length);
    target.set(found);
    return found.length;
  }
}

/** Runs a `FileScan` by reading each range of the file that it requests, so memory use stays bounded. */
export async function runScan<Result>(file: ReadableFile, scan: FileScan<Result>): Promise<Result> {
  let step = scan.next();
  while (step.done !== true) step = scan.next(await readExactly(file, step.value.offset, step.value.size));
  return step.value;
}
