/**
 * The log as the core needs it in memory: the term of every entry on disk, and the newest entries with their data, to
 * send and apply them. The owner limits the data with `evictOldestData`; older entries are read from the disk.
 *
 * 1. Entries firstIndex .. lastIndex are in the log. Terms may decrease (raft and disk spec section 4.1: recovery
 *    appends an entry of term 1).
 * 2. The entries firstCachedIndex .. lastIndex have their data in memory.
 */

import { assert } from '../../base/lib/assert.ts';
import { Queue } from '../../base/lib/queue.ts';
import type { RaftEntry, LogIndex, Term } from './types.ts';

/** Consecutive entries with the same term. */
interface TermRun {
  readonly firstIndex: LogIndex;
  readonly term: Term;
}

export class RaftLog {
  #firstIndex: LogIndex;
  #lastIndex: LogIndex;
  /** The term of the entry before the first one; 0 if it is unknown or there is none. */
  #previousTerm: Term;
  readonly #termRuns: TermRun[] = [];
  readonly #cachedEntries = new Queue<RaftEntry>();
  #dataBytes = 0;

  /** Creates an empty log that continues after `previousIndex`. */
  constructor(previousIndex: LogIndex, previousTerm: Term) {
    this.#firstIndex = previousIndex + 1;
    this.#lastIndex = previousIndex;
    this.#previousTerm = previousTerm;
  }

  get firstIndex(): LogIndex {
    return this.#firstIndex;
  }

  get lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  get lastTerm(): Term {
    return this.#termRuns[this.#termRuns.length - 1]?.term ?? this.#previousTerm;
  }

  /** Bytes of entry data in memory. */
  get dataBytes(): number {
    return this.#dataBytes;
  }

  /** The oldest entry whose data is in memory; lastIndex + 1 if there is none. */
  get firstCachedIndex(): LogIndex {
    return this.#lastIndex + 1 - this.#cachedEntries.length;
  }

  /** Returns the term of an entry from `firstIndex - 1` to `lastIndex`; undefined if the term is not known. */
  termAt(index: LogIndex): Term | undefined {
    // After a restart, the term of the entry before `firstIndex` is known only if a snapshot ends at that entry.
    if (index === this.#firstIndex - 1) return index > 0 && this.#previousTerm === 0 ? undefined : this.#previousTerm;
    if (index < this.#firstIndex || index > this.#lastIndex) return undefined;
    let low = 0;
    let high = this.#termRuns.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.#termRuns[middle]!.firstIndex <= index) low = middle;
      else high = middle - 1;
    }
    return this.#termRuns[low]!.term;
  }

  append(entry: RaftEntry): void {
    this.#appendTerm(entry.term);
    this.#cachedEntries.push(entry);
    this.#dataBytes += entry.data.length;
  }

  /** Adds an entry that is already on disk, without its data. Must come before the first `append`. */
  appendStored(term: Term): void {
    assert(this.#cachedEntries.length === 0, 'stored entries come before new ones');
    this.#appendTerm(term);
  }

  /** Returns an entry with its data; undefined if the data is not in memory. */
  entryAt(index: LogIndex): RaftEntry | undefined {
    const position = index - this.firstCachedIndex;
    return position < 0 ? undefined : this.#cachedEntries.at(position);
  }

  /** Removes the entries from `index` on. */
  truncate(index: LogIndex): void {
    assert(index >= this.#firstIndex, 'cannot truncate into a snapshot');
    while (this.#lastIndex >= index) {
      const entry = this.#cachedEntries.pop();
      if (entry !== undefined) this.#dataBytes -= entry.data.length;
      this.#lastIndex--;
      if (this.#termRuns[this.#termRuns.length - 1]!.firstIndex > this.#lastIndex) this.#termRuns.pop();
    }
  }

  /** Drops the data of the oldest entry in memory, and returns that entry. */
  evictOldestData(): RaftEntry | undefined {
    const entry = this.#cachedEntries.shift();
    if (entry !== undefined) this.#dataBytes -= entry.data.length;
    return entry;
  }

  /** Returns entries from `first` on: at least one, then as many as fit in `maxBytes`. Their data must be in memory. */
  slice(first: LogIndex, maxBytes: number): RaftEntry[] {
    const entries: RaftEntry[] = [];
    let bytes = 0;
    for (let index = first; index <= this.#lastIndex; index++) {
      const entry = this.entryAt(index);
      assert(entry !== undefined, `the data of entry ${index} is not in memory`);
      bytes += entry.data.length;
      if (entries.length > 0 && bytes > maxBytes) break;
      entries.push(entry);
    }
    return entries;
  }

  /** Returns the last index up to `index` whose term is at most `term`. No later entry can match a log that has `term` at `index`. */
  lastIndexOfTerm(index: LogIndex, term: Term): LogIndex {
    for (let i = this.#termRuns.length - 1; i >= 0; i--) {
      const run = this.#termRuns[i]!;
      const last = (this.#termRuns[i + 1]?.firstIndex ?? this.#lastIndex + 1) - 1;
      if (run.firstIndex <= index && run.term <= term) return Math.min(last, index);
    }
    return Math.min(this.#firstIndex - 1, index);
  }

  /** Forgets the entries before `firstIndex`, which a snapshot covers and which are no longer on disk. */
  compact(firstIndex: LogIndex): void {
    if (firstIndex <= this.#firstIndex) return;
    assert(firstIndex <= this.#lastIndex + 1, 'only entries of the log can be dropped');
    const previousTerm = this.termAt(firstIndex - 1)!;
    while (this.firstCachedIndex < firstIndex && this.evictOldestData() !== undefined);
    let kept = 0;
    while (kept + 1 < this.#termRuns.length && this.#termRuns[kept + 1]!.firstIndex <= firstIndex) kept++;
    this.#termRuns.splice(0, kept);
    if (firstIndex > this.#lastIndex) this.#termRuns.length = 0;
    this.#firstIndex = firstIndex;
    this.#previousTerm = previousTerm;
  }

  /** Empties the log, which then continues after a snapshot that ends at `previousIndex`. */
  reset(previousIndex: LogIndex, previousTerm: Term): void {
    this.#firstIndex = previousIndex + 1;
    this.#lastIndex = previousIndex;
    this.#previousTerm = previousTerm;
    this.#termRuns.length = 0;
    this.#cachedEntries.drain();
    this.#dataBytes = 0;
  }

  #appendTerm(term: Term): void {
    this.#lastIndex++;
    if (this.#termRuns[this.#termRuns.length - 1]?.term !== term)
      this.#termRuns.push({ firstIndex: this.#lastIndex, term });
  }
}
