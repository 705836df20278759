/**
 * Keeps the log writable while the disk fills up (design rules, "Full disks"). Every member measures its spare space, and makes
 * room when that is low. `SpaceAdmission` uses the results on the leader.
 */

import { FileError } from '../../base/host/index.ts';
import { MIB } from '../../base/lib/bytes.ts';
import {
  AMPLE_FREE_BYTES,
  DELETE_FLOOR_BYTES,
  ELECTION_BYTES,
  EXHAUSTED_BYTES,
  LOW_SPACE_BYTES,
  MAX_WORKING_BYTES,
  MIN_FREE_BYTES,
  RESERVE_BYTES,
  SNAPSHOT_OVERHEAD_BYTES,
} from '../../base/lib/disk-limits.ts';
import type { Log } from '../log/index.ts';
import { PAGE_SIZE, PAGES_PER_TABLE } from '../pages/index.ts';
import type { LogIndex, PeerProgress, RaftEntry } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { SnapshotManager, SnapshotSpace } from './snapshots.ts';

/** Neither a snapshot nor moving pages is worth it for less space than this. */
const MIN_COMPACTION_BYTES = MIB / 2;
/** Between ticks, the space is measured again after this much was written. */
export const MEASURE_INTERVAL_BYTES: number = MIB / 2;
/** A changed page is written to the log, and later to a snapshot. */
const COPIES = 2;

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
  /** The free space, including the reserve. Infinity if the file system does not report it. */
  #availableBytes = Infinity;
  /** What remains of `#availableBytes` after the next snapshot. */
  #afterSnapshotBytes = Infinity;
  /** Whether a snapshot has fit since the log was replayed. If not, rejecting writes would not make room for one. */
  #hasSnapshotFit = false;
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

  /** The space that new entries and their pages can use, including the reserve. */
  get spareBytes(): number {
    if (this.#isCompactionDue) return this.#afterSnapshotBytes;
    if (!this.#hasSnapshotFit) return this.#availableBytes;
    // If no delete could ever leave room for a snapshot, there is none to protect.
    const isRoomLost = this.#recoverableBytes < DELETE_FLOOR_BYTES + COPIES * MIN_COMPACTION_BYTES;
    return isRoomLost ? Math.min(this.#availableBytes, RESERVE_BYTES) : Math.max(0, this.#afterSnapshotBytes);
  }

  /** Whether this member will stay short of space, however long writes pause. */
  get isExhausted(): boolean {
    return this.spareBytes < EXHAUSTED_BYTES && this.#recoverableBytes < EXHAUSTED_BYTES;
  }

  /** The free slots of the page file that the next snapshot does not need. */
  get spareSlotBytes(): number {
    return this.#loop.log.isSpaceLow ? Math.max(0, -this.#unflushedBalance) : 0;
  }

  /** How much space the operator must free before the databases can grow; 0 if they can, or a compaction may be enough. */
  get missingBytes(): number {
    if (this.#isCompactionDue || this.#snapshots.pendingWrite !== undefined) return 0;
    const spareBytes = this.#hasSnapshotFit ? this.#afterSnapshotBytes : this.#availableBytes;
    return Math.max(0, RESERVE_BYTES + this.workingBytes - spareBytes);
  }

  /** The space that growth leaves for the log and the pages of other writes. */
  get workingBytes(): number {
    return Math.min(MAX_WORKING_BYTES, this.#loop.engine.databaseBytes / 2);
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
    const estimatedBytes = this.#availableBytes - log.reserve.bytes - COPIES * this.#unmeasuredBytes;
    const isPlenty = estimatedBytes - COPIES * wantedBytes > AMPLE_FREE_BYTES;
    this.#record(isPlenty ? estimatedBytes : engine.pool.freeDiskBytes());
  }

  #record(freeBytes: number): void {
    const { log, raft } = this.#loop;
    const availableBytes = (this.#availableBytes = Math.max(0, freeBytes) + log.reserve.bytes);
    const neededBytes = Math.max(0, this.#unflushedBalance);
    // A running snapshot has already taken an unknown part of what it needs, so continue from the previous result.
    const isWriting = this.#snapshots.pendingWrite !== undefined;
    const projectedBytes = isWriting ? this.#afterSnapshotBytes - COPIES * this.#unmeasuredBytes : -Infinity;
    this.#afterSnapshotBytes = Math.max(availableBytes - neededBytes, Math.min(availableBytes, projectedBytes));
    this.#unmeasuredBytes = 0;
    const isReplayed = this.#loop.appliedIndex >= Math.min(this.#lastIndexAtStart, raft.log.lastIndex);
    this.#hasSnapshotFit ||= isReplayed && this.#doesSnapshotFit;
    log.isSpaceLow = this.#afterSnapshotBytes < LOW_SPACE_BYTES;
    this.#steerPageFile(isWriting);
  }

  /** Another flush beside a snapshot would write the same pages a second time, which the budget does not cover. */
  #steerPageFile(isWriting: boolean): void {
    const { engine, log } = this.#loop;
    const { pages, isSpaceLow } = log;
    if (pages === undefined) return;
    pages.savesSpace = isSpaceLow && this.#doesSnapshotFit;
    pages.excessSlots = pages.savesSpace ? this.#excessSlots : 0;
    engine.flusher.waitsForSnapshot = isSpaceLow && isWriting;
    if (isSpaceLow) pages.movableSlots = isWriting ? 0 : Math.floor(this.spareSlotBytes / PAGE_SIZE / 2);
    else pages.movableSlots = Infinity;
  }

  /** How much the page file would grow in a flush. If negative, that much of it would still be free. */
  get #unflushedBalance(): number {
    const { appliedIndex, engine, log } = this.#loop;
    const { pool, databaseBytes, splitTransactions } = engine;
    const imageBytes = Math.min(
      pool.slabs.usedImages * PAGE_SIZE,
      splitTransactions.size > 0 ? Infinity : databaseBytes,
    );
    // A follower has not applied its newest entries yet.
    const residentBytes = imageBytes + (engine.isLeading ? 0 : log.bytesAfter(appliedIndex));
    // Memory also holds old versions and open transactions. The log is a tighter bound, except after a full snapshot or a fork.
    const hasFullSnapshot = log.snapshot !== undefined && log.storedDatabases === undefined;
    const isAllLogged = !hasFullSnapshot && !this.#snapshots.hasNewIncompatibleEntry;
    const pageBytes = Math.min(residentBytes, isAllLogged ? log.bytesAfter(log.snapshot?.index ?? 0) : Infinity);
    return pageBytes + Math.min(pageBytes, this.#tableBytes) - (pool.file?.slots.freeCount ?? 0) * PAGE_SIZE;
  }

  get #tableBytes(): number {
    const { catalog, databaseBytes } = this.#loop.engine;
    return databaseBytes / PAGES_PER_TABLE + catalog.count * PAGE_SIZE;
  }

  // --- Making room ----------------------------------------------------------------------------------------------

  get #doesSnapshotFit(): boolean {
    return this.#afterSnapshotBytes >= SNAPSHOT_OVERHEAD_BYTES;
  }

  async prepareSnapshot(isRetry: boolean): Promise<void> {
    const { reserve } = this.#loop.log;
    this.measureNow();
    this.#steerPageFile(true);
    const spareBytes = this.#afterSnapshotBytes;
    const isTight = isRetry || spareBytes < reserve.bytes + SNAPSHOT_OVERHEAD_BYTES;
    // Entries that arrive meanwhile take some of the freed space, so keep at most the part for elections.
    const keptBytes = spareBytes >= DELETE_FLOOR_BYTES ? ELECTION_BYTES : 0;
    if (isTight && spareBytes > 0) await reserve.release(reserve.bytes - keptBytes);
  }

  /** The less space remains, the earlier a snapshot starts, so that it ends before writes are rejected. */
  get #isCompactionDue(): boolean {
    if (!this.#loop.log.isSpaceLow || !this.#doesSnapshotFit) return false;
    const usableBytes = this.#afterSnapshotBytes - RESERVE_BYTES - this.workingBytes;
    return this.#compactableBytes >= Math.max(MIN_COMPACTION_BYTES, usableBytes / 2);
  }

  /** The log that a snapshot would free. That includes the whole oldest segment if the last snapshot ended inside it. */
  get #compactableBytes(): number {
    const { appliedIndex, log } = this.#loop;
    const index = log.snapshot?.index ?? 0;
    const oldestEnd = log.firstIndex <= index ? log.segmentEndOf(log.firstIndex) : 0;
    if (index < oldestEnd && oldestEnd <= appliedIndex) return log.bytesAfter(0);
    // `logBytes` omits the entries that were stored, but not applied, when the last snapshot began.
    return Math.max(this.#snapshots.logBytes, log.bytesAfter(index) - log.bytesAfter(appliedIndex));
  }

  /** The log that the last snapshot covers, but that is kept for a member or for the archive. */
  get #retainedBytes(): number {
    const { log } = this.#loop;
    return log.bytesAfter(0) - log.bytesAfter(log.snapshot?.index ?? 0);
  }

  /** The spare space after compacting the log and shrinking the page file, neither of which works unless a snapshot fits. */
  get #recoverableBytes(): number {
    const { engine, log } = this.#loop;
    if (!log.isSpaceLow) return this.#afterSnapshotBytes;
    const willSnapshotFit = this.#afterSnapshotBytes + this.#retainedBytes >= SNAPSHOT_OVERHEAD_BYTES;
    if (!willSnapshotFit && this.#snapshots.pendingWrite === undefined) return 0;
    const flushedFileBytes =
      (engine.pool.file?.slots.count ?? 0) * PAGE_SIZE + this.#availableBytes - this.#afterSnapshotBytes;
    const unusedBytes = flushedFileBytes - engine.databaseBytes - this.#tableBytes;
    // Forks share slots, so only the free ones are certain.
    return this.#afterSnapshotBytes + log.bytesAfter(0) + Math.max(unusedBytes, this.spareSlotBytes);
  }

  /** The free slots to return to the file system. A write needs as much space in the log, which cannot use them. */
  get #excessSlots(): number {
    const logSpaceBytes = this.#afterSnapshotBytes + this.#loop.log.bytesAfter(0) - RESERVE_BYTES;
    const excessBytes = (this.spareSlotBytes - Math.max(0, logSpaceBytes)) / 2;
    const isDue = logSpaceBytes < this.workingBytes && excessBytes >= MIN_COMPACTION_BYTES / 2;
    return isDue ? Math.floor(excessBytes / PAGE_SIZE) : 0;
  }

  /** The log for a member that is silent or full may take only space that writes do not need. */
  keepsLogFor(member: PeerProgress): boolean {
    const { clock, log } = this.#loop;
    if (this.#afterSnapshotBytes >= Math.min(MIN_FREE_BYTES, RESERVE_BYTES + this.#retainedBytes)) return true;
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
    if (log.isSpaceLow && this.#snapshots.pendingWrite !== undefined) return;
    const unusedBytes = this.#doesSnapshotFit ? this.#afterSnapshotBytes : this.#availableBytes;
    await log.reserve.grow(unusedBytes - log.reserve.bytes - ELECTION_BYTES);
  }

  #compact(): void {
    if (!this.#loop.log.isSpaceLow || this.#loop.isStopped) return;
    this.#loop.pollArchive(this.#loop.log.snapshot?.index ?? 0);
    this.#snapshots.dropRetainedFiles();
    // A segment with unapplied entries outlives the snapshot, which would then use up the reserve and free nothing.
    if (this.#afterSnapshotBytes < RESERVE_BYTES && this.#loop.appliedIndex < this.#loop.raft.log.lastIndex) return;
    if (this.#isCompactionDue && this.#snapshots.pendingWrite === undefined) this.#snapshots.takeAnother();
  }
}
