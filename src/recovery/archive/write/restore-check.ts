/**
 * Checks regularly that a restore would reach the last archived entry, and repairs the archive if it would not. A
 * successful write proves nothing about the objects before it: they may have been removed, unmounted or replaced with
 * an older copy.
 *
 * A check lists what a restore lists: the newest base snapshot and the log after it. `RollingListing` bounds the cost
 * of a long log. Damage inside an object is left to verification (`maintenance/verifier.ts`).
 */

import type { Timer } from '../../../base/host/types.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import type { LogIndex, Term } from '../../../core/raft/index.ts';
import { MINUTE_MS, type ArchiverOptions } from '../archived-node.ts';
import { decodeSnapshotIndex } from '../format/snapshot.ts';
import type { RunJob } from '../jobs.ts';
import type { SnapshotAndLog } from '../read/archived-log.ts';
import { gapsIn, type LogGap } from '../read/chain.ts';
import { ArchiveReader, isMissingObjectError, isUnreadableError } from '../read/reader.ts';
import { RollingListing } from '../read/rolling-listing.ts';
import type { ChunkWriter } from './chunk-writer.ts';
import { lastEntryRef, relationByTerm, type EntryRef } from './history-check.ts';

const INTERVAL_MS = MINUTE_MS;
/** While no entries are archived, a passing result is renewed without a new check for up to this long. */
const MAX_IDLE_EXTENSION_MS = 5 * MINUTE_MS;
/** A result is valid for this long after it was checked or last renewed. */
const RESULT_TTL_MS = 90_000;
/** Objects must be missing for this long before a base snapshot replaces them, because a listing can lag. */
const GAP_CONFIRMATION_MS = 10_000;
const RETRY_MS = 2000;

export interface RestoreCheckDependencies {
  readonly run: RunJob;
  readonly isSnapshotWanted: () => boolean;
  readonly requestSnapshot: (index: LogIndex) => void;
  /** Called when the writer must find the end of the archive again. */
  readonly invalidateArchiveEnd: (suspect?: EntryRef) => void;
  readonly onObjectsLost: () => void;
}

export class RestoreCheck {
  /** Entries that a restore needs but the archive is missing. If `first` is 1, the archive has no usable base snapshot. */
  missingRange: LogGap | undefined = undefined;
  readonly #options: ArchiverOptions;
  readonly #writer: ChunkWriter;
  readonly #deps: RestoreCheckDependencies;
  readonly #listing = new RollingListing();
  /** The term in which this node is responsible for archiving. */
  #term: Term | undefined = undefined;
  /** Incremented to invalidate the result of a check that is still running. */
  #generation = 0;
  #checkedMs = -Infinity;
  /** The last archived entry and the start time of the last check, if that check passed. */
  #lastSuccess: { readonly end: LogIndex; readonly startMs: number } | undefined = undefined;
  #failure: string | undefined = undefined;
  /** The last entry that a listing has shown. If an entry up to this index is missing later, a lagging listing is not the cause. */
  #listedIndex: LogIndex = 0;
  #suspectedGap: { readonly first: LogIndex; readonly sinceMs: number; isRewriteTried?: boolean } | undefined =
    undefined;
  /** The path of the base snapshot (or first log object) that was last decrypted successfully. */
  #decryptedBasePath: string | undefined = undefined;
  #timer: Timer | undefined = undefined;
  #isRunning = false;
  #retryDelayMs = 0;

  constructor(options: ArchiverOptions, writer: ChunkWriter, dependencies: RestoreCheckDependencies) {
    this.#options = options;
    this.#writer = writer;
    this.#deps = dependencies;
  }

  /** Returns why the archive is not known to be restorable in this term, or undefined if a recent check is still valid. */
  uncheckedReason(term: Term): string | undefined {
    const isValid = term === this.#term && this.#options.clock.monotonicMs() - this.#checkedMs <= RESULT_TTL_MS;
    return isValid ? undefined : (this.#failure ?? 'the check has not finished yet');
  }

  /** `term` is undefined if the node is not responsible for archiving. Results from another term are discarded. */
  setTerm(term: Term | undefined): void {
    if (term === this.#term) return;
    [this.#term, this.#checkedMs, this.#listedIndex] = [term, -Infinity, 0];
    this.missingRange = this.#failure = this.#suspectedGap = this.#decryptedBasePath = undefined;
    this.#discardResult();
  }

  recordGap(missingRange: LogGap): void {
    this.reportIfLost(missingRange);
    this.missingRange ??= missingRange;
    this.#discardResult();
  }

  /** The writer, maintenance or a check can be the first to find the gap. */
  reportIfLost(gap: LogGap): void {
    if (gap.first > this.#listedIndex || this.missingRange !== undefined) return;
    this.#options.logger.error(gap, 'objects have disappeared from the archive: repairing it');
    this.#deps.onObjectsLost();
  }

  /** Checks again now, because the archive has a new base snapshot or timeline. */
  recheck(): void {
    this.#suspectedGap = undefined;
    this.#discardResult();
    this.tick();
  }

  /** Starts a check unless one is scheduled or running. Must be called whenever the writer has caught up. */
  tick(): void {
    const writer = this.#writer;
    if (this.#term === undefined || this.#timer !== undefined || this.#isRunning) return;
    if (!writer.isArchiveEndStale && writer.isOnTimeline) void this.#run();
  }

  #discardResult(): void {
    this.#generation++;
    this.#listing.forget();
    this.#lastSuccess = undefined;
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  async #run(): Promise<void> {
    const { clock } = this.#options;
    const [generation, startMs, end] = [this.#generation, clock.monotonicMs(), this.#writer.lastArchivedIndex!];
    if (end === this.#lastSuccess?.end && startMs - this.#lastSuccess.startMs < MAX_IDLE_EXTENSION_MS) {
      this.#checkedMs = startMs;
      return this.#schedule(INTERVAL_MS);
    }
    [this.#isRunning, this.#lastSuccess] = [true, undefined];
    let delayMs = 0;
    try {
      const basis = await this.#usableSnapshotAndLog();
      if (generation === this.#generation) delayMs = this.#evaluateAndRepair(basis, end, startMs);
      [this.#failure, this.#retryDelayMs] = [undefined, 0];
    } catch (error) {
      this.#failure = messageOf(error);
      delayMs = this.#retryDelayMs = Math.min(INTERVAL_MS, this.#retryDelayMs + RETRY_MS);
    }
    this.#isRunning = false;
    if (this.#term !== undefined) this.#schedule(generation === this.#generation ? delayMs : 0);
  }

  #schedule(delayMs: number): void {
    this.#timer = this.#options.clock.setTimer(delayMs, () => {
      this.#timer = undefined;
      this.tick();
    });
  }

  /** Returns what a restore of the newest entry would read, without the objects that it could not use. */
  async #usableSnapshotAndLog(): Promise<SnapshotAndLog> {
    const { objects, clock, node } = this.#options;
    const { timeline, timelines } = this.#writer;
    // `keys` and `ensureRecord` also rewrite the keys and the timeline records if they are missing.
    const [{ all: keys }, , later] = await Promise.all([
      this.#writer.keys(true),
      Promise.all(timelines.slice(1).map(each => each.ensureRecord())),
      timeline.laterTimelines(),
    ]);
    const reader = new ArchiveReader({ objects, clock, keys, run: this.#deps.run });
    const basis = await this.#listing.findSnapshotAndLog(reader, timeline);
    const { snapshot, chain } = basis;
    const entryRefs = chain.map(({ object }) => lastEntryRef(object));
    if (snapshot !== undefined) entryRefs.push({ last: snapshot.index, term: snapshot.term });
    // Only the leader treats an unapplied entry as foreign. A deputy may just be behind the node that archived the entry.
    const isForeign = (entryRef: EntryRef): boolean =>
      (node.isLeading || entryRef.last <= node.appliedIndex) && relationByTerm(node, entryRef) !== 'own';
    const foreign = entryRefs.find(isForeign);
    if (later.length > 0 || foreign !== undefined) {
      this.#checkedMs = -Infinity;
      this.#deps.invalidateArchiveEnd(foreign);
      throw new DqliteError('CONFIGURATION', `${objects.name} ends with a different history of this cluster`);
    }
    if (!(await this.#isBaseUsable(reader, basis))) return { snapshot: undefined, chain: [] };
    return { snapshot, chain: chain.filter(({ object }) => object.size > 0) };
  }

  /** Decrypts one object of each new base snapshot, because a listing does not reveal that its key was lost. */
  async #isBaseUsable(reader: ArchiveReader, { snapshot, chain }: SnapshotAndLog): Promise<boolean> {
    const { indexPath, parts = [] } = snapshot ?? {};
    const path = snapshot?.path ?? chain[0]?.object.path;
    if (parts.some(({ size }) => size === 0)) return false;
    if (path === this.#decryptedBasePath || path === undefined) {
      return indexPath === undefined || (await reader.objects.read(indexPath, { offset: 0, size: 1 }))?.length === 1;
    }
    try {
      if (snapshot === undefined) await reader.readCommitTimes(chain[0]!.object);
      else if (indexPath === undefined) await reader.readDecoded(parts.at(-1)!.path, undefined, () => {});
      else await reader.readDecoded(indexPath, undefined, decodeSnapshotIndex);
    } catch (error) {
      // A merge may have replaced the object since it was listed. The next listing shows whether it is really missing.
      if (isMissingObjectError(error)) throw error;
      if (isUnreadableError(error)) return false;
      throw error;
    }
    this.#decryptedBasePath = path;
    return true;
  }

  /** `end` is the last archived entry when the check began. Returns the delay until the next check. */
  #evaluateAndRepair({ snapshot, chain }: SnapshotAndLog, end: LogIndex, startMs: number): number {
    const { node } = this.#options;
    const base = snapshot?.index ?? 0;
    const last = Math.max(end, chain.at(-1)?.last ?? base);
    const [gap] = gapsIn(chain, base + 1, last);
    if (gap === undefined) {
      this.#checkedMs = startMs;
      this.#listedIndex = last;
      this.#suspectedGap = this.missingRange = undefined;
      this.#lastSuccess = { end, startMs };
      return INTERVAL_MS;
    }
    this.#listing.forget();
    if (this.#suspectedGap?.first !== gap.first) this.#suspectedGap = { first: gap.first, sinceMs: startMs };
    const isConfirmed = startMs - this.#suspectedGap.sinceMs >= GAP_CONFIRMATION_MS;
    const isLoss = gap.first <= this.#listedIndex;
    // Check again before reporting the gap, because the listing may just be lagging. The previous result is still valid.
    if (!isConfirmed && !isLoss && this.#listedIndex > 0 && this.missingRange === undefined) return GAP_CONFIRMATION_MS;
    this.reportIfLost(gap);
    [this.#checkedMs, this.missingRange] = [startMs, gap];
    if (this.#deps.isSnapshotWanted()) return INTERVAL_MS;
    // Let the writer refill the gap from the log first, because that is cheaper than a base snapshot.
    this.#deps.invalidateArchiveEnd();
    if (isConfirmed && this.#suspectedGap.isRewriteTried) this.#deps.requestSnapshot(node.appliedIndex);
    this.#suspectedGap.isRewriteTried = true;
    return GAP_CONFIRMATION_MS;
  }
}
