/** The position of each entry in one segment file, for reading old entries from disk. Uses about 35 bytes of memory per entry. */

import { assert } from '../../base/lib/assert.ts';
import type { RaftEntryType, LogIndex, Term } from '../raft/index.ts';

export interface EntryLocation {
  readonly term: Term;
  readonly type: RaftEntryType;
  readonly offset: number;
  readonly size: number;
}

/** The position of a batch. Checksums cover whole batches. */
export interface BatchLocation {
  readonly offset: number;
  readonly end: number;
}

export class SegmentLayout {
  /** The current file name. It changes when the segment is closed. */
  name: string;
  /** Resolves when no rename is in progress. */
  pendingRename: Promise<void> = Promise.resolve();
  readonly firstIndex: LogIndex;
  readonly #offsets: number[] = [];
  /** The total data size before each entry, and after the last. The space budget sums the whole log several times per tick. */
  readonly #bytesBefore: number[] = [0];
  readonly #terms: Term[] = [];
  readonly #types: RaftEntryType[] = [];
  /** For each batch: its offset in the file, and the position of its first entry in the arrays above. */
  readonly #batchOffsets: number[] = [];
  readonly #batchPositions: number[] = [];
  /** The offset where the last batch ends. */
  end = 0;

  constructor(name: string, firstIndex: LogIndex) {
    this.name = name;
    this.firstIndex = firstIndex;
  }

  get lastIndex(): LogIndex {
    return this.firstIndex + this.#offsets.length - 1;
  }

  /** The highest term of the entries; 0 if there are none. */
  get newestTerm(): Term {
    return this.#terms.reduce((max, term) => Math.max(max, term), 0);
  }

  get isEmpty(): boolean {
    return this.#offsets.length === 0;
  }

  /** Starts a new batch. `add` then adds its entries. */
  beginBatch(offset: number): void {
    this.#batchOffsets.push(offset);
    this.#batchPositions.push(this.#offsets.length);
  }

  add(term: Term, type: RaftEntryType, offset: number, size: number): void {
    this.#terms.push(term);
    this.#types.push(type);
    this.#offsets.push(offset);
    this.#bytesBefore.push(this.#bytesBefore.at(-1)! + size);
  }

  locate(index: LogIndex): EntryLocation {
    const position = this.#positionOf(index);
    return {
      term: this.#terms[position]!,
      type: this.#types[position]!,
      offset: this.#offsets[position]!,
      size: this.#bytesBefore[position + 1]! - this.#bytesBefore[position]!,
    };
  }

  /** Returns the file position of the batch that contains an entry. */
  batchOf(index: LogIndex): BatchLocation {
    const position = this.#positionOf(index);
    let low = 0;
    let high = this.#batchPositions.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.#batchPositions[middle]! <= position) low = middle;
      else high = middle - 1;
    }
    return { offset: this.#batchOffsets[low]!, end: this.#batchOffsets[low + 1] ?? this.end };
  }

  /** Returns the total size in bytes of the data of this segment's entries from `index` on. */
  bytesFrom(index: LogIndex): number {
    const count = this.#offsets.length;
    const position = Math.min(count, Math.max(0, index - this.firstIndex));
    return this.#bytesBefore[count]! - this.#bytesBefore[position]!;
  }

  #positionOf(index: LogIndex): number {
    const position = index - this.firstIndex;
    assert(position >= 0 && position < this.#offsets.length, `entry ${index} is not in ${this.name}`);
    return position;
  }
}

/** Returns the segment that holds an entry. The segments must be in order, and one of them must hold it. */
export function findSegment(segments: readonly SegmentLayout[], index: LogIndex): SegmentLayout {
  let low = 0;
  let high = segments.length - 1;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (segments[middle]!.firstIndex <= index) low = middle;
    else high = middle - 1;
  }
  return segments[low]!;
}
