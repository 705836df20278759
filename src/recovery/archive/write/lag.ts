/** Determines how long ago an unarchived entry was committed. When in doubt, it overestimates. */

import type { Index } from '../../../core/raft/index.ts';
import type { ArchiverOptions } from '../archived-node.ts';
import { CommitTimestamps } from './timestamps.ts';

export interface EntryAge {
  readonly ms: number;
  /** If false, the entry may be older than `ms` by any amount. */
  readonly isKnown: boolean;
}

export class ArchiveLag {
  readonly #options: ArchiverOptions;
  /** When each entry was applied. The times are monotonic, so a wall-clock jump can neither hide lag nor cause false lag. */
  readonly #appliedTimes: CommitTimestamps;
  readonly #startMs: number;
  /** Entries up to this one may have been committed long before this node applied them, while it was down or cut off. */
  #lastInheritedIndex: Index = Infinity;

  constructor(options: ArchiverOptions) {
    this.#options = options;
    this.#appliedTimes = new CommitTimestamps(options.node.log.lastIndex);
    this.#startMs = options.clock.monotonicMs();
  }

  onApplied(index: Index): void {
    this.#appliedTimes.record(index, this.#options.clock.monotonicMs());
  }

  onArchived(index: Index): void {
    this.#appliedTimes.forgetUpTo(index);
  }

  onBecameWriter(): void {
    this.#lastInheritedIndex = this.#options.node.appliedIndex;
  }

  /** Returns the time since an entry's commit. If this node did not observe it, `floorMs` is a wall-clock lower bound for the commit. */
  ageOf(index: Index, floorMs: number | undefined): EntryAge {
    const { node, clock } = this.#options;
    if (index > node.appliedIndex) return { ms: 0, isKnown: true };
    const [seen] = index < this.#appliedTimes.firstIndex ? [] : this.#appliedTimes.between(index, index);
    const ms = Math.floor(clock.monotonicMs() - (seen?.ms ?? this.#startMs));
    const isWitnessed = index > this.#lastInheritedIndex || (node.isLeading && node.termAt(index) === node.term);
    if (seen !== undefined && isWitnessed) return { ms, isKnown: true };
    const sinceFloorMs = Math.floor(clock.wallMs() - (floorMs ?? Infinity));
    return { ms: Math.max(ms, sinceFloorMs), isKnown: sinceFloorMs >= 0 };
  }
}
