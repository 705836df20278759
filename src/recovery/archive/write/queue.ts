/** Limits how much unarchived log is kept. The limit shrinks before the disk fills, because commits matter more than restore points. */

import { MIB } from '../../../base/lib/bytes.ts';
import { ARCHIVE_RESERVE_BYTES } from '../../../base/lib/disk-limits.ts';
import type { Finding } from '../../../base/lib/finding.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import type { ArchivedNode, ArchiverOptions } from '../archived-node.ts';

const MAX_BACKLOG_BYTES = 1024 * MIB;
/** The log retains about this much even without an archive, so a lower limit would lose restore points and free nothing. */
const MIN_BACKLOG_BYTES = 80 * MIB;
const MEASURE_INTERVAL_MS = 1000;

type BacklogOptions = Pick<ArchiverOptions, 'clock' | 'freeBytes'> & {
  readonly node: { readonly log: Pick<ArchivedNode['log'], 'firstIndex' | 'lastIndex' | 'bytesAfter'> };
};

export class ArchiveBacklog {
  readonly #options: BacklogOptions;
  /** The log's size plus the free disk space. Appends do not change this sum, so it stays accurate between measurements. */
  #logCapacityBytes = Infinity;
  #nextMeasureMs = -Infinity;

  constructor(options: BacklogOptions) {
    this.#options = options;
  }

  /**
   * Returns the first entry to keep, given the last archived entry `end` (possibly outdated or 0). If the backlog exceeds
   * the limit, only its newest entries are kept.
   */
  firstIndexToKeep(end: LogIndex): LogIndex {
    const { log } = this.#options.node;
    const limit = this.#limitBytes;
    this.measureFreeSpace();
    if (log.bytesAfter(end) <= limit) return end + 1;
    let [dropped, kept] = [Math.max(end, log.firstIndex - 1), log.lastIndex + 1];
    while (kept - dropped > 1) {
      const middle = Math.floor((dropped + kept) / 2);
      if (log.bytesAfter(middle - 1) <= limit) kept = middle;
      else dropped = middle;
    }
    return kept;
  }

  get outageFindings(): Finding[] {
    const limit = this.#limitBytes;
    if (limit === MAX_BACKLOG_BYTES) return [];
    const message = `only ${Math.floor(limit / MIB)} MiB of log can wait for the archive before restore points are lost: free disk space`;
    return [{ kind: 'archive-queue-limited', severity: 'warning', message }];
  }

  /** Measures the free disk space in the background, at most once per `MEASURE_INTERVAL_MS`. */
  measureFreeSpace(): void {
    const { clock, node, freeBytes } = this.#options;
    if (freeBytes === undefined || clock.monotonicMs() < this.#nextMeasureMs) return;
    this.#nextMeasureMs = Infinity;
    const logBytes = node.log.bytesAfter(0);
    void freeBytes()
      .then(
        free => (this.#logCapacityBytes = free + Math.min(logBytes, node.log.bytesAfter(0))),
        // Keep the previous measurement. The Raft log reports a failing disk itself.
        () => {},
      )
      .then(() => (this.#nextMeasureMs = clock.monotonicMs() + MEASURE_INTERVAL_MS));
  }

  get #limitBytes(): number {
    return Math.max(MIN_BACKLOG_BYTES, Math.min(MAX_BACKLOG_BYTES, this.#logCapacityBytes - ARCHIVE_RESERVE_BYTES));
  }
}
