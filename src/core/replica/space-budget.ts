/**
 * Keeps the log writable while the disk fills up (design rules, "Full disks"). Every member measures its spare space, and compacts
 * its log early when that is low. The leader rejects the transactions that the voters have no space for.
 */

import { FileError } from '../../base/host/index.ts';
import { MIB } from '../../base/lib/bytes.ts';
import type { Finding } from '../../base/lib/finding.ts';
import { RESERVE_BYTES } from '../log/index.ts';
import { PAGE_SIZE, PAGES_PER_TABLE, type SpaceDemand } from '../pages/index.ts';
import {
  majorityOf,
  MAX_REPORTED_SPARE_BYTES,
  voters,
  type DiskReport,
  type LogIndex,
  type RaftEntry,
} from '../raft/index.ts';
import { responsiveVoters } from './followers.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { SnapshotManager } from './snapshots.ts';

/** A healthy node has space for its current log segment and the next one. */
export const MIN_FREE_BYTES: number = 16 * MIB;
/** The part of the reserve that even deletes leave, for barriers, configurations and new segments. */
const ELECTION_BYTES = MIB;
/** What a snapshot needs besides its pages: a new segment, a root file and a `.meta` file. */
const SNAPSHOT_OVERHEAD_BYTES = 0.75 * MIB;
/** Growth leaves half the size of the databases for the log of other writes, but at most this. */
const MAX_WORKING_BYTES = 8 * MIB;
/** With less spare space, a member gives up the files that it can do without. */
const LOW_SPARE_BYTES = 64 * MIB;
/** A snapshot is not worth taking for less log than this. */
const MIN_COMPACTION_BYTES = MIB / 2;
/** Between ticks, the space is measured again after this much was written. */
const MEASURE_INTERVAL_BYTES = MIB / 2;
/** A changed page is written to the log, and later to a snapshot. */
const COPIES = 2;
/** How long `status` reports a rejected write. */
const REJECTION_REPORT_MS = 30_000;

interface BudgetedNode extends RaftLoop {
  readonly appliedIndex: LogIndex;
  readonly disk: { report(): void };
}

interface VoterSpace {
  readonly address: string;
  /** The spare space that the voter would have beyond what it must keep. Negative if the transaction does not fit. */
  readonly surplusBytes: number;
  readonly isHealthy: boolean;
}

function voterSpace(address: string, { state, spareBytes = Infinity }: DiskReport, neededBytes: number): VoterSpace {
  const isHealthy = state !== 'unwritable' && spareBytes >= MIN_FREE_BYTES;
  return { address, surplusBytes: spareBytes - neededBytes, isHealthy };
}

export class SpaceBudget {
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
  /** How much the leader may admit before it checks again. */
  #creditBytes = 0;
  #lastRejection: { readonly addresses: string; readonly atMs: number } | undefined = undefined;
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
    // Waiting would free nothing, so deletes get the reserve even at the expense of the next snapshot.
    return Math.max(this.#afterSnapshotBytes, Math.min(this.#availableBytes, RESERVE_BYTES));
  }

  /** How much space the operator must free before the databases can grow; 0 if they can, or a compaction may be enough. */
  get missingBytes(): number {
    if (this.#isCompactionDue || this.#snapshots.pendingWrite !== undefined) return 0;
    const spareBytes = this.#hasSnapshotFit ? this.#afterSnapshotBytes : this.#availableBytes;
    return Math.max(0, RESERVE_BYTES + this.#workingBytes - spareBytes);
  }

  /** A large write can be rejected while every member still has enough space to count as healthy. */
  get findings(): Finding[] {
    const { addresses, atMs = -Infinity } = this.#lastRejection ?? {};
    if (this.#loop.clock.monotonicMs() - atMs > REJECTION_REPORT_MS) return [];
    const message = `a write was rejected for lack of disk space on ${addresses}: free some space, or delete data`;
    return [{ kind: 'disk-full', severity: 'warning', message }];
  }

  get #workingBytes(): number {
    return Math.min(MAX_WORKING_BYTES, this.#loop.engine.databaseBytes / 2);
  }

  // --- Measuring ------------------------------------------------------------------------------------------------

  tick(): void {
    this.#creditBytes = 0;
    this.#maintaining ??= this.#maintain()
      // The disk monitor reports a disk that keeps failing.
      .catch((error: unknown) => (error instanceof FileError ? undefined : this.#loop.fail(error)))
      .finally(() => (this.#maintaining = undefined));
  }

  entriesStored(entries: readonly RaftEntry[]): void {
    for (const { data } of entries) this.#unmeasuredBytes += data.length;
    if (this.#unmeasuredBytes < MEASURE_INTERVAL_BYTES && !this.#loop.log.isSpaceLow) return;
    this.#measureNow();
    this.#loop.disk.report();
    if (this.#snapshotShortfall <= 0) this.#compact();
  }

  async stop(): Promise<void> {
    await this.#maintaining;
  }

  /**
   * The file system call blocks this thread, indefinitely if a network disk hangs. So while much more than `wantedBytes` is
   * free, or the file system does not report its space, this only estimates until the next tick.
   */
  #measureNow(wantedBytes = 0): void {
    const { engine, log } = this.#loop;
    const estimatedBytes = this.#availableBytes - log.reserve.bytes - COPIES * this.#unmeasuredBytes;
    const isPlenty = estimatedBytes - COPIES * wantedBytes > MAX_REPORTED_SPARE_BYTES;
    this.#record(isPlenty ? estimatedBytes : engine.pool.freeDiskBytes());
  }

  #record(freeBytes: number): void {
    const { log, raft } = this.#loop;
    const availableBytes = (this.#availableBytes = Math.max(0, freeBytes) + log.reserve.bytes);
    const neededBytes = availableBytes > 2 * MAX_REPORTED_SPARE_BYTES ? 0 : Math.max(0, this.#unflushedBalance);
    // A running snapshot has already taken an unknown part of what it needs, so continue from the previous result.
    const isWriting = this.#snapshots.pendingWrite !== undefined;
    const projectedBytes = isWriting ? this.#afterSnapshotBytes - COPIES * this.#unmeasuredBytes : -Infinity;
    this.#afterSnapshotBytes = Math.max(availableBytes - neededBytes, Math.min(availableBytes, projectedBytes));
    this.#unmeasuredBytes = 0;
    const isReplayed = this.#loop.appliedIndex >= Math.min(this.#lastIndexAtStart, raft.log.lastIndex);
    this.#hasSnapshotFit ||= isReplayed && this.#doesSnapshotFit;
    log.isSpaceLow = this.#afterSnapshotBytes < LOW_SPARE_BYTES;
    if (log.pages !== undefined) log.pages.savesSpace = log.isSpaceLow && this.#doesSnapshotFit;
  }

  /** How much the page file would grow in a flush. If negative, that much of it would still be free. */
  get #unflushedBalance(): number {
    const { engine, log } = this.#loop;
    const { pool, catalog, databaseBytes } = engine;
    // A follower has not applied its newest entries yet.
    const residentBytes = Math.min(pool.slabs.usedImages * PAGE_SIZE, databaseBytes) + this.#unmeasuredBytes;
    // Memory also holds old versions and open transactions. The log is a tighter bound, except after a full snapshot or a fork.
    const hasFullSnapshot = log.snapshot !== undefined && log.storedDatabases === undefined;
    const isAllLogged = !hasFullSnapshot && !this.#snapshots.hasIncompatibleEntry;
    const pageBytes = Math.min(residentBytes, isAllLogged ? log.bytesAfter(log.snapshot?.index ?? 0) : Infinity);
    const tableBytes = Math.min(pageBytes, databaseBytes / PAGES_PER_TABLE + catalog.count * PAGE_SIZE);
    return pageBytes + tableBytes - (pool.file?.slots.freeCount ?? 0) * PAGE_SIZE;
  }

  // --- Making room ----------------------------------------------------------------------------------------------

  get #doesSnapshotFit(): boolean {
    return this.#afterSnapshotBytes >= SNAPSHOT_OVERHEAD_BYTES;
  }

  /** How much of the reserve the next snapshot would need. */
  get #snapshotShortfall(): number {
    return this.#loop.log.reserve.bytes + SNAPSHOT_OVERHEAD_BYTES - this.#afterSnapshotBytes;
  }

  /** The less space remains, the earlier a snapshot starts, so that it ends before writes are rejected. */
  get #isCompactionDue(): boolean {
    if (!this.#loop.log.isSpaceLow || !this.#doesSnapshotFit) return false;
    const usableBytes = this.#afterSnapshotBytes - RESERVE_BYTES - this.#workingBytes;
    return this.#compactableBytes >= Math.max(MIN_COMPACTION_BYTES, usableBytes / 2);
  }

  /** The log that a snapshot would free. That includes the whole oldest segment if the last snapshot ended inside it. */
  get #compactableBytes(): number {
    const { appliedIndex, log } = this.#loop;
    const index = log.snapshot?.index ?? 0;
    const oldestEnd = log.firstIndex <= index ? log.segmentEndOf(log.firstIndex) : 0;
    const { logBytes } = this.#snapshots;
    return logBytes > 0 && index < oldestEnd && oldestEnd <= appliedIndex ? log.bytesAfter(0) : logBytes;
  }

  async #maintain(): Promise<void> {
    const { log } = this.#loop;
    const freeBytes = await log.freeBytes();
    if (this.#loop.isStopped) return;
    this.#record(freeBytes);
    this.#loop.disk.report();
    if (freeBytes === Infinity) return;
    const isSnapshotDue = this.#isCompactionDue || (this.#doesSnapshotFit && this.#snapshots.hasPendingWork);
    if (isSnapshotDue) await log.reserve.release(this.#snapshotShortfall);
    this.#compact();
    const unusedBytes = this.#doesSnapshotFit ? this.#afterSnapshotBytes : this.#availableBytes;
    await log.reserve.grow(unusedBytes - log.reserve.bytes - ELECTION_BYTES);
  }

  #compact(): void {
    if (!this.#loop.log.isSpaceLow || this.#loop.isStopped) return;
    this.#snapshots.dropRetainedFiles();
    // A segment with unapplied entries outlives the snapshot, which would then use up the reserve and free nothing.
    if (this.#afterSnapshotBytes < RESERVE_BYTES && this.#loop.appliedIndex < this.#loop.raft.log.lastIndex) return;
    if (this.#isCompactionDue && this.#snapshots.pendingWrite === undefined) this.#snapshots.takeAnother();
  }

  // --- On the leader --------------------------------------------------------------------------------------------

  /** Returns the error message if a transaction does not fit. It runs inside SQLite's commit, so it starts no other work. */
  rejection(demand: SpaceDemand): string | undefined {
    const wantedBytes = Math.max(demand.pages, demand.unspilledPages) * PAGE_SIZE;
    this.#creditBytes -= wantedBytes;
    if (this.#creditBytes >= 0) return undefined;
    this.#measureNow(wantedBytes);
    const spaces = this.#voterSpaces(demand);
    const hasPlenty = this.#canCommit(spaces, LOW_SPARE_BYTES, false);
    this.#creditBytes = hasPlenty ? MEASURE_INTERVAL_BYTES : 0;
    if (hasPlenty || this.#canCommit(spaces, 0, demand.mayUseReserve)) return undefined;
    const addresses = spaces
      .filter(({ surplusBytes }) => surplusBytes < 0)
      .map(({ address }) => address)
      .join(', ');
    this.#lastRejection = { addresses, atMs: this.#loop.clock.monotonicMs() };
    const remedy = demand.mayUseReserve ? 'delete less at once' : 'delete data';
    return `database or disk is full: no space for this write on ${addresses}. Free some space, or ${remedy}`;
  }

  /** Returns this node, and then the other voters that respond. */
  #voterSpaces({ pages, unspilledPages, grows, mayUseReserve }: SpaceDemand): VoterSpace[] {
    const { clock, engine, log, raft } = this.#loop;
    const keptBytes = mayUseReserve ? ELECTION_BYTES : RESERVE_BYTES;
    const workingBytes = grows && !mayUseReserve ? this.#workingBytes : 0;
    const { uncommittedBytes } = engine.proposer;
    // Followers do not report their free slots. They store the same data, so assume that they have as many.
    const slotBytes = log.isSpaceLow ? Math.max(0, -this.#unflushedBalance) : 0;
    const neededBytes = (flushedPages: number): number => {
      const fileBytes = Math.max(0, uncommittedBytes + flushedPages * PAGE_SIZE + workingBytes - slotBytes);
      return keptBytes + uncommittedBytes + pages * PAGE_SIZE + fileBytes;
    };
    const followers = responsiveVoters(raft, clock.monotonicMs() - this.#electionTimeoutMs).map(({ peer, disk }) =>
      voterSpace(peer.address, disk, neededBytes(Math.max(pages, unspilledPages))),
    );
    const localDisk = { ...raft.disk, spareBytes: this.spareBytes };
    return [voterSpace(raft.address, localDisk, neededBytes(unspilledPages)), ...followers];
  }

  /** Returns whether all voters have a surplus of `minBytes`, or the cluster can continue without those that do not. */
  #canCommit(spaces: readonly VoterSpace[], minBytes: number, mayUseReserve: boolean): boolean {
    const { address, configuration, witness } = this.#loop.raft;
    const count = voters(configuration).length;
    const majority = majorityOf(count);
    const fitting = spaces.filter(({ surplusBytes }) => surplusBytes >= minBytes);
    if (fitting.length === spaces.length || (mayUseReserve && fitting.length >= majority)) return true;
    // Voters that are about to fill up too do not justify using up another voter's reserve.
    const healthy = fitting.filter(({ isHealthy }) => isHealthy);
    if (healthy.length >= (witness.isBound && witness.isArmed ? 1 : majority)) return true;
    // Healthy followers may reach the silent voters. Only a commit that stalls makes this node give way to them.
    const healthyFollowers = healthy.filter(voter => voter.address !== address).length;
    return healthyFollowers > 0 && healthyFollowers + count - spaces.length >= majority;
  }
}
