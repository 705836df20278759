/**
 * The snapshots on disk (raft and disk spec section 5.8). Each has a `.meta` file with the configuration, and a data
 * file (`snapshot-data.ts`). Both are written to a temporary file first. The two newest snapshots are kept.
 */

import {
  decodeSnapshotMeta,
  encodeRootFile,
  encodeSnapshotMeta,
  formatFileName,
  parseFileName,
  SnapshotContentReader,
  type SnapshotMeta,
  type SnapshotFileName,
  type SnapshotSink,
} from '../disk-format/index.ts';
import { FileError, readSmallFile, removeIfExists, writeAndClose } from '../../base/host/index.ts';
import type { Clock, Files, Logger } from '../../base/host/types.ts';
import { DecodeError } from '../../base/lib/bytes.ts';
import { MIN_FREE_BYTES } from '../../base/lib/disk-limits.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { DamagedSlotError, PAGE_SIZE, type StoredDatabase } from '../pages/index.ts';
import { damageError } from './damage.ts';
import { CapturedFiles } from './captured-files.ts';
import { DAMAGED_PREFIX, PAGE_FILE, PAGES_SUSPECT_FILE } from './file-names.ts';
import { PageStorage, type PageStorageOptions } from './page-storage.ts';
import { PageFileSink } from './page-file-sink.ts';
import { isFullSnapshot, missingPageFileError, openSnapshotData, openRootFileContent } from './snapshot-data.ts';
import type { SnapshotStream } from './snapshot-data.ts';
import { SnapshotFile } from './snapshot-file.ts';
import { compareAge, dataFileOf, classifySnapshotFiles, describeLoss, metaFileOf } from './snapshot-inventory.ts';
import type { DamagedSnapshot, SnapshotLeftovers } from './snapshot-inventory.ts';
import { SnapshotRoots } from './snapshot-roots.ts';

export const KEPT_SNAPSHOTS = 2;
/** A received snapshot is synced in steps of this size, so that it does not delay the writes of the log. */
const SYNC_INTERVAL_BYTES = 8 * 1024 * 1024;
/** The disk space needed to convert a full snapshot, as a multiple of its size. The extra is for page tables and new log entries. */
const CONVERSION_SPACE_RATIO = 1.05;

export interface Snapshot extends SnapshotFileName, SnapshotMeta {}

/** The content of a new snapshot. Each piece holds at most one page, and is valid until the next one is requested. */
export interface SnapshotContent {
  readonly size: number;
  pieces(): Iterable<Uint8Array>;
  /** Writes the pages that are only in memory to the page file, and returns all databases. */
  writeToPageFile?(): Promise<StoredDatabase[]>;
}

/** A snapshot from another node. It is in a temporary file until it is published or discarded. */
export interface ReceivedSnapshot {
  readonly snapshot: Snapshot;
  /** Writes the next bytes. The caller can reuse them when it resolves. Rejects with DecodeError if they are invalid. */
  push(bytes: Uint8Array): Promise<void>;
  /** Must be called after the last byte. Rejects with DecodeError if the content is invalid. */
  finish(): Promise<void>;
  /** Removes the temporary file. */
  discard(): Promise<void>;
}

export interface ReceiveOptions {
  /** Whether the content omits shared pages. Such a snapshot always goes to the page file, whatever its size. */
  readonly isShared?: boolean;
  /** Whether to reject immediately if the snapshot cannot fit, instead of filling the disk first. */
  readonly checksSpace?: boolean;
}

export interface LatestSnapshot extends SnapshotLeftovers {
  /** The newest snapshot that can be read. */
  readonly snapshot: Snapshot | undefined;
  /** The damaged snapshots that are newer than `snapshot`, newest first. */
  readonly damaged: readonly DamagedSnapshot[];
}

export interface RestoreSink extends SnapshotSink {
  /** Takes a database that is already in the page file by reference, in place of `page` calls. Throws like `PageFile`. */
  adopt?(database: StoredDatabase): void;
}

/** Returns a new sink for a snapshot's content. A repeated call means that the earlier content was damaged and must be discarded. */
export type RestoreSinkFactory = (pages?: PageStorage) => RestoreSink | Promise<RestoreSink>;

/** A sink that ignores the content, to check a snapshot only. */
export const discardingSink = (): SnapshotSink => ({ beginDatabase() {}, page() {}, endDatabase() {} });

export class SnapshotStore {
  readonly #files: Files;
  readonly #directory: string;
  readonly #logger: Logger;
  readonly #clock: Clock;
  #lastTimestampMs = 0;
  /** Whether the last full snapshot from another node failed because the disk was full. */
  #wasDiskFull = false;
  /** The root files. Undefined if the page file is not open for writing; all new snapshots are then full snapshots. */
  #roots: SnapshotRoots | undefined = undefined;

  /** Returns whether a startup would find a snapshot's files. Older snapshots are removed only if the newest passes this check. */
  isIntact: (snapshot: SnapshotFileName) => Promise<boolean> = () => Promise.resolve(true);

  constructor(files: Files, directory: string, clock: Clock, logger: Logger) {
    this.#files = files;
    this.#directory = directory;
    this.#clock = clock;
    this.#logger = logger;
  }

  get pages(): PageStorage | undefined {
    return this.#roots?.pages;
  }

  get roots(): Pick<SnapshotRoots, 'names' | 'versions'> {
    return this.#roots ?? { names: [], versions: [] };
  }

  /** Returns the databases of a snapshot, or undefined if it is not a root file or the page file is not open. */
  databasesOf(snapshot: SnapshotFileName): readonly StoredDatabase[] | undefined {
    return this.#roots?.get(dataFileOf(snapshot));
  }

  /** Returns whether one of these files is a root file, or a snapshot of an unknown format. */
  async mayNeedPageFile(names: readonly string[]): Promise<boolean> {
    for (const name of names) {
      if (parseFileName(name)?.kind !== 'snapshot') continue;
      if (!(await isFullSnapshot(this.#files, this.#path(name)))) return true;
    }
    return false;
  }

  /** Opens the page file and protects the slots of all root files. Returns whether a snapshot may need the file. */
  async openPages(names: readonly string[], options: PageStorageOptions): Promise<boolean> {
    const exists = names.includes(PAGE_FILE);
    const isUsed = exists && (await this.mayNeedPageFile(names));
    const content = isUsed ? 'used' : exists ? 'unused' : 'missing';
    this.#roots = new SnapshotRoots(await PageStorage.open(this.#files, this.#directory, content, options));
    for (const snapshot of isUsed ? classifySnapshotFiles(this.#directory, names).complete : []) {
      try {
        const data = await openSnapshotData(this.#files, this.#path(dataFileOf(snapshot)));
        if (Array.isArray(data)) this.#roots.add(dataFileOf(snapshot), data);
        else await data.close();
      } catch (error) {
        // `findLatest` reports the damage if this snapshot is needed.
        if (error instanceof DecodeError) continue;
        await this.closePages(true);
        throw error;
      }
    }
    return isUsed;
  }

  /** Closes the page file. Unless `isUsed`, also removes it, which leaves the directory in C dqlite's format. */
  async closePages(isUsed: boolean = this.#roots?.names.length !== 0): Promise<void> {
    if (this.#roots === undefined) return;
    const isAtPath = await this.#roots.pages.isAtPath().catch(() => false);
    await this.#roots.pages.close();
    if (isUsed || !isAtPath) return;
    await removeIfExists(this.#files, this.#path(PAGE_FILE))
      .then(() => this.#files.syncDirectory(this.#directory))
      .catch(() => {});
  }

  /**
   * Finds the newest readable snapshot. With `restore`, its content goes to the sink. Without `restore`, the content is
   * not read, except to check an older snapshot when a newer one is damaged. Changes no file.
   */
  async findLatest(names: readonly string[], restore: RestoreSinkFactory | undefined): Promise<LatestSnapshot> {
    const { complete, damaged: found, leftovers, unfinishedIndex } = classifySnapshotFiles(this.#directory, names);
    // Snapshot names contain a timestamp, which must keep increasing even if the clock was set back.
    this.#lastTimestampMs = Math.max(0, ...[...complete, ...found].map(({ timestampMs }) => timestampMs));
    for (const name of complete.toReversed()) {
      try {
        const meta = await this.#readMeta(name);
        // Startup reads the pages of a root file only if damage is suspected.
        const isDoubtful = found.length > 0 || names.includes(PAGES_SUSPECT_FILE);
        const isRead = restore !== undefined && this.databasesOf(name) === undefined;
        if (isDoubtful && !isRead) await this.read(name, discardingSink());
        if (restore !== undefined) await this.read(name, await restore(this.pages));
        return { snapshot: { ...name, ...meta }, damaged: found, leftovers, unfinishedIndex };
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code !== 'DAMAGED') throw error;
        found.push({ ...name, files: [metaFileOf(name), dataFileOf(name)], error });
      }
    }
    // No snapshot is readable, so the log must have all entries. Call `restore` again to discard partly restored content.
    if (found.length > 0) await restore?.(this.pages);
    return { snapshot: undefined, damaged: found, leftovers, unfinishedIndex };
  }

  async #readMeta(snapshot: SnapshotFileName): Promise<SnapshotMeta> {
    const file = metaFileOf(snapshot);
    const bytes = await readSmallFile(this.#files, this.#path(file));
    try {
      return decodeSnapshotMeta(bytes ?? new Uint8Array(0));
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      const { offset, message: problem } = error;
      throw damageError({ directory: this.#directory, file, offset, problem, impact: describeLoss(snapshot) }, error);
    }
  }

  /** Renames damaged snapshots, so that startup ignores them. Returns the new names. */
  async quarantine(snapshots: readonly DamagedSnapshot[]): Promise<string[]> {
    const names: string[] = [];
    for (const name of snapshots.flatMap(({ files }) => files)) {
      const aside = `${DAMAGED_PREFIX}${name}`;
      await this.#files.rename(this.#path(name), this.#path(aside));
      // Make each rename durable before the next. The `.meta` file is renamed first, because a lone `.meta` file would look
      // like an unfinished snapshot.
      await this.#files.syncDirectory(this.#directory);
      this.#roots?.delete(name);
      names.push(aside);
    }
    return names;
  }

  /** Passes the content of a snapshot to a sink, yielding to the event loop between chunks. */
  async read(snapshot: SnapshotFileName, sink: RestoreSink): Promise<void> {
    const pages = sink.adopt && this.pages;
    const stored = pages && this.databasesOf(snapshot);
    if (stored !== undefined) {
      try {
        await pages!.checkFileEnd(stored);
        for (const database of stored) sink.adopt!(database);
      } catch (error) {
        throw this.#toDamageError(snapshot, error);
      }
      return;
    }
    const stream = await this.open(snapshot);
    try {
      if (pages !== undefined && stream.size > pages.flushBytes) this.#checkConversionSpace(pages, stream.size);
      const reader = new SnapshotContentReader(sink);
      for await (const chunk of stream.chunks()) reader.push(chunk);
      reader.finish();
    } catch (error) {
      const toDamageError = this.#toDamageError(snapshot, error);
      const isSlot = toDamageError instanceof DqliteError && toDamageError.cause instanceof DamagedSlotError;
      if (isSlot && this.#files instanceof CapturedFiles) await this.#files.checkSnapshot(snapshot);
      throw toDamageError;
    } finally {
      await stream.close();
    }
  }

  /** Throws DqliteError IO if the page file has no room for the content of a full snapshot. */
  #checkConversionSpace({ file }: PageStorage, size: number): void {
    const [needed, free] = [Math.ceil(size * CONVERSION_SPACE_RATIO), file.file.freeBytes()];
    if (free >= needed) return;
    const reason = `converting its snapshot to the page file needs ${needed} bytes of free disk space, but ${free} are free`;
    throw new DqliteError('IO', `${this.#directory} cannot be opened: ${reason}`, {
      hint: 'free some space or enlarge the disk. The directory is unchanged, so the previous version can still use it',
    });
  }

  /** Opens a snapshot, which stays readable even if this store removes it. Reading damaged content rejects with DqliteError DAMAGED. */
  async open(snapshot: SnapshotFileName, mayShare = false): Promise<SnapshotStream> {
    const stored = this.databasesOf(snapshot);
    const explain = (error: unknown): unknown => this.#toDamageError(snapshot, error);
    const release = (): void => this.pages?.release(stored ?? []);
    this.pages?.retain(stored ?? []);
    try {
      const data = stored ?? (await openSnapshotData(this.#files, this.#path(dataFileOf(snapshot))));
      // A page file without slots means that the real file is missing and `openPages` has created an empty one.
      if (Array.isArray(data) && data.length > 0 && this.pages?.file.slots.count === 1) throw missingPageFileError();
      const stream =
        'chunks' in data
          ? data
          : await openRootFileContent(this.#files, this.#directory, data, mayShare, this.pages?.paceBulkRead);
      return {
        size: stream.size,
        async *chunks() {
          try {
            yield* stream.chunks();
          } catch (error) {
            throw explain(error);
          }
        },
        close: () => stream.close().finally(release),
      };
    } catch (error) {
      release();
      throw explain(error);
    }
  }

  /** Converts an error about the content of a snapshot to DqliteError DAMAGED. */
  #toDamageError(snapshot: SnapshotFileName, error: unknown): unknown {
    if (!(error instanceof DecodeError || error instanceof DamagedSlotError)) return error;
    if (error instanceof DamagedSlotError) this.pages?.file.reportSuspectSlot(error.slot);
    const file = dataFileOf(snapshot);
    return damageError(
      { directory: this.#directory, file, problem: error.message, impact: describeLoss(snapshot) },
      error,
    );
  }

  /** Writes a snapshot and then removes the oldest ones. When it resolves, the snapshot is durable and the newest one. */
  async write(meta: Omit<Snapshot, 'timestampMs'>, content: SnapshotContent): Promise<Snapshot> {
    const snapshot = this.#withTimestamp(meta);
    try {
      // Prefer a root file also when pages are damaged, because writing a full snapshot would have to read those pages.
      const wantsRoots =
        this.#needsPageFile(content.size) || this.pages?.isDamaged === true || this.#isCopyTooLarge(content.size);
      const stored = wantsRoots && (await this.pages!.isAtPath()) ? await content.writeToPageFile?.() : undefined;
      if (stored !== undefined) await this.#writeRootFile(snapshot, stored);
      else await this.#writeFullSnapshot(snapshot, content.size, content.pieces());
      await this.#publish(snapshot);
    } catch (error) {
      await this.#removeUnfinished(snapshot);
      throw error;
    }
    // Outside of the `try`: the snapshot is complete now, and `#removeUnfinished` would remove its `.meta` file.
    await this.finishPublish();
    return snapshot;
  }

  #needsPageFile(size: number): boolean {
    return size > (this.pages?.flushBytes ?? Infinity);
  }

  /** Whether the disk is too full for a second copy of the databases, which a root file does not need. */
  #isCopyTooLarge(size: number): boolean {
    if (this.pages?.savesSpace !== true) return false;
    // Only a flush releases the slots of deleted pages, so a full snapshot would leave the page file at its size.
    if (this.roots.names.length > 0) return true;
    return this.pages.file.file.freeBytes() < size + Math.min(MIN_FREE_BYTES, size);
  }

  async #writeFullSnapshot(snapshot: Snapshot, size: number, pieces: Iterable<Uint8Array>): Promise<void> {
    const file = await this.#createTemporary(snapshot, size);
    try {
      for (const piece of pieces) await file.push(piece);
      await file.finish();
    } finally {
      await file.abandon();
    }
  }

  /** Writes a root file under its temporary name. The caller must protect the slots until this resolves. */
  async #writeRootFile(snapshot: Snapshot, databases: readonly StoredDatabase[]): Promise<void> {
    await this.pages!.sync();
    if (!(await this.pages!.isAtPath()))
      throw new DqliteError('IO', `${this.#path(PAGE_FILE)} was removed or replaced`);
    await this.#writeTemporary(dataFileOf(snapshot), encodeRootFile(databases));
    this.#roots!.add(dataFileOf(snapshot), databases);
    this.#roots!.unpublished.add(dataFileOf(snapshot));
  }

  async #writeTemporary(name: string, bytes: Uint8Array): Promise<void> {
    await writeAndClose(await this.#files.open(this.#temporaryPath(name), { mode: 'create', durable: true }), bytes);
  }

  /** Starts to receive a snapshot of `size` bytes. */
  async receive(
    meta: Omit<Snapshot, 'timestampMs'>,
    size: number,
    { isShared = false, checksSpace = false }: ReceiveOptions = {},
  ): Promise<ReceivedSnapshot> {
    const snapshot = this.#withTimestamp(meta);
    const { pages } = this;
    const isPaged = (isShared || this.#needsPageFile(size)) && (await pages?.isAtPath()) === true;
    if (isShared && !isPaged) throw new Error(`the file "${PAGE_FILE}" was removed or replaced: restart this node`);
    // A full snapshot is compressed, so its size on disk is unknown. Check free space for it only if the previous one hit
    // ENOSPC or pages are damaged.
    if (checksSpace && pages !== undefined && (isPaged || pages.isDamaged || this.#wasDiskFull)) {
      checkSpaceToReceive(pages, size, isPaged);
    }
    if (isPaged) return this.#receivePages(snapshot, pages!);
    this.#wasDiskFull = false;
    const noteFull = (error: unknown): never => {
      this.#wasDiskFull = error instanceof FileError && error.code === 'ENOSPC';
      throw error;
    };
    const file = await this.#createTemporary(snapshot, size);
    const reader = new SnapshotContentReader(discardingSink());
    return {
      snapshot,
      push: async bytes => {
        reader.push(bytes);
        await file.push(bytes).catch(noteFull);
      },
      finish: async () => {
        reader.finish();
        await file.finish().catch(noteFull);
      },
      discard: async () => {
        await file.abandon();
        await this.#removeUnfinished(snapshot);
      },
    };
  }

  #receivePages(snapshot: Snapshot, pages: PageStorage): ReceivedSnapshot {
    const sink = new PageFileSink(pages.file);
    const reader = new SnapshotContentReader(sink);
    let unsyncedBytes = 0;
    let isDiscarded = false;
    let synced = Promise.resolve();
    let finished = Promise.resolve();
    return {
      snapshot,
      push: async bytes => {
        if (isDiscarded) return;
        reader.push(bytes);
        unsyncedBytes += bytes.length;
        if (unsyncedBytes < SYNC_INTERVAL_BYTES) return;
        unsyncedBytes = 0;
        // Keep receiving during one sync. If it fails, so does the sync before the root file.
        await synced;
        synced = pages.sync();
        synced.catch(() => {});
      },
      finish: async () => {
        if (isDiscarded) throw new Error('the snapshot was discarded');
        reader.finish();
        finished = this.#writeRootFile(snapshot, [...sink.databases]).then(() => sink.close());
        await finished;
      },
      discard: async () => {
        isDiscarded = true;
        await finished.catch(() => {});
        sink.close();
        this.#roots!.delete(dataFileOf(snapshot));
        await this.#removeUnfinished(snapshot);
      },
    };
  }

  /** Returns the complete snapshots that need the page file, or whose format is unknown. */
  async rootFiles(): Promise<SnapshotFileName[]> {
    const roots: SnapshotFileName[] = [];
    for (const snapshot of classifySnapshotFiles(this.#directory, await this.#files.list(this.#directory)).complete) {
      if (!(await isFullSnapshot(this.#files, this.#path(dataFileOf(snapshot))))) roots.push(snapshot);
    }
    return roots;
  }

  /** Removes all root files, and then the page file. The newest snapshot must not be one of them. */
  async removePageFile(): Promise<void> {
    const roots = await this.rootFiles();
    // Remove the `.meta` files first. Startup ignores and removes a lone data file if there is a newer snapshot.
    for (const name of [...roots.map(metaFileOf), ...roots.map(dataFileOf), PAGE_FILE, PAGES_SUSPECT_FILE]) {
      await removeIfExists(this.#files, this.#path(name));
      await this.#files.syncDirectory(this.#directory);
    }
  }

  /** Gives a received snapshot its final name. Call `finishPublish` next, or `unpublish` if this rejects. */
  publish({ snapshot }: ReceivedSnapshot): Promise<void> {
    return this.#publish(snapshot);
  }

  /** Removes a snapshot whose `publish` has rejected; durable when it resolves. Can be called again after a failure. */
  async unpublish({ snapshot }: ReceivedSnapshot): Promise<void> {
    // Remove the data file first, because startup would treat a data file without a `.meta` file as damage.
    for (const name of [dataFileOf(snapshot), metaFileOf(snapshot)]) {
      await removeIfExists(this.#files, this.#path(name));
      await this.#files.syncDirectory(this.#directory);
    }
    this.#roots?.delete(dataFileOf(snapshot));
    await this.#removeUnfinished(snapshot);
  }

  /** Makes a new snapshot's name durable, and then removes the oldest ones. Can be called again after a failure. */
  async finishPublish(): Promise<void> {
    await this.#files.syncDirectory(this.#directory);
    await this.removeOld(KEPT_SNAPSHOTS);
  }

  /** Returns the snapshot with a timestamp later than that of every older snapshot. */
  #withTimestamp(snapshot: Omit<Snapshot, 'timestampMs'>): Snapshot {
    this.#lastTimestampMs = Math.max(this.#lastTimestampMs + 1, Math.floor(this.#clock.wallMs()));
    return { ...snapshot, timestampMs: this.#lastTimestampMs };
  }

  async #createTemporary(snapshot: Snapshot, size: number): Promise<SnapshotFile> {
    const path = this.#temporaryPath(dataFileOf(snapshot));
    return new SnapshotFile(await this.#files.open(path, { mode: 'create', durable: true }), size);
  }

  /** Writes the `.meta` file, then renames the already written data file from its temporary to its final name. */
  async #publish(snapshot: Snapshot): Promise<void> {
    const [name, metaName] = [dataFileOf(snapshot), metaFileOf(snapshot)];
    try {
      await this.#writeTemporary(metaName, encodeSnapshotMeta(snapshot));
      await this.#files.rename(this.#temporaryPath(metaName), this.#path(metaName));
      await this.#files.syncDirectory(this.#directory);
      await this.#files.rename(this.#temporaryPath(name), this.#path(name));
    } finally {
      // Unmark the root file even after a failure, so that a leftover temporary file does not keep its slots protected.
      this.#roots?.unpublished.delete(name);
    }
  }

  async #removeUnfinished(snapshot: Snapshot): Promise<void> {
    const [name, metaName] = [dataFileOf(snapshot), metaFileOf(snapshot)];
    await this.#removeOrWarn(this.#temporaryPath(name), this.#temporaryPath(metaName), this.#path(metaName));
  }

  /** Removes all but the newest `kept` snapshots. Never rejects. */
  async removeOld(kept: number): Promise<void> {
    try {
      const names = await this.#files.list(this.#directory);
      const { complete } = classifySnapshotFiles(this.#directory, names);
      const old = complete.slice(0, -kept);
      if (old.length === 0 || (await this.isIntact(complete.at(-1)!))) await this.#remove(old);
    } catch (error) {
      // The new snapshot is complete, so this is only a warning.
      this.#logger.warn({ error: messageOf(error) }, 'older snapshots could not be removed');
    }
  }

  /** Removes the snapshots older than `newest` that have a file in `lost` or that need a page file that was lost. */
  async removeBroken(newest: SnapshotFileName, lost: readonly string[]): Promise<void> {
    const names = [...lost, ...(this.pages?.isDetached === true ? this.#roots!.names : [])];
    const broken = names.map(parseFileName).filter(name => name?.kind === 'snapshot' || name?.kind === 'snapshotMeta');
    const older = broken.filter(snapshot => compareAge(snapshot, newest) < 0);
    if (older.length > 0 && (await this.isIntact(newest))) await this.#remove(older);
  }

  async #remove(snapshots: readonly SnapshotFileName[]): Promise<void> {
    for (const snapshot of snapshots) {
      // Remove the `.meta` file last. A lone data file would never be removed again, and its slots would stay protected.
      const isRemoved = await this.#removeOrWarn(this.#path(dataFileOf(snapshot)));
      if (isRemoved) await this.#removeOrWarn(this.#path(metaFileOf(snapshot)));
    }
    await this.#releaseRemovedRoots();
  }

  /** Releases the root files that are no longer on disk, so that a sweep can free their slots. */
  async #releaseRemovedRoots(): Promise<void> {
    const names = this.#roots?.names.filter(name => !this.#roots!.unpublished.has(name)) ?? [];
    if (names.length === 0) return;
    const listing = await this.#files.list(this.#directory);
    const removed = names.filter(name => !listing.includes(name));
    if (removed.length > 0) await this.#files.syncDirectory(this.#directory);
    for (const name of removed) this.#roots!.delete(name);
  }

  /** Removes files. If a removal fails, logs a warning and returns false instead of rejecting. */
  async #removeOrWarn(...paths: string[]): Promise<boolean> {
    let isRemoved = true;
    for (const path of paths) {
      try {
        await removeIfExists(this.#files, path);
      } catch (error) {
        this.#logger.warn({ file: path, error: messageOf(error) }, 'an obsolete file could not be removed');
        isRemoved = false;
      }
    }
    return isRemoved;
  }

  #temporaryPath(name: string): string {
    return this.#path(formatFileName({ kind: 'temporary', of: name }));
  }

  #path(name: string): string {
    return this.#files.join(this.#directory, name);
  }
}

function checkSpaceToReceive(pages: PageStorage, size: number, isPaged: boolean): void {
  const { file, slots } = pages.file;
  const needed = Math.ceil(size * CONVERSION_SPACE_RATIO);
  const room = file.freeBytes() + (isPaged ? slots.freeCount * PAGE_SIZE : 0);
  if (room >= needed) return;
  pages.isSweepWanted = true;
  const problem = pages.isDamaged ? 'repair' : 'snapshot';
  throw new Error(`the ${problem} needs ${needed} bytes of free disk space, but ${room} are free: enlarge the disk`);
}
