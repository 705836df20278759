/**
 * Keeps the log writable while the disk fills up (design rules, "Full disks"). Every member measures its space, and makes room as
 * `space-policy.ts` decides. `SpaceAdmission` uses the budget on the leader.
 */

import { FileError } from '../../base/host/index.ts';
import { MIB } from '../../base/lib/bytes.ts';
import { AMPLE_FREE_BYTES } from '../../base/lib/disk-limits.ts';
import type { Log } from '../log/index.ts';
import { PAGE_SIZE } from '../pages/index.ts';
import type { LogIndex, PeerProgress, RaftEntry } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { SnapshotManager, SnapshotSpace } from './snapshots.ts';
import {
  budgetOf,
  canSpareRetainedLog,
  COPIES,
  isSpaceLow,
  measure,
  pageFileSettings,
  reserveForSnapshot,
  reserveGrowth,
  shouldStartSnapshot,
  UNMEASURED,
  type Budget,
  type SpaceFacts,
  type SpaceMeasurement,
} from './space-policy.ts';

/** Between ticks, the space is measured again after this much was written. */
export const MEASURE_INTERVAL_BYTES: number = MIB / 2;

interface BudgetedNode extends RaftLoop {
  readonly appliedIndex: LogIndex;
  readonly disk: { report(): void };
}

/** Returns whether a member has space for the entries of the leader's log that it is missing. */
export function canStoreBacklog({ disk, resumeIndex }: PeerProgress, log: Log): boolean {
  return log.bytesAfter(resumeIndex - 1) < (disk.spareBytes ?? Infinity);
}

export class SpaceBudget implements SnapshotSpace {
  readonly #loop: BudgetedNode;
  readonly #snapshots: SnapshotManager;
  readonly #electionTimeoutMs: number;
  readonly #lastIndexAtStart: LogIndex;
  #measurement: SpaceMeasurement = UNMEASURED;
  /** The entry data that was stored since the last measurement. */
  #unmeasuredBytes = 0;
  /** The background work of the last tick, while it runs. Never rejects. */
  #maintaining: Promise<void> | undefined = undefined;

  constructor(loop: BudgetedNode, snapshots: SnapshotManager, electionTimeoutMs: number) {
    this.#loop = loop;
    this.#snapshots = snapshots;
    this.#electionTimeoutMs = electionTimeoutMs;
    this.#lastIndexAtStart = loop.log.lastIndex;
  }

  get current(): Budget {
    return budgetOf(this.#measurement, this.#facts());
  }

  #facts(): SpaceFacts {
    const { appliedIndex, engine, log, raft } = this.#loop;
    const { catalog, databaseBytes, isLeading, pool, splitTransactions } = engine;
    const snapshotIndex = log.snapshot?.index ?? 0;
    const oldestEnd = log.firstIndex <= snapshotIndex ? log.segmentEndOf(log.firstIndex) : 0;
    const hasFullSnapshot = log.snapshot !== undefined && log.storedDatabases === undefined;
    return {
      databaseBytes,
      databaseCount: catalog.count,
      imageBytes: pool.slabs.usedImages * PAGE_SIZE,
      hasSplitTransaction: splitTransactions.size > 0,
      fileBytes: (pool.file?.slots.count ?? 0) * PAGE_SIZE,
      freeSlotBytes: (pool.file?.slots.freeCount ?? 0) * PAGE_SIZE,
      reserveBytes: log.reserve.bytes,
      logBytes: log.bytesAfter(0),
      newLogBytes: log.bytesAfter(snapshotIndex),
      unappliedBytes: log.bytesAfter(appliedIndex),
      recentlyStoredBytes: this.#snapshots.logBytes,
      isOldestSegmentSplit: snapshotIndex < oldestEnd && oldestEnd <= appliedIndex,
      areAllPagesLogged: !hasFullSnapshot && !this.#snapshots.hasNewIncompatibleEntry,
      isReplayed: appliedIndex >= Math.min(this.#lastIndexAtStart, raft.log.lastIndex),
      hasUnappliedEntries: appliedIndex < raft.log.lastIndex,
      isLeading,
      hasWitness: raft.witness.isBound,
      isWriting: this.#snapshots.pendingWrite !== undefined,
      isFlushing: engine.flusher.isFlushingAll,
    };
  }

  // --- Measuring ------------------------------------------------------------------------------------------------

  tick(): void {
    this.#maintaining ??= this.#maintain()
      // The disk monitor reports a disk that keeps failing.
      .catch((error: unknown) => (error instanceof FileError ? undefined : this.#loop.fail(error)))
      .finally(() => (this.#maintaining = undefined));
  }

  entriesStored(entries: readonly RaftEntry[]): void {
    for (const { data } of entries) this.#unmeasuredBytes += data.length;
    if (this.#unmeasuredBytes < MEASURE_INTERVAL_BYTES && !this.#loop.log.isSpaceLow) return;
    this.measureNow();
    this.#loop.disk.report();
    this.#compact();
  }

  async stop(): Promise<void> {
    await this.#maintaining;
  }

  /**
   * The file system call blocks this thread, indefinitely if a network disk hangs. So while much more than `wantedBytes` is
   * free, or the file system does not report its space, this only estimates until the next tick.
   */
  measureNow(wantedBytes = 0): void {
    const { engine, log } = this.#loop;
    const estimatedBytes = this.#measurement.availableBytes - log.reserve.bytes - COPIES * this.#unmeasuredBytes;
    const isPlenty = estimatedBytes - COPIES * wantedBytes > AMPLE_FREE_BYTES;
    this.#record(isPlenty ? estimatedBytes : engine.pool.freeDiskBytes());
  }

  #record(freeBytes: number): void {
    const facts = this.#facts();
    this.#measurement = measure(this.#measurement, facts, { freeBytes, storedBytes: this.#unmeasuredBytes });
    this.#unmeasuredBytes = 0;
    this.#loop.log.isSpaceLow = isSpaceLow(this.#measurement);
    this.#steerPageFile(facts);
  }

  #steerPageFile(facts: SpaceFacts): void {
    const { engine, log } = this.#loop;
    const { pages } = log;
    if (pages === undefined) return;
    const settings = pageFileSettings(this.#measurement, facts);
    pages.savesSpace = settings.savesSpace;
    pages.excessSlots = settings.excessSlots;
    pages.movableSlots = settings.movableSlots;
    engine.flusher.waitsForSnapshot = settings.waitsForSnapshot;
  }

  // --- Making room ----------------------------------------------------------------------------------------------

  async prepareSnapshot(isRetry: boolean): Promise<void> {
    const { reserve } = this.#loop.log;
    this.measureNow();
    this.#steerPageFile({ ...this.#facts(), isWriting: true });
    const bytes = reserveForSnapshot(this.#measurement, reserve.bytes, isRetry);
    if (bytes > 0) await reserve.release(bytes);
  }

  /** The log for a member that is silent or full may take only space that writes do not need. */
  keepsLogFor(member: PeerProgress): boolean {
    const { clock, log } = this.#loop;
    if (canSpareRetainedLog(this.#measurement, this.#facts())) return true;
    return clock.monotonicMs() - member.lastReplyMs < this.#electionTimeoutMs && canStoreBacklog(member, log);
  }

  async #maintain(): Promise<void> {
    const { log } = this.#loop;
    const freeBytes = await log.freeBytes();
    if (this.#loop.isStopped) return;
    // Entries may have been stored since that call, which matters on a nearly full disk.
    if (log.isSpaceLow) this.measureNow();
    else this.#record(freeBytes);
    this.#loop.disk.report();
    if (freeBytes === Infinity) return;
    this.#compact();
    await log.reserve.grow(reserveGrowth(this.#measurement, this.#facts()));
  }

  #compact(): void {
    if (!this.#loop.log.isSpaceLow || this.#loop.isStopped) return;
    this.#loop.pollArchive(this.#loop.log.snapshot?.index ?? 0);
    this.#snapshots.dropRetainedFiles();
    if (shouldStartSnapshot(this.#measurement, this.#facts())) this.#snapshots.takeAnother();
  }
}
