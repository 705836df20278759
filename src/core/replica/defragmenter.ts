/**
 * Moves the pages of fragmented page tables to new homes (design rules, "Locality").
 *
 * A *pass* lists the fragmented tables, and moves each at most once. It does so in *rounds*, and waits after each round until the
 * old slots are free. The list is only a hint: a move is an ordinary flush of the database's current content.
 */

import { DEFRAGMENTATION_FREE_FRACTION } from '../../base/lib/disk-limits.ts';
import type { PageStorage } from '../log/index.ts';
import {
  isDiskLow,
  localityOf,
  PAGE_SIZE,
  PAGES_PER_TABLE,
  PageSet,
  tableRunsOf,
  type StoredVersion,
} from '../pages/index.ts';
import { pauseEndMs } from './pacing.ts';
import type { RaftLoop } from './raft-loop.ts';

/** Another pass may start after this fraction of the file has been written. */
const PASS_AFTER_FRACTION = 1 / 4;
/** A round moves this fraction of the file, or `flushBytes` if that is more. */
const ROUND_FRACTION = 1 / 32;
/** A step moves about this many pages (8 MiB). */
const STEP_PAGES = 4 * PAGES_PER_TABLE;

interface Pass {
  /** The numbers of the tables that are still to be moved, by database. */
  readonly tables: Map<string, number[]>;
  /** The slots that several databases use. Moving one would duplicate it. */
  readonly shared: PageSet;
}

export class Defragmenter {
  readonly #loop: RaftLoop;
  readonly #pages: PageStorage;
  readonly #requestSnapshots: () => void;
  #pass: Pass | undefined = undefined;
  #pagesInRound = 0;
  readonly #databasesInRound = new Set<string>();
  /** The versions that still retain the old slots of the last round. */
  #outdated: StoredVersion[] = [];
  #slotsSincePass = Infinity;
  /** The end of the log when the last pass began. */
  #passIndex = -1;
  #pausedUntilMs = 0;

  constructor(loop: RaftLoop, pages: PageStorage, requestSnapshots: () => void) {
    this.#loop = loop;
    this.#pages = pages;
    this.#requestSnapshots = requestSnapshots;
  }

  /** Must be called with the number of slots taken between two sweeps. */
  slotsTaken(count: number): void {
    if (this.#pass === undefined) this.#slotsSincePass += count;
  }

  /** Must be called when a snapshot has replaced the databases, which may then share other slots. */
  dataReplaced(): void {
    this.#pass?.tables.clear();
  }

  /** Does the next piece of work, if any. Must not overlap a sweep. Rejects like `Flusher.move`. */
  async step(): Promise<void> {
    const { clock, log } = this.#loop;
    const { file, isSweepWanted, isDetached } = this.#pages;
    if (this.#outdated.length > 0) return this.#sweepOnceReleased();
    const startMs = clock.monotonicMs();
    if (startMs < this.#pausedUntilMs || (this.#pass === undefined && !this.#isPassDue)) return;
    if (log.storedDatabases === undefined || isDetached || isSweepWanted || file.slots.isShrinking) return;
    if (isDiskLow(file, (this.#maxRoundPages + DEFRAGMENTATION_FREE_FRACTION * file.slots.count) * PAGE_SIZE)) return;
    await (this.#pass === undefined ? this.#beginPass() : this.#continuePass(this.#pass));
    this.#pausedUntilMs = pauseEndMs('defragmentation', startMs, clock.monotonicMs());
  }

  /** Whether the pages at these locations should be moved. */
  isWorthMoving(locations: Int32Array): boolean {
    return localityOf(locations).isFragmented;
  }

  /** A pass needs a new log entry, or else defragmenting and shrinking could undo each other's work forever. */
  get #isPassDue(): boolean {
    const { isFragmented, count } = this.#pages.file.slots;
    return (
      isFragmented && this.#slotsSincePass > PASS_AFTER_FRACTION * count && this.#loop.log.lastIndex !== this.#passIndex
    );
  }

  get #maxRoundPages(): number {
    return Math.max(ROUND_FRACTION * this.#pages.file.slots.count, this.#pages.flushBytes / PAGE_SIZE);
  }

  async #beginPass(): Promise<void> {
    const { engine, log, logger } = this.#loop;
    const bases = engine.catalog.baseVersions();
    const { tables, shared } = (this.#pass = {
      tables: new Map<string, number[]>(bases.map(([key]) => [key, []])),
      shared: new PageSet(),
    });
    this.#passIndex = log.lastIndex;
    this.#slotsSincePass = 0;
    // The slots of a later fork are missing from `shared`.
    engine.forks.onApplied = keys => keys.forEach(key => tables.delete(key));
    const fragmented = await this.#survey(
      bases.map(([, base]) => base),
      shared,
    );
    let count = 0;
    for (const [key, { root }] of bases) {
      const numbers = tables.get(key) ?? [];
      for (let table = 0; 2 * table < root.length; table++) if (fragmented.has(root[2 * table]!)) numbers.push(table);
      if (numbers.length === 0) tables.delete(key);
      count += numbers.length;
    }
    if (tables.size === 0) this.#pass = undefined;
    else logger.info({ databases: tables.size, tables: count }, 'defragmentation of the page file started');
  }

  /** Fills `shared`, and returns the slots of the fragmented page tables that only one database uses. */
  async #survey(versions: readonly StoredVersion[], shared: PageSet): Promise<PageSet> {
    const [seen, fragmented] = [new PageSet(), new PageSet()];
    const mark = (locations: Int32Array, isShared: boolean): void => {
      for (let i = 0; i < locations.length; i += 2)
        (isShared || seen.has(locations[i]!) ? shared : seen).add(locations[i]!);
    };
    for (const { root } of versions) mark(root, false);
    for (const locations of tableRunsOf(versions)) {
      for (const [i, table] of (await this.#pages.readIntactTables(locations)).entries()) {
        // An unreadable table may share any slot.
        if (table === undefined || this.#loop.isStopped) return new PageSet();
        const slot = locations[2 * i]!;
        mark(table, shared.has(slot));
        if (!shared.has(slot) && this.isWorthMoving(table)) fragmented.add(slot);
      }
    }
    return fragmented;
  }

  async #continuePass({ tables, shared }: Pass): Promise<void> {
    const { engine, logger } = this.#loop;
    const bases = new Map(engine.catalog.baseVersions());
    let budget = Math.min(STEP_PAGES, this.#maxRoundPages - this.#pagesInRound);
    for (const [key, numbers] of tables) {
      if (budget <= 0 || this.#loop.isStopped) break;
      const base = bases.get(key);
      const moved: number[] = [];
      while (base !== undefined && numbers.length > 0 && budget > 0) {
        moved.push(...(await this.#prepareMove(base, numbers.shift()!, shared)));
        budget -= Math.min(base.size, PAGES_PER_TABLE);
      }
      if (moved.length > 0) this.#databasesInRound.add(key);
      if (tables.has(key) && !this.#loop.isStopped) this.#pagesInRound += await engine.flusher.move(key, moved);
      if (base === undefined || numbers.length === 0) tables.delete(key);
    }
    if (this.#pagesInRound >= (tables.size === 0 ? 1 : this.#maxRoundPages)) this.#endRound();
    if (tables.size > 0) return;
    this.#pass = undefined;
    logger.info({}, 'defragmentation of the page file finished');
  }

  /**
   * Returns the pages of a table that should be moved. Reads them in the background, so that the blocking reads of the flush find
   * them in the system's cache.
   */
  async #prepareMove(base: StoredVersion, table: number, shared: PageSet): Promise<number[]> {
    const [locations] = await this.#pages.readIntactTables(base.root.subarray(2 * table, 2 * table + 2));
    if (locations === undefined) return [];
    const pages: number[] = [];
    for (let i = 0; i < PAGES_PER_TABLE; i++) {
      if (shared.has(locations[2 * i]!)) locations[2 * i] = 0;
      if (locations[2 * i] !== 0) pages.push(table * PAGES_PER_TABLE + i + 1);
    }
    if (!this.isWorthMoving(locations)) return [];
    await this.#pages.verifyTable(base, table);
    return pages;
  }

  #endRound(): void {
    const outdated = new Set(this.#oldVersions);
    // The readers of other databases retain none of the old slots.
    for (const [key, { store }] of this.#loop.engine.databases) {
      if (!this.#databasesInRound.has(key)) for (const base of store.bases) outdated.delete(base);
    }
    this.#outdated = [...outdated];
    this.#databasesInRound.clear();
    this.#pagesInRound = 0;
    this.#requestSnapshots();
  }

  #sweepOnceReleased(): void {
    const retained = new Set(this.#oldVersions);
    this.#outdated = this.#outdated.filter(version => retained.has(version));
    if (this.#outdated.length === 0) this.#pages.isSweepWanted = true;
  }

  /** The retained versions that are not the base of a database. */
  get #oldVersions(): StoredVersion[] {
    const bases = new Set(this.#loop.engine.catalog.baseVersions().map(([, base]) => base));
    return this.#pages.file.slots.retained.filter(version => version.size > 0 && !bases.has(version));
  }
}
