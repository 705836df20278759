/**
 * Computes how much space a member can spare, and how it makes room (design rules, "Full disks").
 *
 * These functions are pure: `space-budget.ts` collects the facts, keeps the measurement, and acts on the results.
 */

import { MIB } from '../../base/lib/bytes.ts';
import {
  DELETE_FLOOR_BYTES,
  ELECTION_BYTES,
  EXHAUSTED_BYTES,
  LOW_SPACE_BYTES,
  MAX_WORKING_BYTES,
  MIN_FREE_BYTES,
  RESERVE_BYTES,
  SNAPSHOT_OVERHEAD_BYTES,
} from '../../base/lib/disk-limits.ts';
import { PAGE_SIZE, PAGES_PER_TABLE } from '../pages/index.ts';

/** A changed page is written to the log, and later to a snapshot. */
export const COPIES = 2;
/** Neither a snapshot nor moving pages is worth it for less space than this. */
const MIN_COMPACTION_BYTES = MIB / 2;

export interface SpaceFacts {
  readonly databaseBytes: number;
  readonly databaseCount: number;
  /** The pages in memory, including old versions and open transactions. */
  readonly imageBytes: number;
  readonly hasSplitTransaction: boolean;
  /** The size of the page file, and its free part. */
  readonly fileBytes: number;
  readonly freeSlotBytes: number;
  readonly reserveBytes: number;
  /** The whole log, its part after the last snapshot, and its part that is not applied yet. */
  readonly logBytes: number;
  readonly newLogBytes: number;
  readonly unappliedBytes: number;
  /** The entries that were stored since the last snapshot began. */
  readonly recentlyStoredBytes: number;
  /** Whether the last snapshot ended inside the oldest segment, and the next one would cover it. */
  readonly isOldestSegmentSplit: boolean;
  /** Whether `newLogBytes` covers all unflushed pages. It does not after a full snapshot or a fork. */
  readonly areAllPagesLogged: boolean;
  /** Whether the entries that the node found at its start are applied. */
  readonly isReplayed: boolean;
  readonly hasUnappliedEntries: boolean;
  readonly isLeading: boolean;
  readonly hasWitness: boolean;
  /** Whether a snapshot or a removal of entries is running. */
  readonly isWriting: boolean;
  /** Whether a flush is running that started without a snapshot, to free memory. */
  readonly isFlushing: boolean;
}

export interface SpaceMeasurement {
  /** The free space, including the reserve. Infinity if the file system does not report it. */
  readonly availableBytes: number;
  /** What remains of `availableBytes` after the next snapshot. */
  readonly afterSnapshotBytes: number;
  /** Whether a snapshot has fit since the log was replayed. If not, rejecting writes would not make room for one. */
  readonly hasSnapshotFit: boolean;
}

export interface Budget {
  /** The space that new entries and their pages can use, including the reserve. */
  readonly spareBytes: number;
  /** Whether this member will stay short of space, however long writes pause. */
  readonly isExhausted: boolean;
  /** The free slots of the page file that the next snapshot does not need. */
  readonly spareSlotBytes: number;
  /** The space that growth leaves for the log and the pages of other writes. */
  readonly workingBytes: number;
  /** How much space the operator must free before the databases can grow; 0 if they can, or a compaction may be enough. */
  readonly missingBytes: number;
}

export interface PageFileSettings {
  readonly savesSpace: boolean;
  readonly excessSlots: number;
  readonly movableSlots: number;
  readonly waitsForSnapshot: boolean;
}

export const UNMEASURED: SpaceMeasurement = {
  availableBytes: Infinity,
  afterSnapshotBytes: Infinity,
  hasSnapshotFit: false,
};

// --- Measuring --------------------------------------------------------------------------------------------------

/** `storedBytes` is the entry data that was stored since the previous measurement. */
export function measure(
  previous: SpaceMeasurement,
  facts: SpaceFacts,
  { freeBytes, storedBytes }: { readonly freeBytes: number; readonly storedBytes: number },
): SpaceMeasurement {
  const availableBytes = Math.max(0, freeBytes) + facts.reserveBytes;
  let afterSnapshotBytes = availableBytes - Math.max(0, fileGrowthBytes(facts));
  if (facts.isWriting) {
    // A running snapshot has already taken an unknown part of what it needs, so continue from the previous result.
    const projectedBytes = previous.afterSnapshotBytes - COPIES * storedBytes;
    afterSnapshotBytes = Math.max(afterSnapshotBytes, Math.min(availableBytes, projectedBytes));
  }
  const hasSnapshotFit = previous.hasSnapshotFit || (facts.isReplayed && afterSnapshotBytes >= SNAPSHOT_OVERHEAD_BYTES);
  return { availableBytes, afterSnapshotBytes, hasSnapshotFit };
}

export function isSpaceLow({ afterSnapshotBytes }: SpaceMeasurement): boolean {
  return afterSnapshotBytes < LOW_SPACE_BYTES;
}

function doesSnapshotFit({ afterSnapshotBytes }: SpaceMeasurement): boolean {
  return afterSnapshotBytes >= SNAPSHOT_OVERHEAD_BYTES;
}

/** Returns how much the page file would grow in a flush. If negative, that much of it would still be free. */
function fileGrowthBytes(facts: SpaceFacts): number {
  // If a page changes during a flush, that flush writes the old version, and the next snapshot the new one.
  const mayExceedDatabases = facts.hasSplitTransaction || facts.isFlushing;
  const imageBytes = Math.min(facts.imageBytes, mayExceedDatabases ? Infinity : facts.databaseBytes);
  // A follower has not applied its newest entries yet.
  const residentBytes = imageBytes + (facts.isLeading ? 0 : facts.unappliedBytes);
  // Memory also holds old versions and open transactions, so the log can be a tighter bound.
  const pageBytes = Math.min(residentBytes, facts.areAllPagesLogged ? facts.newLogBytes : Infinity);
  return pageBytes + Math.min(pageBytes, pageTableBytes(facts)) - facts.freeSlotBytes;
}

function pageTableBytes({ databaseBytes, databaseCount }: SpaceFacts): number {
  return databaseBytes / PAGES_PER_TABLE + databaseCount * PAGE_SIZE;
}

/** Returns the size of the log that the last snapshot covers, but that is kept for a member or for the archive. */
function retainedBytes({ logBytes, newLogBytes }: SpaceFacts): number {
  return logBytes - newLogBytes;
}

// --- The budget -------------------------------------------------------------------------------------------------

export function budgetOf(space: SpaceMeasurement, facts: SpaceFacts): Budget {
  const spareBytes = spareBytesOf(space, facts);
  const workingBytes = workingBytesOf(facts);
  const isMakingRoom = isCompactionDue(space, facts) || facts.isWriting;
  const lastingBytes = space.hasSnapshotFit ? space.afterSnapshotBytes : space.availableBytes;
  return {
    spareBytes,
    isExhausted: spareBytes < EXHAUSTED_BYTES && recoverableBytes(space, facts) < EXHAUSTED_BYTES,
    spareSlotBytes: spareSlotBytesOf(space, facts),
    workingBytes,
    missingBytes: isMakingRoom ? 0 : Math.max(0, RESERVE_BYTES + workingBytes - lastingBytes),
  };
}

function spareBytesOf(space: SpaceMeasurement, facts: SpaceFacts): number {
  if (isCompactionDue(space, facts)) return space.afterSnapshotBytes;
  if (!space.hasSnapshotFit) return space.availableBytes;
  // If no delete could ever leave room for a snapshot, there is none to protect.
  const isRoomLost = recoverableBytes(space, facts) < DELETE_FLOOR_BYTES + COPIES * MIN_COMPACTION_BYTES;
  return isRoomLost ? Math.min(space.availableBytes, RESERVE_BYTES) : Math.max(0, space.afterSnapshotBytes);
}

function spareSlotBytesOf(space: SpaceMeasurement, facts: SpaceFacts): number {
  return isSpaceLow(space) ? Math.max(0, -fileGrowthBytes(facts)) : 0;
}

function workingBytesOf({ databaseBytes }: SpaceFacts): number {
  return Math.min(MAX_WORKING_BYTES, databaseBytes / 2);
}

/** Returns the spare space after compacting the log and shrinking the page file. Neither works unless a snapshot fits. */
function recoverableBytes(space: SpaceMeasurement, facts: SpaceFacts): number {
  const { availableBytes, afterSnapshotBytes } = space;
  if (!isSpaceLow(space)) return afterSnapshotBytes;
  const willSnapshotFit = afterSnapshotBytes + retainedBytes(facts) >= SNAPSHOT_OVERHEAD_BYTES;
  if (!willSnapshotFit && !facts.isWriting) return 0;
  const flushedFileBytes = facts.fileBytes + availableBytes - afterSnapshotBytes;
  const unusedBytes = flushedFileBytes - facts.databaseBytes - pageTableBytes(facts);
  // Forks share slots, so only the free ones are certain.
  return afterSnapshotBytes + facts.logBytes + Math.max(unusedBytes, spareSlotBytesOf(space, facts));
}

// --- Making room ------------------------------------------------------------------------------------------------

/**
 * Returns the free space that a write must leave on a voter of a pair, if it must leave `keptBytes` in other clusters. A voter
 * needs `MIN_FREE_BYTES` to claim the witness, so deletes stop there. Other writes stop earlier by the usual margin, so that
 * deletes still succeed if the peer's disk stays full.
 */
export function pairFloorBytes(keptBytes: number): number {
  return MIN_FREE_BYTES + Math.max(0, keptBytes - DELETE_FLOOR_BYTES);
}

/** Returns the spare space at which writes stop. Beside a full peer, a pair's floor is higher, so it aims for that if it can. */
function writeFloorBytes(space: SpaceMeasurement, facts: SpaceFacts): number {
  const pairBytes = pairFloorBytes(RESERVE_BYTES);
  return facts.hasWitness && recoverableBytes(space, facts) > pairBytes ? pairBytes : RESERVE_BYTES;
}

/** The less space remains, the earlier a snapshot starts, so that it ends before writes are rejected. */
function isCompactionDue(space: SpaceMeasurement, facts: SpaceFacts): boolean {
  if (!isSpaceLow(space) || !doesSnapshotFit(space)) return false;
  const usableBytes = space.afterSnapshotBytes - writeFloorBytes(space, facts) - workingBytesOf(facts);
  return compactableBytes(facts) >= Math.max(MIN_COMPACTION_BYTES, usableBytes / 2);
}

/** Returns the size of the log that a snapshot would free. */
function compactableBytes(facts: SpaceFacts): number {
  if (facts.isOldestSegmentSplit) return facts.logBytes;
  // `recentlyStoredBytes` omits the entries that were stored, but not applied, when the last snapshot began.
  return Math.max(facts.recentlyStoredBytes, facts.newLogBytes - facts.unappliedBytes);
}

export function shouldStartSnapshot(space: SpaceMeasurement, facts: SpaceFacts): boolean {
  // A snapshot of a partly replayed log frees no segment, and can take the room of the one that would.
  if (!facts.isReplayed) return false;
  // A segment with unapplied entries outlives the snapshot, which would then use up the reserve and free nothing.
  if (space.afterSnapshotBytes < RESERVE_BYTES && facts.hasUnappliedEntries) return false;
  return isCompactionDue(space, facts) && !facts.isWriting;
}

/** Whether a snapshot or flush that leaves `remainingBytes` fits only if the reserve is released. */
function needsReserve(remainingBytes: number, reserveBytes: number): boolean {
  return remainingBytes < reserveBytes + SNAPSHOT_OVERHEAD_BYTES;
}

/** Returns how much of the reserve to release before a snapshot. */
export function reserveForSnapshot(space: SpaceMeasurement, reserveBytes: number, isRetry: boolean): number {
  const { afterSnapshotBytes } = space;
  const isTight = isRetry || needsReserve(afterSnapshotBytes, reserveBytes);
  if (!isTight || afterSnapshotBytes <= 0) return 0;
  // Entries that arrive meanwhile take some of the freed space, so keep at most the part for elections.
  return Math.max(0, reserveBytes - (afterSnapshotBytes >= DELETE_FLOOR_BYTES ? ELECTION_BYTES : 0));
}

/** Returns how much the reserve may grow. */
export function reserveGrowth(space: SpaceMeasurement, { isWriting, reserveBytes }: SpaceFacts): number {
  if (isSpaceLow(space) && isWriting) return 0;
  const unusedBytes = doesSnapshotFit(space) ? space.afterSnapshotBytes : space.availableBytes;
  return Math.max(0, unusedBytes - reserveBytes - ELECTION_BYTES);
}

/** Returns whether writes can do without the space of the log that is kept for silent or full members. */
export function canSpareRetainedLog(space: SpaceMeasurement, facts: SpaceFacts): boolean {
  return space.afterSnapshotBytes >= Math.min(MIN_FREE_BYTES, RESERVE_BYTES + retainedBytes(facts));
}

export function pageFileSettings(space: SpaceMeasurement, facts: SpaceFacts): PageFileSettings {
  if (!isSpaceLow(space)) return { savesSpace: false, excessSlots: 0, movableSlots: Infinity, waitsForSnapshot: false };
  const savesSpace = doesSnapshotFit(space);
  return {
    savesSpace,
    excessSlots: savesSpace ? excessSlots(space, facts) : 0,
    // Another flush beside a snapshot would write the same pages a second time, which the budget does not cover.
    movableSlots: facts.isWriting ? 0 : Math.floor(spareSlotBytesOf(space, facts) / PAGE_SIZE / 2),
    waitsForSnapshot: facts.isWriting || (savesSpace && doesFlushNeedReserve(space, facts)),
  };
}

/** Only a snapshot releases the reserve. Another flush would fail, and occupy the snapshot's room until the next sweep. */
function doesFlushNeedReserve({ afterSnapshotBytes }: SpaceMeasurement, facts: SpaceFacts): boolean {
  // A flush writes only applied pages, so a follower's backlog does not count.
  const afterFlushBytes = afterSnapshotBytes + (facts.isLeading ? 0 : facts.unappliedBytes);
  return needsReserve(afterFlushBytes, facts.reserveBytes);
}

/** Returns the free slots to give back to the file system. A write needs as much space in the log, which cannot use them. */
function excessSlots(space: SpaceMeasurement, facts: SpaceFacts): number {
  const logSpaceBytes = space.afterSnapshotBytes + facts.logBytes - writeFloorBytes(space, facts);
  const excessBytes = (spareSlotBytesOf(space, facts) - Math.max(0, logSpaceBytes)) / 2;
  const isDue = logSpaceBytes < workingBytesOf(facts) && excessBytes >= MIN_COMPACTION_BYTES / 2;
  return isDue ? Math.floor(excessBytes / PAGE_SIZE) : 0;
}
