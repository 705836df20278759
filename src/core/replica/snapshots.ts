/** Takes snapshots of this node's databases, and replaces the databases by a received snapshot. */

import { sleep } from '../../base/host/index.ts';
import { assert } from '../../base/lib/assert.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { findLastIncompatibleEntry, KEPT_SNAPSHOTS, type ReceivedSnapshot, type LogRetention } from '../log/index.ts';
import type { RaftEntry, LogIndex, PeerProgress } from '../raft/index.ts';
import type { Applier } from './applier.ts';
import { FAILURE_PAUSE_MS, pauseEndMs } from './pacing.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { LogWriter } from './log-writer.ts';
import { SnapshotTurns } from './snapshot-turns.ts';

/** A snapshot is due when the log since the last one has this many bytes (design rules, "Snapshots"). */
const SNAPSHOT_LOG_BYTES = 64 * 1024 * 1024;
/** A member skips its turn if it has less new log than this. */
const MIN_TURN_BYTES = SNAPSHOT_LOG_BYTES / 8;
/**
 * How much of the log that a snapshot covers is retained, as a multiple of `SNAPSHOT_LOG_BYTES`. That usually reaches back
 * to the previous snapshot. For a lagging member, up to the same multiple of the databases' size is retained.
 */
const RETAINED_LOG_RATIO = 1.25;
/** A node with a page file takes a snapshot when it stops, if its next start would otherwise replay this much log. */
const SNAPSHOT_ON_STOP_BYTES = 4 * 1024 * 1024;
/** Without new entries, the delay after a failed snapshot grows, because each attempt may briefly fill the disk. */
const IDLE_RETRY_BACKOFF = { firstMs: FAILURE_PAUSE_MS, maxMs: 60_000 };

/** The minimum interval between removals of entries that were retained only for the archive. */
const ARCHIVED_REMOVAL_PAUSE_MS = 1000;

/** How long a stopping node waits for the remaining parts of a large transaction. */
const PARTS_TIMEOUT_MS = 2000;
const PARTS_POLL_MS = 10;
const UNARCHIVED_WARNING =
  'the log keeps entries for the archive that other dqlite versions may be unable to apply: before using the ' +
  'directory with another version, start and stop the node once more while the archive works';
const UNFINISHED_WARNING =
  'the node is stopping in the middle of a large transaction: start and stop it once more before using the ' +
  'directory with another dqlite version';

const CONVERTED_MESSAGE =
  'the databases are now in the page file: run "dqlite-node convert" before using this directory with C dqlite';

export interface SnapshotOptions {
  /** Take a snapshot after this many entries. With 0, only the size of the log matters. */
  readonly snapshotThreshold: number;
  /** The number of entries to keep on disk although a snapshot covers them. */
  readonly snapshotTrailing: number;
}

/** What a nearly full disk decides (design rules, "Full disks"). */
export interface SnapshotSpace {
  /** Returns whether the disk can spare the entries that a member is missing. */
  keepsLogFor(member: PeerProgress): boolean;
  /** Frees the part of the reserve that a snapshot needs. */
  prepareSnapshot(isRetry: boolean): Promise<void>;
}

export class SnapshotManager {
  readonly #loop: RaftLoop;
  readonly #applier: Applier;
  readonly #writer: LogWriter;
  readonly #options: SnapshotOptions;
  /** The index of the latest snapshot, and the index of the snapshot that this process started from. */
  #lastSnapshotIndex: LogIndex;
  readonly #startIndex: LogIndex;
  /** The index that a requested snapshot must cover (see `requestSnapshot`). */
  #requestedIndex: LogIndex = 0;
  #logBytesSinceSnapshot: number;
  readonly #turns = new SnapshotTurns(SNAPSHOT_LOG_BYTES);
  #hasTurn = false;
  /**
   * The index of the last applied incompatible entry. Some dqlite versions cannot apply it, and so must not find it in the
   * log (design rules, "Shrinking databases" and "Large transactions").
   */
  #incompatibleEntryIndex: LogIndex = 0;
  /** The earliest time at which an incompatible entry may trigger another snapshot. */
  #cleanupPausedUntilMs = 0;
  /** The failures since the last successful snapshot. */
  #failure: { readonly count: number; readonly message: string; readonly atMs: number } | undefined = undefined;
  /** How many more snapshots to take even without new entries (see `replaceAll`). */
  #forcedSnapshots = 0;
  /** Whether the snapshot that `takeAnother` has requested is still to be written. */
  isAnotherDue = false;
  /** The first entry that the archive needed when entries were last removed. */
  #lastArchiveIndex: LogIndex = 0;
  #nextArchivedRemovalMs = 0;
  /** The snapshot and the first needed entry at the last `dropRetainedFiles`. */
  #lastDropped = '';
  space: SnapshotSpace | undefined = undefined;

  constructor(loop: RaftLoop, applier: Applier, writer: LogWriter, options: SnapshotOptions) {
    this.#loop = loop;
    this.#applier = applier;
    this.#writer = writer;
    this.#options = options;
    this.#lastSnapshotIndex = applier.lastIndex;
    this.#startIndex = applier.lastIndex;
    this.#logBytesSinceSnapshot = loop.log.bytesAfter(applier.lastIndex);
    // Replace a large full snapshot with a root file soon. Until then, every start has to convert it again.
    if (this.#needsRootFile && loop.log.storedDatabases === undefined) this.replaceAll();
  }

  /** The bytes of entry data stored since the last snapshot. */
  get logBytes(): number {
    return this.#logBytesSinceSnapshot;
  }

  /** Why snapshots keep failing; undefined unless the last two have failed. */
  get persistentError(): string | undefined {
    return this.#failure !== undefined && this.#failure.count > 1 ? this.#failure.message : undefined;
  }

  entriesStored(entries: readonly RaftEntry[], last: LogIndex): void {
    for (const entry of entries) this.#logBytesSinceSnapshot += entry.data.length;
    const { configuration, id } = this.#loop.raft;
    const voters = configuration.servers.filter(({ role }) => role === 'voter');
    const rank = voters.findIndex(voter => voter.id === id);
    const isTurn = this.#turns.advance(entries, last, rank, voters.length) && rank >= 0 && voters.length > 1;
    this.#hasTurn ||=
      isTurn && this.#writer.pendingSnapshot === undefined && this.#logBytesSinceSnapshot >= MIN_TURN_BYTES;
  }

  // --- Taking ---------------------------------------------------------------------------------------------------

  /** Called when a member needs a snapshot of at least this index. */
  requestSnapshot(index: LogIndex): void {
    this.#requestedIndex = index;
    this.takeIfDue();
  }

  /** Replaces the snapshots on disk soon, so that the space of their pages becomes free. */
  replaceAll(): void {
    this.#forcedSnapshots = KEPT_SNAPSHOTS;
  }

  /** Takes a snapshot without the usual pause, also if there is no new entry. */
  takeAnother(): void {
    this.isAnotherDue = true;
    this.takeIfDue();
  }

  /** Settles when the running snapshot or removal of entries has ended. */
  get pendingWrite(): Promise<void> | undefined {
    return this.#writer.pendingSnapshot;
  }

  /** Starts to remove the segments up to `last` that a snapshot covers. Returns false if other work on the log must end first. */
  tryRemoveUpTo(last: LogIndex): boolean {
    if (this.#writer.pendingSnapshot !== undefined || !this.#writer.allowsSnapshot) return false;
    const retention = this.#retention;
    const after = Math.max(retention.after ?? 0, last);
    const from = Math.max(retention.from ?? Infinity, last + 1);
    this.#writer.pendingSnapshot = this.#removeEntries({ ...retention, after, from });
    return true;
  }

  /** Starts to remove the older snapshot and the entries that nobody needs, unless that is done. For a disk that is nearly full. */
  dropRetainedFiles(): void {
    const { snapshot } = this.#loop.log;
    if (snapshot === undefined || this.#writer.pendingSnapshot !== undefined || !this.#writer.allowsSnapshot) return;
    const retention = this.#retentionAt(snapshot.index);
    const first = Math.min(snapshot.index + 1 - retention.entries, retention.from ?? Infinity);
    const dropped = `${snapshot.timestampMs} ${first}`;
    if (dropped === this.#lastDropped) return;
    this.#lastDropped = dropped;
    this.#writer.pendingSnapshot = this.#removeEntries(retention);
  }

  /** Whether a snapshot may become due without any new entry. */
  get hasPendingWork(): boolean {
    return (
      this.hasIncompatibleEntry ||
      this.#forcedSnapshots > 0 ||
      this.isAnotherDue ||
      this.#isRepairDue ||
      this.#isRetryDue ||
      this.#isArchivedRemovalDue
    );
  }

  get #isRetryDue(): boolean {
    if (this.#failure === undefined) return false;
    const { atMs, count } = this.#failure;
    return this.#loop.clock.monotonicMs() >= atMs + backoffDelayMs(IDLE_RETRY_BACKOFF, count - 1);
  }

  /**
   * Whether the log has excess entries that the archive no longer needs. Their removal must not wait for the next snapshot:
   * only new writes trigger a snapshot, and writes fail if the excess entries have filled the disk.
   */
  get #isArchivedRemovalDue(): boolean {
    const { clock, log } = this.#loop;
    const index = log.snapshot?.index ?? -1;
    if (this.#lastArchiveIndex > index || clock.monotonicMs() < this.#nextArchivedRemovalMs) return false;
    if ((this.#loop.firstIndexForArchive() ?? 0) <= this.#lastArchiveIndex) return false;
    return log.bytesAfter(0) - log.bytesAfter(index) > RETAINED_LOG_RATIO * SNAPSHOT_LOG_BYTES;
  }

  /** Whether a snapshot taken now would replace a file that another process has removed or changed. */
  get #isRepairDue(): boolean {
    const { isSnapshotLost, lastLostIndex } = this.#loop.log;
    return isSnapshotLost || (lastLostIndex > 0 && lastLostIndex <= this.#applier.lastIndex);
  }

  /** Whether the databases are so large that a new snapshot would be a root file. */
  get #needsRootFile(): boolean {
    const { engine, log } = this.#loop;
    return engine.databaseBytes > (log.pages?.flushBytes ?? Infinity);
  }

  takeIfDue(): void {
    const { clock, engine, log, raft, isStopped } = this.#loop;
    const { lastIndex } = this.#applier;
    if (isStopped || this.#writer.pendingSnapshot !== undefined || !this.#writer.allowsSnapshot) return;
    if (
      (this.#isIncompatibleRemovalDue && log.isRemovable(this.#incompatibleEntryIndex)) ||
      this.#isArchivedRemovalDue
    ) {
      this.#writer.pendingSnapshot = this.#removeEntries();
      return;
    }
    const isReplacing =
      this.isAnotherDue ||
      this.#isRepairDue ||
      this.#isRetryDue ||
      (this.#forcedSnapshots > 0 && lastIndex > 0 && clock.monotonicMs() >= this.#cleanupPausedUntilMs);
    if (
      (lastIndex === this.#lastSnapshotIndex && !isReplacing) ||
      engine.splitTransactions.size > 0 ||
      this.#applier.isPaused
    )
      return;
    const { snapshotThreshold } = this.#options;
    const isDueByEntries = snapshotThreshold > 0 && lastIndex - this.#lastSnapshotIndex >= snapshotThreshold;
    const isWanted = this.#lastSnapshotIndex < this.#requestedIndex && lastIndex >= this.#requestedIndex;
    const usualBytes = this.#hasTurn ? MIN_TURN_BYTES : SNAPSHOT_LOG_BYTES;
    // While the page file is detached (removed or replaced), each snapshot copies all databases, so take fewer.
    const dueBytes = log.pages?.isDetached === true ? Math.max(SNAPSHOT_LOG_BYTES, engine.databaseBytes) : usualBytes;
    if (
      !isDueByEntries &&
      !isWanted &&
      this.#logBytesSinceSnapshot < dueBytes &&
      !this.#isIncompatibleRemovalDue &&
      !isReplacing
    )
      return;
    if (this.#hasFailedRecently) return;
    // Wait until the newest committed configuration is applied, because the snapshot must include it.
    if (raft.committedConfigurationIndex > lastIndex) return;
    this.#writer.pendingSnapshot = this.#takeSnapshot().catch((error: unknown) => this.#loop.fail(error));
  }

  /** The first entry that a member or the archive still needs. */
  get #oldestNeededIndex(): LogIndex | undefined {
    const { engine, log, raft } = this.#loop;
    const needed = [raft.oldestNeededIndex, this.#loop.firstIndexForArchive()].filter(index => index !== undefined);
    // Retain the entries that lagging members need: for large databases, even a long log is cheaper to send than a snapshot.
    for (const first of this.#needsRootFile ? this.#resumeIndexes : []) {
      if (log.bytesAfter(first - 1) <= RETAINED_LOG_RATIO * engine.databaseBytes) needed.push(first);
    }
    return needed.length === 0 ? undefined : Math.min(...needed);
  }

  /** The first missing entry of each member that is to catch up from the log. */
  get #resumeIndexes(): LogIndex[] {
    const { log, raft } = this.#loop;
    return [...(raft.progress?.values() ?? [])]
      .filter(member => member.resumeIndex >= log.firstIndex && this.space?.keepsLogFor(member) !== false)
      .map(({ resumeIndex }) => resumeIndex);
  }

  /** Whether a snapshot failed recently. Without this pause, every write would trigger and log another attempt. */
  get #hasFailedRecently(): boolean {
    return this.#failure !== undefined && this.#loop.clock.monotonicMs() < this.#failure.atMs + FAILURE_PAUSE_MS;
  }

  /** Writes a snapshot of all databases at the last applied index. Log writes continue meanwhile. */
  async #takeSnapshot(): Promise<void> {
    const { clock, engine, log, logger, raft } = this.#loop;
    const index = this.#applier.lastIndex;
    const term = raft.log.termAt(index);
    assert(term !== undefined, 'the applied entry is in the log');
    assert(engine.splitTransactions.size === 0, 'a snapshot contains no part of a transaction');
    assert(raft.committedConfigurationIndex <= index, 'a snapshot covers the entry of its configuration');
    assert(!this.#applier.isPaused, 'no snapshot is taken while another replaces the databases');
    const content = engine.snapshot();
    const configuration = raft.committedConfiguration;
    const configurationIndex = raft.committedConfigurationIndex;
    const startMs = clock.monotonicMs();
    const logBytesBefore = this.#logBytesSinceSnapshot;
    const wasRequested = this.isAnotherDue;
    this.#hasTurn = false;
    const wasFullSnapshot = log.storedDatabases === undefined;
    this.#forcedSnapshots = Math.max(0, this.#forcedSnapshots - 1);
    try {
      const snapshot = { index, term, configuration, configurationIndex };
      const needed = this.#loop.firstIndexForArchive() ?? 0;
      if (log.isSpaceLow) {
        const room = this.space?.prepareSnapshot(this.#failure !== undefined);
        // If a new entry joined the active segment, this snapshot could not free it, and a second one may not fit.
        log.endSegment();
        await room;
      }
      await log.writeSnapshot(snapshot, content, this.#retentionAt(index));
      this.#lastArchiveIndex = needed;
      this.#lastSnapshotIndex = index;
      this.#failure = undefined;
      if (wasRequested) this.isAnotherDue = false;
      this.#loop.step({ kind: 'snapshotTaken', snapshot, firstIndex: log.firstIndex });
      this.#logBytesSinceSnapshot -= logBytesBefore;
      logger.info({ index, bytes: content.size, ms: Math.round(clock.monotonicMs() - startMs) }, 'snapshot taken');
      if (wasFullSnapshot && log.storedDatabases !== undefined) logger.info({ bytes: content.size }, CONVERTED_MESSAGE);
    } catch (error) {
      // The log is intact, so the snapshot can wait for its retry.
      this.#logBytesSinceSnapshot = 0;
      this.#failure = { count: (this.#failure?.count ?? 0) + 1, message: messageOf(error), atMs: clock.monotonicMs() };
      logger.error({ index, error: messageOf(error) }, 'a snapshot could not be written');
    } finally {
      content.release();
      this.#writer.pendingSnapshot = undefined;
      this.#pauseCleanup(startMs);
    }
  }

  get #retention(): LogRetention {
    return {
      entries: this.#options.snapshotTrailing,
      bytes: RETAINED_LOG_RATIO * SNAPSHOT_LOG_BYTES,
      after: this.#isIncompatibleEntryNeeded ? 0 : this.#incompatibleEntryIndex,
      from: this.#loop.isStopped ? this.#loop.firstIndexForArchive() : this.#oldestNeededIndex,
    };
  }

  /** On a nearly full disk, retains only the entries that a member is missing, because it may have no room for a snapshot. */
  #retentionAt(snapshotIndex: LogIndex): LogRetention {
    const usual = this.#retention;
    if (!this.#loop.log.isSpaceLow) return usual;
    const missing = this.#resumeIndexes.map(first => snapshotIndex + 1 - first);
    return { ...usual, entries: Math.min(usual.entries, Math.max(0, ...missing)), dropsOlderSnapshot: true };
  }

  // --- Entries that some versions of dqlite cannot apply ----------------------------------------------------------

  /** Records that the entry just applied at `index` is one that some dqlite versions cannot apply. */
  incompatibleEntryApplied(index: LogIndex): void {
    this.#incompatibleEntryIndex = index;
  }

  /** Whether the log on disk still contains an entry that some dqlite versions cannot apply. */
  get hasIncompatibleEntry(): boolean {
    return this.#loop.log.firstIndex <= this.#incompatibleEntryIndex;
  }

  /** Whether such an entry follows the last snapshot. */
  get hasNewIncompatibleEntry(): boolean {
    return this.#lastSnapshotIndex < this.#incompatibleEntryIndex;
  }

  /** Whether it is time to take a snapshot in order to remove the incompatible entry. */
  get #isIncompatibleRemovalDue(): boolean {
    if (!this.hasIncompatibleEntry || this.#loop.clock.monotonicMs() < this.#cleanupPausedUntilMs) return false;
    return this.hasNewIncompatibleEntry || !this.#isIncompatibleEntryNeeded;
  }

  #pauseCleanup(startMs: number): void {
    const nowMs = this.#loop.clock.monotonicMs();
    this.#cleanupPausedUntilMs = pauseEndMs('snapshot', startMs, nowMs);
  }

  /** Removes the unneeded entries that the last snapshot covers, including incompatible ones. Never rejects. */
  async #removeEntries(retention: LogRetention = this.#retention): Promise<void> {
    const { clock, log, logger } = this.#loop;
    const startMs = clock.monotonicMs();
    try {
      const needed = this.#loop.firstIndexForArchive() ?? 0;
      await log.removeEntries(retention);
      this.#lastArchiveIndex = needed;
      this.#loop.step({ kind: 'snapshotTaken', snapshot: log.snapshot!, firstIndex: log.firstIndex });
    } catch (error) {
      logger.warn({ error: messageOf(error) }, 'obsolete log segments could not be removed');
    } finally {
      this.#writer.pendingSnapshot = undefined;
      this.#nextArchivedRemovalMs = clock.monotonicMs() + ARCHIVED_REMOVAL_PAUSE_MS;
      this.#pauseCleanup(startMs);
    }
  }

  /**
   * Whether a member or the archive may still need the incompatible entry. While the node stops, only the archive counts,
   * because a member can catch up from a snapshot.
   */
  get #isIncompatibleEntryNeeded(): boolean {
    if ((this.#loop.firstIndexForArchive() ?? Infinity) <= this.#incompatibleEntryIndex) return true;
    // The replacement of an exhausted member would otherwise replay the data that filled its disk.
    const members = [...(this.#loop.raft.progress?.values() ?? [])].filter(({ disk }) => disk.isExhausted !== true);
    return !this.#loop.isStopped && members.some(({ match }) => match < this.#incompatibleEntryIndex);
  }

  /** Waits a limited time for the remaining parts of a large transaction, because no snapshot can be taken until they are applied. */
  async waitForTransactionParts(): Promise<void> {
    const { clock, engine } = this.#loop;
    const endMs = clock.monotonicMs() + PARTS_TIMEOUT_MS;
    while (engine.splitTransactions.size > 0 && clock.monotonicMs() < endMs) await sleep(clock, PARTS_POLL_MS, true);
  }

  /** Takes a snapshot if other versions of dqlite could not use the log as it is, or if it speeds up the next start. */
  async prepareForStop(): Promise<void> {
    const { engine, raft } = this.#loop;
    const { lastIndex } = this.#applier;
    const isPossible = engine.splitTransactions.size === 0 && raft.committedConfigurationIndex <= lastIndex;
    const speedsUpStart =
      this.#needsRootFile &&
      lastIndex > this.#lastSnapshotIndex &&
      this.#logBytesSinceSnapshot >= SNAPSHOT_ON_STOP_BYTES;
    if (isPossible && (speedsUpStart || this.#isRepairDue)) await this.#takeSnapshot();
    await this.#removeIncompatibleEntries();
  }

  async #removeIncompatibleEntries(): Promise<void> {
    const { engine, log, logger, raft } = this.#loop;
    try {
      // Search the entries up to the startup snapshot: a killed process or an older version may have left an incompatible one.
      if (!this.hasIncompatibleEntry)
        this.#incompatibleEntryIndex = await findLastIncompatibleEntry(log, log.firstIndex, this.#startIndex);
    } catch (error) {
      logger.warn(
        { error: messageOf(error) },
        'could not read the log to check its compatibility with other dqlite versions',
      );
    }
    if (!this.hasIncompatibleEntry) return;
    if (this.#isIncompatibleEntryNeeded) return logger.warn({}, UNARCHIVED_WARNING);
    if (log.isRemovable(this.#incompatibleEntryIndex)) return this.#removeEntries();
    if (raft.committedConfigurationIndex > this.#applier.lastIndex) return;
    if (engine.splitTransactions.size > 0) {
      logger.warn({}, UNFINISHED_WARNING);
      return;
    }
    await this.#takeSnapshot();
  }

  // --- From another member --------------------------------------------------------------------------------------

  /** Replaces the databases with the content of a received snapshot, which is already installed in the log. */
  restore({ snapshot: { index } }: ReceivedSnapshot, loaded: () => void): void {
    const { engine, log } = this.#loop;
    this.#applier.whenPaused(() => {
      const receiver = engine.beginInstall();
      log.readSnapshot(receiver).then(
        () =>
          this.#loop.guard(() => {
            engine.snapshotInstalled(receiver);
            this.#lastSnapshotIndex = index;
            this.#logBytesSinceSnapshot = 0;
            this.#applier.resume(index);
            loaded();
            this.#applier.apply();
          }),
        (error: unknown) => this.#loop.fail(error),
      );
    });
  }
}
