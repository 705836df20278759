/**
 * Maintains the page file in the background, one task at a time: syncs it, finds its free slots, shrinks it,
 * defragments it, and verifies its checksums (design rules, "The page file").
 */

import type { MonitoredTask } from '../../base/host/index.ts';
import { FileError } from '../../base/host/index.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import type { PageStorage, PageTableRef } from '../log/index.ts';
import { DamagedSlotError, PAGE_SIZE, type StoredDatabase, type StoredVersion } from '../pages/index.ts';
import { Defragmenter } from './defragmenter.ts';
import { FAILURE_PAUSE_MS, pauseEndMs } from './pacing.ts';
import type { RaftLoop } from './raft-loop.ts';

/**
 * A sweep is due once the slots written since the last sweep exceed these fractions of the data and of `flushBytes`. Until then,
 * the replaced pages occupy their homes, and about as many pages must go elsewhere.
 */
const SWEEP_AFTER_FRACTION = 1 / 64;
const SWEEP_AFTER_FLUSH_FRACTION = 1 / 8;
/** The file is shrunk if it exceeds this multiple of the data size, plus `SPARE_FLUSHES` times `flushBytes`. */
const SHRINK_ABOVE_RATIO = 1.5;
const SPARE_FLUSHES = 4;
/** Shrinking targets a file of `SHRINK_TARGET_RATIO` times the data size, and moves up to `MAX_RELOCATED_PAGES` (256 MiB) at a time. */
const SHRINK_TARGET_RATIO = 1.125;
const MAX_RELOCATED_PAGES = 65_536;
/** On a nearly full disk, shrinking leaves only this fraction of the data size plus 4 MiB unused, and starts at twice that. */
const TIGHT_SLACK_FRACTION = 1 / 128;
const TIGHT_SLACK_PAGES = 1024;
/** The duration of one scrub cycle, which verifies every page once. */
const SCRUB_CYCLE_MS = 86_400_000;
/** Maximum number of page tables that one tick verifies, for example after the clock has jumped. */
const MAX_SCRUB_TABLES_PER_TICK = 8;
const MAINTENANCE_TASK: MonitoredTask = {
  kind: 'task-failing',
  severity: 'problem',
  failure: 'maintenance of the page file keeps failing',
  // The duration of a round depends on the size of the file.
  hungMs: Infinity,
};
/** The minimum interval between attempts to reread a damaged slot. */
const RECHECK_MS = 10_000;

const repairHint = (): string =>
  'the leader replaces the data of this node as soon as the other voters have a quorum. If the leader runs C dqlite, ' +
  `create an empty file "pages-suspect" in the data directory, and restart this node with ${setting('join')}`;
const DEMOTE_HINT =
  'the cluster needs this node for its quorum. Use "dqlite-node cluster assign" to make another member a voter, and ' +
  'then this node a standby. The leader then replaces its data';
const RESTORE_HINT =
  'restore the database from the archive with "dqlite-node restore", or from a backup. Statements that do not need ' +
  'this page still work';

const DETACHED_HINT =
  'the node writes whole snapshots instead of root files. Restart it after the next "snapshot taken"';

export interface PageMaintenanceEvents {
  /** Requests snapshots that replace both root files on disk, so that the slots they refer to become free. */
  requestSnapshots(): void;
}

export class PageMaintenance {
  readonly #loop: RaftLoop;
  readonly #pages: PageStorage;
  readonly #events: PageMaintenanceEvents;
  readonly #defragmenter: Defragmenter;
  /** The running task. Never rejects. */
  #running: Promise<void> | undefined = undefined;
  /** A description of the page file's damage; undefined while the file is intact. */
  damage: string | undefined = undefined;
  /** The number of times that a snapshot from another node has replaced the databases. */
  #replacementCount = 0;
  /** The slot that failed its last verification; undefined if the read error did not identify a slot. */
  #damagedSlot: number | undefined = undefined;
  #nextRecheckMs = 0;
  #isDetachmentLogged = false;
  #pausedUntilMs = 0;
  #nextSweepMs = 0;
  /** `SlotAllocator.takenSinceSweep` at the last sync. */
  #takenAtLastSync: number;
  /** Whether to try moving pages from the end of the file to free slots. Set after a sweep or a successful move. */
  #mayRelocate = false;
  /** The sizes of the file and the data when snapshots were last requested. */
  #sizesAtLastRequest = '';
  /** The position of the next page table to scrub, in the list of all databases' tables. */
  #scrubPosition: number | undefined = undefined;
  #tableCache: {
    readonly databases?: readonly StoredDatabase[] | undefined;
    readonly tables: readonly PageTableRef[];
  } = {
    tables: [],
  };

  constructor(loop: RaftLoop, pages: PageStorage, events: PageMaintenanceEvents) {
    this.#loop = loop;
    this.#pages = pages;
    this.#events = events;
    this.#defragmenter = new Defragmenter(loop, pages, () => events.requestSnapshots());
    this.#takenAtLastSync = pages.file.slots.takenSinceSweep;
  }

  /** Must be called several times a second. */
  tick(): void {
    const { clock } = this.#loop;
    const { failure, file } = this.#pages;
    if (failure !== undefined) return this.#loop.fail(failure);
    if (file.slots.count === 1) return;
    const nowMs = clock.monotonicMs();
    if (this.#running !== undefined || nowMs < this.#pausedUntilMs) return;
    this.#running = this.#loop.tasks
      .attempt(MAINTENANCE_TASK, () => this.#runMaintenance())
      .catch((error: unknown) => this.#handleFailure(error))
      .finally(() => (this.#running = undefined));
  }

  /** Runs `work` between two tasks. */
  async runExclusively<T>(work: () => Promise<T>): Promise<T> {
    while (this.#running !== undefined) await this.#running;
    const result = work();
    const ended = (): void => (this.#running = undefined);
    this.#running = result.then(ended, ended);
    return result;
  }

  /**
   * Waits for the running task and verifies any suspect page. If a damaged page made the node fail, marks the page file as
   * suspect, or the node would fail at the same entry after every restart. Never rejects.
   */
  async stop(hasFailed: boolean): Promise<void> {
    await this.#running;
    try {
      await this.#warnIfDetached();
      await this.#verifySuspect();
      if (hasFailed && this.damage !== undefined && !this.#isNeededForQuorum) await this.#loop.log.markPagesSuspect();
    } catch (error) {
      this.#handleFailure(error);
    }
  }

  /** Must be called when the databases have the content of a snapshot from another node. */
  dataReplaced(): void {
    this.#replacementCount++;
    this.#defragmenter.dataReplaced();
    if (this.damage !== undefined) this.#clearDamage('the damaged data was replaced by a snapshot from another node');
  }

  #clearDamage(message: string): void {
    const { logger, raft } = this.#loop;
    this.damage = undefined;
    raft.isDamaged = this.#pages.isDamaged = false;
    logger.info({}, message);
    // Replace the snapshots on disk, because the older root file may still refer to the damaged pages.
    this.#events.requestSnapshots();
  }

  /** See `PageStorage.markTableLost`. */
  markTableLost(slot: number): Promise<boolean> {
    return this.#pages.markTableLost(slot, this.#versionsInUse);
  }

  /** The database versions still in use. Damage in older versions can be ignored, because they will be discarded. */
  get #versionsInUse(): StoredVersion[] {
    const { engine, log } = this.#loop;
    return [
      ...engine.catalog.baseVersions().map(([, base]) => base),
      ...(log.storedDatabases ?? []).map(({ stored }) => stored),
    ];
  }

  async #verifySuspect(): Promise<void> {
    const suspect = this.#pages.file.takeSuspectSlot();
    if (suspect === 0) return;
    if (this.damage === undefined) await this.#verify(() => this.#pages.verifySlot(suspect, this.#versionsInUse));
    if (this.damage !== undefined) await this.markTableLost(suspect);
  }

  async #warnIfDetached(): Promise<void> {
    if ((await this.#pages.isAtPath()) || this.#isDetachmentLogged) return;
    this.#isDetachmentLogged = true;
    this.#loop.logger.warn({ hint: DETACHED_HINT }, 'the page file was removed or replaced');
  }

  async #checkFileEnd(): Promise<void> {
    const databases = this.#loop.log.storedDatabases;
    if (!this.#pages.isEndCheckDue || databases === undefined || this.damage !== undefined) return;
    this.#pages.isEndCheckDue = false;
    await this.#verify(() => this.#pages.checkFileEnd(databases));
  }

  async #runMaintenance(): Promise<void> {
    const { slots } = this.#pages.file;
    await this.#warnIfDetached();
    // Large transactions write without syncing. Sync now, so that the next snapshot does not need one long sync.
    if (slots.takenSinceSweep !== this.#takenAtLastSync) {
      this.#takenAtLastSync = slots.takenSinceSweep;
      await this.#pages.sync();
    }
    await this.#checkFileEnd();
    await this.#verifySuspect();
    if (this.#loop.isStopped) return;
    await this.#reclaimSpace();
    if (this.damage === undefined) await this.#defragmenter.step();
    await (this.damage === undefined ? this.#scrub() : this.#recheckDamage());
  }

  /** Clears `damage` if the damaged page is intact again or unused, and all other pages pass verification too. */
  async #recheckDamage(): Promise<void> {
    const { clock } = this.#loop;
    const startMs = clock.monotonicMs();
    if (startMs < this.#nextRecheckMs) return;
    const [replacements, versions] = [this.#replacementCount, this.#versionsInUse];
    try {
      if (this.#damagedSlot !== undefined) await this.#pages.verifySlot(this.#damagedSlot, versions);
      for (const table of tablesOf(versions)) {
        if (this.#loop.isStopped || replacements !== this.#replacementCount) return;
        await this.#pages.verifyTable(...table);
      }
      if (replacements !== this.#replacementCount) return;
      this.#pages.file.damagedTables.clear();
      this.#clearDamage('the damage has gone away: all pages are intact');
    } catch (error) {
      if (!(error instanceof DamagedSlotError || error instanceof FileError)) throw error;
      if (error instanceof DamagedSlotError) this.#damagedSlot = error.slot;
      this.#nextRecheckMs = pauseEndMs('recheck', startMs, clock.monotonicMs());
    }
  }

  async #reclaimSpace(): Promise<void> {
    const { clock, engine } = this.#loop;
    const { slots } = this.#pages.file;
    if (this.#pages.trim()) return;
    const flushPages = this.#pages.flushBytes / PAGE_SIZE;
    // Count one extra slot per database, because each has at least one page table.
    const needed = engine.pool.databasePages + engine.catalog.count;
    const { maxSlots, targetSlots } = this.#sizeLimits(needed, flushPages);
    // Do not shrink a damaged file, because damaged pages cannot be moved.
    const isSparse = this.damage === undefined && slots.count > maxSlots;
    slots.isShrinking = isSparse;
    if (isSparse && this.#mayRelocate && this.#pages.movableSlots > 0) return this.#relocate(Math.ceil(targetSlots));
    const sizes = `${slots.count} ${needed}`;
    if (isSparse && sizes !== this.#sizesAtLastRequest) {
      this.#sizesAtLastRequest = sizes;
      this.#events.requestSnapshots();
    }
    // Forks share slots, so the databases can be much larger than the file.
    const stored = Math.min(needed, slots.count);
    const dueSlots = Math.max(SWEEP_AFTER_FRACTION * stored, SWEEP_AFTER_FLUSH_FRACTION * flushPages);
    const isDue = slots.hasGarbage && (isSparse || this.#loop.log.isSpaceLow || slots.takenSinceSweep > dueSlots);
    const startMs = clock.monotonicMs();
    if (!(isDue || this.#pages.isSweepWanted) || startMs < this.#nextSweepMs) return;
    this.#defragmenter.slotsTaken(slots.takenSinceSweep);
    await this.#pages.sweep(() => this.#loop.isStopped);
    this.#nextSweepMs = pauseEndMs('sweep', startMs, clock.monotonicMs());
    this.#mayRelocate = true;
  }

  /** Returns the size above which the file is shrunk, and the size that it is shrunk to. */
  #sizeLimits(needed: number, flushPages: number): { readonly maxSlots: number; readonly targetSlots: number } {
    const tightSlack = this.#pages.savesSpace ? TIGHT_SLACK_FRACTION * needed + TIGHT_SLACK_PAGES : Infinity;
    const affordable = this.#pages.file.slots.count - this.#pages.excessSlots;
    return {
      maxSlots: Math.min(SHRINK_ABOVE_RATIO * needed + SPARE_FLUSHES * flushPages, needed + 2 * tightSlack, affordable),
      targetSlots: Math.min(SHRINK_TARGET_RATIO * needed + flushPages, needed + tightSlack, affordable),
    };
  }

  async #relocate(limit: number): Promise<void> {
    this.#mayRelocate = false;
    const maxPages = Math.min(
      MAX_RELOCATED_PAGES,
      this.#pages.movableSlots,
      this.#pages.file.slots.countFreeBelow(limit),
    );
    if (maxPages === 0 || (await this.#loop.engine.flusher.relocate(limit, maxPages)) === 0) return;
    this.#mayRelocate = true;
    this.#events.requestSnapshots();
  }

  /** Verifies the tables of the newest snapshot in turn. The position is derived from the time of day, so a restart does not reset it. */
  async #scrub(): Promise<void> {
    const { clock, log } = this.#loop;
    const tables = this.#cachedTablesOf(log.storedDatabases);
    const due = Math.floor(((clock.wallMs() % SCRUB_CYCLE_MS) / SCRUB_CYCLE_MS) * tables.length) + 1;
    const first = Math.max(
      due - MAX_SCRUB_TABLES_PER_TICK,
      this.#scrubPosition === undefined || due < this.#scrubPosition ? due - 1 : this.#scrubPosition,
    );
    this.#scrubPosition = due;
    const replacements = this.#replacementCount;
    for (const [stored, table] of tables.slice(Math.max(0, first), due)) {
      await this.#verify(() => this.#pages.verifyTable(stored, table), replacements);
    }
  }

  #cachedTablesOf(databases: readonly StoredDatabase[] | undefined): readonly PageTableRef[] {
    if (databases === this.#tableCache.databases) return this.#tableCache.tables;
    this.#tableCache = { databases, tables: tablesOf((databases ?? []).map(({ stored }) => stored)) };
    return this.#tableCache.tables;
  }

  /** Runs `check`, and records damage if it fails twice, unless a snapshot has replaced the data since `replacements` was read. */
  async #verify(check: () => Promise<void>, replacements: number = this.#replacementCount): Promise<void> {
    try {
      await check().catch(check);
    } catch (error) {
      if (!(error instanceof DamagedSlotError || error instanceof FileError)) throw error;
      if (replacements === this.#replacementCount) this.#recordDamage(error);
    }
  }

  #recordDamage(error: DamagedSlotError | FileError): void {
    const { clock, logger, raft } = this.#loop;
    if (this.damage !== undefined) return;
    const reason = error.message;
    this.#damagedSlot = error instanceof DamagedSlotError ? error.slot : undefined;
    this.#nextRecheckMs = clock.monotonicMs() + RECHECK_MS;
    const isAlone = raft.configuration.servers.every(({ id, role }) => id === raft.id || role === 'spare');
    const hint = isAlone ? RESTORE_HINT : this.#isNeededForQuorum ? DEMOTE_HINT : repairHint();
    this.damage = `${reason}: ${hint}`;
    raft.isDamaged = this.#pages.isDamaged = true;
    logger.error({ error: reason, hint }, 'the page file is damaged');
  }

  /** Whether the other voters have no majority without this node. If so, they cannot remove it, so it must stay able to start. */
  get #isNeededForQuorum(): boolean {
    const { raft } = this.#loop;
    const voters = raft.configuration.servers.filter(({ role }) => role === 'voter');
    return voters.length <= 2 && voters.some(({ id }) => id === raft.id);
  }

  #handleFailure(error: unknown): void {
    const { clock, logger, isStopped } = this.#loop;
    this.#pausedUntilMs = clock.monotonicMs() + FAILURE_PAUSE_MS;
    if (error instanceof DamagedSlotError) this.#pages.file.reportSuspectSlot(error.slot);
    if (!isStopped) logger.warn({ error: messageOf(error) }, 'maintenance of the page file failed');
  }
}

/** Returns the page tables of these versions. A table that several forks share is listed once. */
function tablesOf(versions: readonly StoredVersion[]): PageTableRef[] {
  const bySlot = new Map<number, PageTableRef>();
  for (const stored of versions) {
    for (let table = 0; 2 * table < stored.root.length; table++) bySlot.set(stored.root[2 * table]!, [stored, table]);
  }
  return [...bySlot.values()];
}
