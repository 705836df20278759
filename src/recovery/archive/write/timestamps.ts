/** Records the time at which this node observed each commit, and computes from it how far the archive is behind. */

import type { LogIndex } from '../../../core/raft/index.ts';
import type { ArchiverOptions } from '../archived-node.ts';
import type { CommitTime } from '../format/chunk.ts';

/** Limits the number of unarchived commit times in memory. Beyond this limit, their resolution is reduced. */
const MAX_COMMIT_TIMES = 100_000;

export class CommitTimestamps {
  #commitTimes: CommitTime[] = [];
  /** The newest entry whose commit was observed. */
  #lastIndex: LogIndex;
  /**
   * The resolution of the recorded times. All commits in one interval get the latest of their times, so a restore may omit a
   * slightly earlier commit but never includes a later one.
   */
  #intervalMs = 1;

  /** `known` is the end of the log when this node started. The commit times up to there are unknown. */
  constructor(known: LogIndex) {
    this.#lastIndex = known;
  }

  record(index: LogIndex, wallMs: number): void {
    if (index <= this.#lastIndex) return;
    this.#append({ index: this.#lastIndex + 1, ms: Math.floor(wallMs) });
    this.#lastIndex = index;
    while (this.#commitTimes.length > MAX_COMMIT_TIMES) {
      this.#intervalMs *= 2;
      for (const commitTime of this.#commitTimes.splice(0)) this.#append(commitTime);
    }
  }

  #append(commitTime: CommitTime): void {
    const newest = this.#commitTimes.at(-1);
    const intervalMs = this.#intervalMs;
    if (newest === undefined || Math.floor(newest.ms / intervalMs) !== Math.floor(commitTime.ms / intervalMs)) {
      this.#commitTimes.push(commitTime);
    } else if (commitTime.ms > newest.ms) {
      this.#commitTimes[this.#commitTimes.length - 1] = { index: newest.index, ms: commitTime.ms };
    }
  }

  /** The first entry whose time is known. */
  get firstIndex(): LogIndex {
    return this.#commitTimes[0]?.index ?? this.#lastIndex + 1;
  }

  /** The commit time of the entry at `firstIndex`, if it has been committed. */
  get firstMs(): number | undefined {
    return this.#commitTimes[0]?.ms;
  }

  /** Returns the commit times of the entries from `first` to `last`. All of them must have been observed. */
  between(first: LogIndex, last: LogIndex): CommitTime[] {
    const before = this.#commitTimes.findLastIndex(({ index }) => index <= first);
    return this.#commitTimes
      .slice(Math.max(before, 0))
      .filter(({ index }) => index <= last)
      .map(({ index, ms }) => ({ index: Math.max(index, first), ms }));
  }

  /** Returns the last entry committed at or before a time, or 0 if no such entry is recorded. */
  lastCommittedBy(wallMs: number): LogIndex {
    const next = this.#commitTimes.findIndex(({ ms }) => ms > wallMs);
    return next === -1 ? this.#lastIndex : this.#commitTimes[next]!.index - 1;
  }

  /** Forgets the entries up to `index`, which are archived. */
  forgetUpTo(index: LogIndex): void {
    const kept = this.#commitTimes.findLastIndex(commitTime => commitTime.index <= index);
    if (kept > 0) this.#commitTimes = this.#commitTimes.slice(kept);
    if (this.#commitTimes.length < MAX_COMMIT_TIMES / 4) this.#intervalMs = 1;
  }
}

export interface EntryAge {
  readonly ms: number;
  /** If false, `ms` is only a lower bound on the entry's age. */
  readonly isExact: boolean;
}

/** Determines how long ago an unarchived entry was committed. When in doubt, it overestimates. */
export class ArchiveLag {
  readonly #options: ArchiverOptions;
  /** When each entry was applied. The times are monotonic, so a wall-clock jump can neither hide lag nor cause false lag. */
  readonly #appliedTimes: CommitTimestamps;
  readonly #startMs: number;
  /** Entries up to this one may have been committed long before this node applied them, while it was down or cut off. */
  #lastCatchUpIndex: LogIndex = Infinity;

  constructor(options: ArchiverOptions) {
    this.#options = options;
    this.#appliedTimes = new CommitTimestamps(options.node.log.lastIndex);
    this.#startMs = options.clock.monotonicMs();
  }

  onApplied(index: LogIndex): void {
    this.#appliedTimes.record(index, this.#options.clock.monotonicMs());
  }

  onArchived(index: LogIndex): void {
    this.#appliedTimes.forgetUpTo(index);
  }

  onBecameWriter(): void {
    this.#lastCatchUpIndex = this.#options.node.appliedIndex;
  }

  /** Returns an entry's age. If this node did not observe the commit, uses `floorMs`, a wall-clock lower bound on the commit time. */
  ageOf(index: LogIndex, floorMs: number | undefined): EntryAge {
    const { node, clock } = this.#options;
    if (index > node.appliedIndex) return { ms: 0, isExact: true };
    const [seen] = index < this.#appliedTimes.firstIndex ? [] : this.#appliedTimes.between(index, index);
    const ms = Math.floor(clock.monotonicMs() - (seen?.ms ?? this.#startMs));
    const isWitnessed = index > this.#lastCatchUpIndex || (node.isLeading && node.termAt(index) === node.term);
    if (seen !== undefined && isWitnessed) return { ms, isExact: true };
    const sinceFloorMs = Math.floor(clock.wallMs() - (floorMs ?? Infinity));
    return { ms: Math.max(ms, sinceFloorMs), isExact: sinceFloorMs >= 0 };
  }
}
