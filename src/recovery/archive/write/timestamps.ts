/** Records the time at which this node observed each commit. */

import type { Index } from '../../../core/raft/index.ts';
import type { CommitTime } from '../format/chunk.ts';

/** Limits the number of unarchived commit times in memory. Beyond this limit, their resolution is reduced. */
const MAX_MOMENTS = 100_000;

export class CommitTimestamps {
  #moments: CommitTime[] = [];
  /** The newest entry whose commit was observed. */
  #last: Index;
  /**
   * Entries committed within the same interval all get the latest of their commit times. A restore can therefore omit a
   * commit made just before the restore point, but never includes a later one.
   */
  #intervalMs = 1;

  /** `known` is the end of the log when this node started. The commit times up to there are unknown. */
  constructor(known: Index) {
    this.#last = known;
  }

  /** Must be called whenever entries were committed. */
  note(index: Index, wallMs: number): void {
    if (index <= this.#last) return;
    this.#append({ index: this.#last + 1, ms: Math.floor(wallMs) });
    this.#last = index;
    while (this.#moments.length > MAX_MOMENTS) {
      this.#intervalMs *= 2;
      for (const moment of this.#moments.splice(0)) this.#append(moment);
    }
  }

  #append(moment: CommitTime): void {
    const newest = this.#moments.at(-1);
    const intervalMs = this.#intervalMs;
    if (newest === undefined || Math.floor(newest.ms / intervalMs) !== Math.floor(moment.ms / intervalMs)) {
      this.#moments.push(moment);
    } else if (moment.ms > newest.ms) {
      this.#moments[this.#moments.length - 1] = { index: newest.index, ms: moment.ms };
    }
  }

  /** The first entry whose time is known. */
  get first(): Index {
    return this.#moments[0]?.index ?? this.#last + 1;
  }

  /** The commit time of the entry at `first`, if it has been committed. */
  get firstMs(): number | undefined {
    return this.#moments[0]?.ms;
  }

  /** Returns the commit times of the entries from `first` to `last`. All of them must have been observed. */
  between(first: Index, last: Index): CommitTime[] {
    const before = this.#moments.findLastIndex(({ index }) => index <= first);
    return this.#moments
      .slice(Math.max(before, 0))
      .filter(({ index }) => index <= last)
      .map(({ index, ms }) => ({ index: Math.max(index, first), ms }));
  }

  /** Returns the last entry committed at or before a time, or 0 if no such entry is recorded. */
  lastBy(wallMs: number): Index {
    const next = this.#moments.findIndex(({ ms }) => ms > wallMs);
    return next === -1 ? this.#last : this.#moments[next]!.index - 1;
  }

  /** Forgets the entries up to `index`, which are archived. */
  forget(index: Index): void {
    const kept = this.#moments.findLastIndex(moment => moment.index <= index);
    if (kept > 0) this.#moments = this.#moments.slice(kept);
    if (this.#moments.length < MAX_MOMENTS / 4) this.#intervalMs = 1;
  }
}
