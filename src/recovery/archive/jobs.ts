/**
 * The CPU-heavy work on archive objects. A node runs it on a background thread (`packer.ts`), so arguments and results
 * are plain data. Jobs throw DqliteError: DAMAGED, or CONFIGURATION if no key decrypts the object.
 */

import { freeBuffers, findLargeBuffers, pack, unpack } from '../../base/host/index.ts';
import { DecodeError, concatParts } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import type { RaftEntry, LogIndex, Term } from '../../core/raft/index.ts';
import { commitTimeLookup, decodeChunk, termInChunk, type Chunk } from './format/chunk.ts';
import { MergedObjectBuilder, type BuiltMergedObject } from './format/merged-builder.ts';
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
export interface EntryRange {
  readonly object: ChunkName | MergedObjectName;
  readonly first: LogIndex;
  readonly last: LogIndex;
}

export interface ReplayResult<Entries> {
  /** `previousTerm` is the term of the entry before the requested range. `term` is that of the last entry in the range. */
  readonly previousTerm: Term | undefined;
  readonly term: Term | undefined;
  readonly entries: Entries;
}

export class PackerJobs {
  #builder: MergedObjectBuilder | undefined = undefined;

  pack(content: Uint8Array, quality: number, key: Uint8Array | undefined): Uint8Array {
    return pack(content, quality, key);
  }

  unpack(packed: PackedObject): Uint8Array {
    return unpackObject(packed);
  }

  packPart(number: number, pages: Uint8Array, quality: number, key: Uint8Array | undefined): Uint8Array {
    return packPart(number, pages, quality, key);
  }

  unpackPart(packed: PackedObject, number: number): Uint8Array {
    return withDamageErrors(packed.source, () => concatParts([...unpackBlocks(packed, number)]));
  }

  /** Returns whether an object is readable and equals `content`. Pass `part`, the part number, for a format 2 snapshot part. */
  hasContent(packed: PackedObject, content: Uint8Array, part: number | undefined): boolean {
    let offset = 0;
    try {
      for (const piece of part === undefined ? [this.unpack(packed)] : unpackBlocks(packed, part)) {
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
      for (const block of unpackBlocks(packed, number)) {
        for (let offset = 0; offset < block.length; offset += PAGE_SIZE)
          sums.push(pageChecksum(pages[sums.length] ?? 0, block.subarray(offset, offset + PAGE_SIZE)));
      }
      if (sums.length === pages.length) return sums;
      throw new DecodeError(`it has ${sums.length} pages instead of ${pages.length}`, 0);
    });
  }

  /** Returns the page checksums of a range's commands. The pages themselves can be thousands of times the object's size. */
  sumLog(packed: PackedObject, wanted: EntryRange): ReplayResult<CommandChecksums[]> {
    return withDamageErrors(packed.source, () => {
      const { previousTerm, term, entries } = decodeRange(packed, wanted, 'combined');
      const commands: CommandChecksums[] = [];
      for (const { type, term, data } of entries) {
        const command = type === 'command' ? commandChecksums(term, data) : undefined;
        if (command !== undefined) commands.push(command);
      }
      return { previousTerm, term, entries: commands };
    });
  }

  /** Decodes every entry of a merged object, verifies them against the source checksum, and returns their terms. */
  verify(packed: PackedObject, object: MergedObjectName): TermRanges {
    return withDamageErrors(packed.source, () => {
      const blocks: Uint8Array[] = [];
      const content = decodeMerged(packed, object, blocks);
      content.verify();
      freeBuffers(findLargeBuffers(blocks));
      return content.index.terms;
    });
  }

  /**
   * Adds entries to the merged object under construction, and returns the index of the last one added. Stops early if
   * the object is full, and adds nothing if the entries are not contiguous with it. If this throws, nothing was added.
   */
  merge(packed: PackedObject, wanted: EntryRange): LogIndex {
    const { object, first } = wanted;
    const unpacked: Uint8Array[] = [];
    // Verify the source first, or the new object's checksum could make incorrectly decoded entries look valid.
    const { previousTerm, timeOf, entries } = withDamageErrors(packed.source, () =>
      decodeRange(packed, wanted, 'verified', unpacked),
    );
    const builder = (this.#builder ??= new MergedObjectBuilder(first, previousTerm!));
    if (builder.lastIndex !== first - 1 || builder.term !== previousTerm) return first - 1;
    for (const entry of entries) {
      if (builder.isFull || (object.kind === 'chunk' && builder.isHalfFull)) break;
      builder.add(entry, timeOf(builder.lastIndex + 1), object.isLate);
    }
    freeBuffers(findLargeBuffers(unpacked));
    return builder.lastIndex;
  }

  /** Finishes and returns the merged object under construction, if any. The next `merge` starts a new one. */
  finishMerge(key: Uint8Array | undefined): BuiltMergedObject | undefined {
    const builder = this.#builder;
    this.#builder = undefined;
    return builder?.finish(key);
  }
}

const unpackObject = ({ source, bytes, keys }: PackedObject): Uint8Array => unpack(bytes, source, keys);

function* unpackBlocks(packed: PackedObject, number: number): Generator<Uint8Array> {
  for (const [block, { offset, size }] of blockRanges(packed.bytes).entries()) {
    const content = unpackObject({ ...packed, bytes: packed.bytes.subarray(offset, offset + size) });
    yield pagesOfBlock(content, (number - 1) * SLOTS_PER_PART + block * SLOTS_PER_BLOCK);
  }
}

/** The entries of a range. `timeOf` returns the commit time of an entry, given its index. */
interface DecodedRange extends ReplayResult<Iterable<RaftEntry>> {
  readonly timeOf: (index: LogIndex) => number;
}

/**
 * Decodes a range of a log object. `combined` yields fewer entries with the same effect on the databases. `verified` checks a
 * merged object against its checksum first. The result points into the buffers that are appended to `unpacked`, so
 * the caller may free them only afterwards. Throws DecodeError.
 */
export function decodeRange(
  packed: PackedObject,
  { object, first, last }: EntryRange,
  mode: 'exact' | 'verified' | 'combined',
  unpacked: Uint8Array[] = [],
): DecodedRange {
  if (object.kind === 'merged') return decodeMergedRange(decodeMerged(packed, object, unpacked), { first, last }, mode);
  unpacked.push(unpackObject(packed));
  const chunk = decodeAndCheckChunk(object, unpacked.at(-1)!);
  return {
    previousTerm: termInChunk(chunk, first - 1),
    term: termInChunk(chunk, last),
    entries: chunk.entries.slice(first - chunk.first, last + 1 - chunk.first),
    timeOf: commitTimeLookup(chunk.times),
  };
}

/** Like `decodeRange`, for a merged object that is already unpacked. */
export function decodeMergedRange(
  content: MergedContent,
  { first, last }: Omit<EntryRange, 'object'>,
  mode: 'exact' | 'verified' | 'combined',
): DecodedRange {
  if (mode === 'verified') content.verify();
  return {
    previousTerm: termIn(content.index.terms, first - 1),
    term: termIn(content.index.terms, last),
    entries: mode === 'combined' ? content.combined(first, last) : content.entries(first, last),
    timeOf: commitTimeLookup(content.commits.times),
  };
}

function decodeMerged(packed: PackedObject, name: MergedObjectName, unpacked: Uint8Array[]): MergedContent {
  return MergedContent.decode(name, packed.bytes, bytes => {
    unpacked.push(unpackObject({ ...packed, bytes }));
    return unpacked.at(-1)!;
  });
}

/** Runs a job. Byte arrays of 64 KiB or more in the arguments may be transferred, so the caller must not reuse them. */
export type RunJob = <Name extends keyof PackerJobs>(
  name: Name,
  ...parameters: Parameters<PackerJobs[Name]>
) => Promise<ReturnType<PackerJobs[Name]>>;

/** Returns a runner that executes jobs on the calling thread. */
export function inThreadRunner(): RunJob {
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
