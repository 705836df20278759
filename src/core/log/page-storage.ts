/** The file `pages` of a data directory: opens, syncs, sweeps and verifies it (design rules, "The page file"). */

import { FileError, type File, type Files } from '../../base/host/types.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import {
  DamagedSlotError,
  PAGE_SIZE,
  PageCache,
  PageFile,
  tableRunsOf,
  type PageSet,
  type StoredDatabase,
  type StoredVersion,
  type SweepObserver,
} from '../pages/index.ts';
import { PAGE_FILE } from './file-names.ts';
import { readSlots, readTable, readTablePages, readTables } from './stored-content.ts';

export interface PageStorageOptions {
  readonly cacheBytes: number;
  /** Snapshots up to this size are written in C dqlite's format, and larger ones as root files. */
  readonly flushBytes: number;
}

/** The file is truncated by at most this many slots (64 MiB) at once, because that blocks the thread. */
const MAX_TRIM_SLOTS = 16_384;

export class PageStorage {
  readonly file: PageFile;
  readonly flushBytes: number;
  readonly #file: File;
  readonly #originalBytes: number;
  #lastSync: Promise<void> = Promise.resolve();
  /** `SlotAllocator.takenSinceSweep` when the last completed sync began. */
  #takenBeforeSync: number;
  readonly #backgroundReads = new Set<Promise<unknown>>();
  #isClosed = false;
  /** Whether the databases have a damaged page. */
  isDamaged = false;
  /** Whether the disk is nearly full, but still has room for a flush (design rules, "Full disks"). */
  savesSpace = false;
  /** How many free slots the file should return to such a disk, because the log needs the space. */
  excessSlots = 0;
  /** How many free slots shrinking may fill at once. On such a disk, the next snapshot counts on the others. */
  movableSlots: number = Infinity;
  /** Whether a sweep is requested, because the slots that it frees might make room for a snapshot or for moved pages. */
  isSweepWanted = false;
  /** Whether the file has changed since `checkFileEnd`, possibly because another process truncated or overwrote it. */
  isEndCheckDue = false;
  /** Whether the file was removed, moved or replaced at the last `isAtPath`. It stays usable until the node stops. */
  isDetached = false;
  /** Set after a failed sync. The system may have dropped pages that are no longer in memory, so the node must stop. */
  failure: DqliteError | undefined = undefined;
  /** Is called before each read that streams a snapshot, and may return a pause for which that read waits. */
  paceBulkRead: ((bytes: number) => Promise<void> | undefined) | undefined = undefined;

  /** Opens the page file. Creates it if `content` is `missing`, and empties it if it is `unused` by any snapshot. */
  static async open(
    files: Files,
    directory: string,
    content: 'missing' | 'unused' | 'used',
    options: PageStorageOptions,
  ): Promise<PageStorage> {
    const file = await files.open(files.join(directory, PAGE_FILE), {
      mode: content === 'missing' ? 'create' : 'write',
    });
    try {
      if (content === 'unused') {
        // Sync before truncating, because a killed process may have removed the last root file without syncing the directory.
        await files.syncDirectory(directory);
        await file.truncate(0);
      }
      return new PageStorage(file, content === 'used' ? await file.size() : 0, options);
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  private constructor(file: File, bytes: number, { cacheBytes, flushBytes }: PageStorageOptions) {
    this.#file = file;
    this.#originalBytes = bytes;
    this.file = PageFile.open(file.blocking(), bytes, cacheBytes);
    this.flushBytes = flushBytes;
    this.#takenBeforeSync = this.file.slots.takenSinceSweep;
  }

  /** An estimate of the bytes that all threads have written, and that are not durable yet. */
  get unsyncedBytes(): number {
    return Math.max(0, this.file.slots.takenSinceSweep - this.#takenBeforeSync) * PAGE_SIZE;
  }

  /**
   * Truncates the file to its original size, removing the pages that a failed startup converted from a full snapshot. This works
   * because the file only grows before the first sweep.
   */
  async truncateToOriginalSize(): Promise<void> {
    if ((await this.#file.size()) > this.#originalBytes) await this.#file.truncate(this.#originalBytes);
  }

  /** Makes all writes so far durable. After one failure it always rejects, because a later sync would prove nothing. */
  sync(): Promise<void> {
    if (this.#isClosed) return Promise.reject(new Error('the page file is closed'));
    this.#lastSync = this.#lastSync.then(async () => {
      const taken = this.file.slots.takenSinceSweep;
      await this.#file.sync().catch((error: unknown) => {
        this.failure = new DqliteError('IO', `the page file could not be synced: ${messageOf(error)}`, {
          cause: error,
          hint: 'repair the disk, then restart this node. It recovers all data from its last snapshot and its log',
        });
        throw this.failure;
      });
      this.#takenBeforeSync = taken;
    });
    return this.#lastSync;
  }

  /** Reads one slot, because a read that hangs on another thread would go unnoticed. Those threads do report errors. */
  async probeRead(): Promise<void> {
    if (this.file.slots.count > 1) await this.#file.read(new Uint8Array(PAGE_SIZE), PAGE_SIZE).catch(() => {});
  }

  /** Reads consecutive slots without verifying them. Rejects with `FileError`. */
  async readUnchecked(target: Uint8Array, firstSlot: number): Promise<void> {
    await this.#file.read(target, firstSlot * PAGE_SIZE);
  }

  /** Like `readUnchecked`, but `close` may be called at any time. */
  readInBackground(target: Uint8Array, slot: number): Promise<unknown> {
    if (this.#isClosed) return Promise.reject(new Error('the page file is closed'));
    const read = this.#file.read(target, slot * PAGE_SIZE);
    const forget = (): boolean => this.#backgroundReads.delete(read);
    this.#backgroundReads.add(read);
    read.then(forget, forget);
    return read;
  }

  /** Returns whether the open file is still at its path, where the next startup looks for it. Rejects with `FileError`. */
  async isAtPath(): Promise<boolean> {
    this.isDetached = !(await this.#file.isInPlace());
    return !this.isDetached;
  }

  retain(databases: readonly StoredDatabase[]): void {
    for (const { stored } of databases) this.file.slots.retain(stored);
  }

  release(databases: readonly StoredDatabase[]): void {
    for (const { stored } of databases) this.file.slots.release(stored);
  }

  // The following methods reject with `DamagedSlotError` or `FileError`. Only one of them may run at a time.

  /** Finds the free slots, unless `isCanceled` returns true first. */
  async sweep(isCanceled: () => boolean, observer?: SweepObserver): Promise<void> {
    const { slots } = this.file;
    this.isSweepWanted = false;
    const sweep = slots.sweep(observer);
    try {
      for (let step = sweep.next(); step.done !== true && !isCanceled();) {
        step = sweep.next(await this.readIntactTables(step.value));
      }
    } catch (error) {
      slots.hasGarbage = true;
      throw error;
    }
    this.#takenBeforeSync = Math.min(this.#takenBeforeSync, slots.takenSinceSweep);
    const { cache } = this.file.share();
    if (cache !== undefined) new PageCache(cache).invalidateFree(slots);
  }

  /** Returns one of `slots` that holds a page or page table of these versions. Skips the pages of unreadable tables. */
  async findUsedSlot(slots: PageSet, versions: readonly StoredVersion[]): Promise<number | undefined> {
    for (const locations of tableRunsOf(versions)) {
      for (const list of [locations, ...(await this.readIntactTables(locations))]) {
        const used = list?.find((word, i) => i % 2 === 0 && slots.has(word));
        if (used !== undefined) return used;
      }
    }
    return undefined;
  }

  /** Reads the page tables at these locations. Reports each damaged one as suspect, and returns undefined in its place. */
  async readIntactTables(locations: Int32Array): Promise<(Int32Array | undefined)[]> {
    try {
      return await readTables(this.#file, locations);
    } catch (error) {
      if (!(error instanceof DamagedSlotError || (error instanceof FileError && error.code === 'EIO'))) throw error;
    }
    if (locations.length === 2) {
      this.file.reportSuspectSlot(locations[0]!);
      return [undefined];
    }
    const tables: (Int32Array | undefined)[] = [];
    for (let i = 0; i < locations.length; i += 2)
      tables.push(...(await this.readIntactTables(locations.subarray(i, i + 2))));
    return tables;
  }

  /** Returns some of the free slots at the end of the file to the file system. Returns whether there were any. */
  trim(): boolean {
    const { file, slots } = this.file;
    return slots.trim(MAX_TRIM_SLOTS, count => file.truncate(count * PAGE_SIZE));
  }

  /**
   * Quickly checks that the file is complete and belongs to a snapshot, by reading the page table nearest to its end. If that
   * table is damaged, the second nearest table must be intact.
   */
  async checkFileEnd(databases: readonly StoredDatabase[]): Promise<void> {
    const [last = [0, 0], next] = [...tablesOf(databases.map(({ stored }) => stored))].toSorted(([a], [b]) => b - a);
    const table = await readTable(this.#file, ...last).catch((error: unknown) => {
      if (!(error instanceof DamagedSlotError) || next === undefined || last[0] >= this.file.slots.count) throw error;
      this.file.reportSuspectSlot(error.slot);
      return readTable(this.#file, ...next);
    });
    const beyond = table.find((word, i) => i % 2 === 0 && word >= this.file.slots.count);
    if (beyond !== undefined) throw new DamagedSlotError(beyond);
  }

  /** Verifies one page table of a version, and its pages. No sweep runs meanwhile, so the slots are not reused. */
  async verifyTable(version: StoredVersion, table: number): Promise<void> {
    await readTablePages(this.#file, version, table);
  }

  /** Verifies a reported slot, but only if one of these versions uses it: a reader with an old version can report a reused slot. */
  async verifySlot(slot: number, versions: readonly StoredVersion[]): Promise<void> {
    const tables = tablesOf(versions);
    if (tables.has(slot)) return void (await readTable(this.#file, slot, tables.get(slot)!));
    for (const locations of tableRunsOf(versions)) {
      for (const table of await readTables(this.#file, locations)) {
        const entry = table.findIndex((word, position) => position % 2 === 0 && word === slot);
        if (entry !== -1) return void (await readSlots(this.#file, table.subarray(entry, entry + 2)));
      }
    }
  }

  /**
   * Adds a slot to `PageFile.damagedTables` if it holds a page table of these versions and fails its checksum in two more reads.
   * Returns whether the slot was added. May run at any time.
   */
  async markTableLost(slot: number, versions: readonly StoredVersion[]): Promise<boolean> {
    const checksum = tablesOf(versions).get(slot);
    if (checksum === undefined || this.file.damagedTables.get(slot) === checksum) return false;
    const isWrong = (): Promise<boolean> =>
      readTable(this.#file, slot, checksum).then(
        () => false,
        (error: unknown) => error instanceof DamagedSlotError,
      );
    if (!(await isWrong()) || !(await isWrong())) return false;
    this.file.damagedTables.set(slot, checksum);
    return true;
  }

  /** Closes the file. All other threads must have stopped writing to it. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#lastSync.catch(() => {});
    for (const read of this.#backgroundReads) await read.catch(() => {});
    await this.#file.close();
  }
}

/** Returns the checksums of the page tables of these versions, by slot. */
function tablesOf(versions: readonly StoredVersion[]): Map<number, number> {
  const tables = new Map<number, number>();
  for (const { root } of versions) {
    for (let i = 0; i < root.length; i += 2) if (root[i] !== 0) tables.set(root[i]!, root[i + 1]!);
  }
  return tables;
}
