/** Records the time at which this node observed each commit. */

import type { Index } from '../../../core/raft/index.ts';
import type { CommitTime } from '../format/chunk.ts';

/** Limits the number of unarchived commit times in memory. Beyond this limit, their resolution is reduced. */
const MAX_COMMIT_TIMES = 100_000;

export class CommitTimestamps {
  #commitTimes: CommitTime[] = [];
  /** The newest entry whose commit was observed. */
  #lastIndex: Index;
  /** Commits in one interval all get its latest time, so a restore may omit a just-earlier commit but never includes a later one. */
  #intervalMs = 1;

  /** `known` is the end of the log when this node started. The commit times up to there are unknown. */
  constructor(known: Index) {
    this.#lastIndex = known;
  }

  record(index: Index, wallMs: number): void {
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
  get firstIndex(): Index {
    return this.#commitTimes[0]?.index ?? this.#lastIndex + 1;
  }

  /** The commit time of the entry at `firstIndex`, if it has been committed. */
  get firstMs(): number | undefined {
    return this.#commitTimes[0]?.ms;
  }

  /** Returns the commit times of the entries from `first` to `last`. All of them must have been observed. */
  between(first: Index, last: Index): CommitTime[] {
    const before = this.#commitTimes.findLastIndex(({ index }) => index <= first);
    return this.#commitTimes
      .slice(Math.max(before, 0))
      .filter(({ index }) => index <= last)
      .map(({ index, ms }) => ({ index: Math.max(index, first), ms }));
  }

  /** Returns the last entry committed at or before a time, or 0 if no such entry is recorded. */
  lastCommittedBy(wallMs: number): Index {
    const next = this.#commitTimes.findIndex(({ ms }) => ms > wallMs);
    return next === -1 ? this.#lastIndex : this.#commitTimes[next]!.index - 1;
  }

  /** Forgets the entries up to `index`, which are archived. */
  forgetUpTo(index: Index): void {
    const kept = this.#commitTimes.findLastIndex(commitTime => commitTime.index <= index);
    if (kept > 0) this.#commitTimes = this.#commitTimes.slice(kept);
    if (this.#commitTimes.length < MAX_COMMIT_TIMES / 4) this.#intervalMs = 1;
  }
}
