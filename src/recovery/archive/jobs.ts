/**
 * The CPU-heavy work on archive objects. A node runs it on a background thread (`packer.ts`), so arguments and results
 * are plain data. Jobs throw DqliteError: DAMAGED, or CONFIGURATION if no key decrypts the object.
 */

import { freeBuffers, largeBuffers, pack, unpack } from '../../base/host/index.ts';
import { DecodeError } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import type { RaftEntry, Index, Term } from '../../core/raft/index.ts';
import { commitTimeLookup, decodeChunk, termInChunk, type Chunk } from './format/chunk.ts';
import { concatParts, MergedBuilder, type BuiltObject } from './format/merged-builder.ts';
import { MergedContent } from './format/merged-content.ts';
import { termIn, type TermRanges } from './format/merged-index.ts';
import type { ChunkName, MergedObjectName } from './format/names.ts';
import { SLOTS_PER_BLOCK, blockRanges, packPart, pagesOfBlock, SLOTS_PER_PART } from './format/snapshot.ts';
import { commandChecksums, pageChecksum, type CommandChecksums } from './page-sums.ts';

export interface PackedObject {
  /** The origin of the bytes, for error messages. */
  readonly source: string;
  readonly bytes: Uint8Array;
  readonly keys: readonly Uint8Array[];
}

/** A range of entries within a log object. */
export interface WantedRange {
  readonly object: ChunkName | MergedObjectName;
  readonly first: Index;
  readonly last: Index;
}

export interface ReplayResult<Entries = RaftEntry[]> {
  /** The term of the entry before the requested range. `term` is the term of the last entry in the range. */
  readonly previousTerm: Term | undefined;
  readonly term: Term | undefined;
  readonly entries: Entries;
}

export class PackerJobs {
  #builder: MergedBuilder | undefined = undefined;

  pack(content: Uint8Array, quality: number, key: Uint8Array | undefined): Uint8Array {
    return pack(content, quality, key);
  }

  unpack({ source, bytes, keys }: PackedObject): Uint8Array {
    return unpack(bytes, source, keys);
  }

  packPart(number: number, pages: Uint8Array, quality: number, key: Uint8Array | undefined): Uint8Array {
    return packPart(number, pages, quality, key);
  }

  unpackPart(packed: PackedObject, number: number): Uint8Array {
    return withDamageErrors(packed.source, () => concatParts([...this.#unpackBlocks(packed, number)]));
  }

  /** Returns whether an object is readable and equals `content`. Pass `part`, the part number, for a format 2 snapshot part. */
  hasContent(packed: PackedObject, content: Uint8Array, part: number | undefined): boolean {
    let offset = 0;
    try {
      for (const piece of part === undefined ? [this.unpack(packed)] : this.#unpackBlocks(packed, part)) {
        for (let i = 0; i < piece.length; i++) if (piece[i] !== content[offset++]) return false;
      }
    } catch (error) {
      if (error instanceof DecodeError || error instanceof DqliteError) return false;
      throw error;
    }
    return offset === content.length;
  }

  /** Returns the page checksums of a snapshot part, unpacking one block at a time. `pages` has the page number of each slot. */
  sumPart(packed: PackedObject, number: number, pages: readonly number[]): number[] {
    return withDamageErrors(packed.source, () => {
      const sums: number[] = [];
      for (const block of this.#unpackBlocks(packed, number)) {
        for (let offset = 0; offset < block.length; offset += PAGE_SIZE)
          sums.push(pageChecksum(pages[sums.length] ?? 0, block.subarray(offset, offset + PAGE_SIZE)));
      }
      if (sums.length === pages.length) return sums;
      throw new DecodeError(`it has ${sums.length} pages instead of ${pages.length}`, 0);
    });
  }

  /** Returns entries that have the same effect on the databases as the requested range. */
  replay(packed: PackedObject, wanted: WantedRange): ReplayResult {
    return withDamageErrors(packed.source, () => {
      const { entries, ...terms } = this.#replay(packed, wanted);
      return { ...terms, entries: [...entries] };
    });
  }

  /** Like `replay`, but returns checksums instead of pages, which can be thousands of times the size of the object. */
  sumLog(packed: PackedObject, wanted: WantedRange): ReplayResult<CommandChecksums[]> {
    return withDamageErrors(packed.source, () => {
      const { entries, ...terms } = this.#replay(packed, wanted);
      const commands: CommandChecksums[] = [];
      for (const { type, term, data } of entries) {
        const command = type === 'command' ? commandChecksums(term, data) : undefined;
        if (command !== undefined) commands.push(command);
      }
      return { ...terms, entries: commands };
    });
  }

  /** Decodes every entry of a merged object, verifies them against the source checksum, and returns their terms. */
  verify(packed: PackedObject, object: MergedObjectName): TermRanges {
    return withDamageErrors(packed.source, () => {
      const blocks: Uint8Array[] = [];
      const content = this.#decodeMerged(packed, object, blocks);
      content.verify();
      freeBuffers(largeBuffers(blocks));
      return content.index.terms;
    });
  }

  /**
   * Adds entries to the merged object under construction, and returns the index of the last one added. Stops early if
   * the object is full, and adds nothing if the entries are not contiguous with it. If this throws, nothing was added.
   */
  merge(packed: PackedObject, wanted: WantedRange): Index {
    const { object, first } = wanted;
    const unpacked: Uint8Array[] = [];
    const { previousTerm, timeOf, entries } = withDamageErrors(packed.source, () =>
      this.#exactEntries(packed, wanted, unpacked),
    );
    const builder = (this.#builder ??= new MergedBuilder(first, previousTerm));
    if (builder.lastIndex !== first - 1 || builder.term !== previousTerm) return first - 1;
    for (const entry of entries) {
      if (builder.isFull || (object.kind === 'chunk' && builder.isHalfFull)) break;
      builder.add(entry, timeOf(builder.lastIndex + 1), object.isLate);
    }
    freeBuffers(largeBuffers(unpacked));
    return builder.lastIndex;
  }

  /** Finishes and returns the merged object under construction, if any. The next `merge` starts a new one. */
  finishMerge(key: Uint8Array | undefined): BuiltObject | undefined {
    const builder = this.#builder;
    this.#builder = undefined;
    return builder?.finish(key);
  }

  *#unpackBlocks(packed: PackedObject, number: number): Generator<Uint8Array> {
    for (const [block, { offset, size }] of blockRanges(packed.bytes).entries()) {
      const content = this.unpack({ ...packed, bytes: packed.bytes.subarray(offset, offset + size) });
      yield pagesOfBlock(content, (number - 1) * SLOTS_PER_PART + block * SLOTS_PER_BLOCK);
    }
  }

  #replay(packed: PackedObject, { object, first, last }: WantedRange): ReplayResult<Iterable<RaftEntry>> {
    if (object.kind === 'merged') {
      const content = this.#decodeMerged(packed, object);
      const { terms } = content.index;
      const entries = content.combined(first, last);
      return { previousTerm: termIn(terms, first - 1), term: termIn(terms, last), entries };
    }
    const chunk = decodeAndCheckChunk(object, this.unpack(packed));
    const entries = chunk.entries.slice(first - chunk.first, last + 1 - chunk.first);
    return { previousTerm: termInChunk(chunk, first - 1), term: termInChunk(chunk, last), entries };
  }

  #exactEntries(
    packed: PackedObject,
    { object, first, last }: WantedRange,
    unpacked: Uint8Array[],
  ): { previousTerm: Term; timeOf: (index: Index) => number; entries: Iterable<RaftEntry> } {
    if (object.kind === 'chunk') {
      unpacked.push(this.unpack(packed));
      const chunk = decodeAndCheckChunk(object, unpacked[0]!);
      const entries = chunk.entries.slice(first - chunk.first, last + 1 - chunk.first);
      return { previousTerm: termInChunk(chunk, first - 1)!, timeOf: commitTimeLookup(chunk.times), entries };
    }
    const content = this.#decodeMerged(packed, object, unpacked);
    // Verify the source first, or the new object's checksum could make incorrectly decoded entries look valid.
    content.verify();
    const [previousTerm, timeOf] = [termIn(content.index.terms, first - 1)!, commitTimeLookup(content.commits.times)];
    return { previousTerm, timeOf, entries: content.entries(first, last) };
  }

  /** `unpacked` receives the buffers that the result uses. */
  #decodeMerged(packed: PackedObject, name: MergedObjectName, unpacked: Uint8Array[] = []): MergedContent {
    return MergedContent.decode(name, packed.bytes, bytes => {
      unpacked.push(this.unpack({ ...packed, bytes }));
      return unpacked.at(-1)!;
    });
  }
}

/** Runs a job. Byte arrays of 64 KiB or more in the arguments may be transferred, so the caller must not reuse them. */
export type RunJob = <Name extends keyof PackerJobs>(
  name: Name,
  ...parameters: Parameters<PackerJobs[Name]>
) => Promise<ReturnType<PackerJobs[Name]>>;

/** Returns a runner that executes jobs on the calling thread. */
export function localRunner(): RunJob {
  const jobs = new PackerJobs();
  return async (name, ...parameters) =>
    Reflect.apply(jobs[name], jobs, parameters) as ReturnType<PackerJobs[typeof name]>;
}

/** Decodes a chunk. Throws DecodeError if it is invalid or does not match its name. */
export function decodeAndCheckChunk({ first, last }: ChunkName, content: Uint8Array): Chunk {
  const chunk = decodeChunk(content);
  if (chunk.first !== first || chunk.entries.length !== last - first + 1) {
    throw new DecodeError(
      `it contains ${chunk.entries.length} entries starting at ${chunk.first}, which does not match its name`,
      0,
    );
  }
  return chunk;
}

/** Turns a DecodeError into DqliteError DAMAGED. */
export function withDamageErrors<Result>(source: string, decode: () => Result): Result {
  try {
    return decode();
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    throw new DqliteError('DAMAGED', `${source} is damaged: ${error.message}`, { cause: error });
  }
}
