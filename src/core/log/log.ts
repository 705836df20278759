/**
 * The durable log: a node's data directory, with the same files as C dqlite (raft and disk spec section 5). An append is one
 * batch, one write and one sync. The caller has at most one append outstanding (design rules, "One write at a time"), so a crash
 * can tear at most one batch.
 *
 * Entries are appended to successive `open-N` segments. A full segment is closed in the background (`segment-closer.ts`), and the
 * next segment is prepared in advance.
 *
 * Appends, truncations and snapshots share one class, because they change the same segments and must exclude each other.
 *
 * Precondition: no other process writes to the directory (`Files.lock`). Guarantee: after any crash, `open` finds all entries
 * whose `append` has resolved.
 */

import { assert } from '../../base/lib/assert.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { encodeBatchHeader, OPEN_SEGMENT_SIZE, parseFileName, type SnapshotFileName } from '../disk-format/index.ts';
import { FileError, isOutOfResources } from '../../base/host/types.ts';
import type { DirectoryLock, FileErrorCode, Files } from '../../base/host/types.ts';
import { encodeConfiguration } from '../raft/index.ts';
import type { Configuration, RaftEntry, LogIndex, LoadedState, ServerId, Term } from '../raft/index.ts';
import type { StoredDatabase, StoredVersion } from '../pages/index.ts';
import { dataChecksum, CHECKSUM_SLICE_BYTES } from './segment-writer.ts';
import { loadDirectory, type LoadedDirectory, type LoadOptions } from './load-directory.ts';
import { hasSameEntries, type SegmentLoader } from './load-segments.ts';
import { loadState } from './load-state.ts';
import type { MetadataStore } from './metadata-store.ts';
import { SegmentPreparer } from './segment-preparer.ts';
import { LockedFiles } from './locked-files.ts';
import { isQuarantined, METADATA_FILES, PAGE_FILE, PAGES_SUSPECT_FILE, UNEXPECTED_PREFIX } from './file-names.ts';
import type { PageStorage } from './page-storage.ts';
import { writeProbeFile } from './replace.ts';
import { ReserveFile } from './reserve-file.ts';
import { firstRetainedIndex, ObsoleteSegments, type LogRetention } from './retention.ts';
import { SegmentCloser, type WrittenSegment } from './segment-closer.ts';
import { SegmentLayout, findSegment } from './segment-layout.ts';
import { SegmentReader } from './segment-reader.ts';
import { dataFileOf, metaFileOf } from './snapshot-inventory.ts';
import {
  discardingSink,
  type ReceivedSnapshot,
  type Snapshot,
  type ReceiveOptions,
  type SnapshotContent,
  type SnapshotStore,
  type RestoreSink,
} from './snapshot-store.ts';
import type { SnapshotStream } from './snapshot-data.ts';
import { TimedFiles } from './timed-files.ts';
import { removeNewestFirst, writeClosedSegment } from './truncation.ts';
import { WatchedFiles } from './watched-files.ts';

/** The next segment is prepared when this fraction of the current segment is full. */
const PREPARE_NEXT_FRACTION = 0.25;
/** What the reserve releases beyond the size of a batch: enough for its padding, or for a new segment. */
const RESERVE_STEP_BYTES = 320 * 1024;

/** Without `restore`, the caller must call `readSnapshot` later. Without `pages`, all new snapshots are in C dqlite's format. */
export interface LogOptions extends LoadOptions {
  /** Size of a full segment in bytes. Only tests change it. */
  readonly segmentSize?: number | undefined;
  /** Called before any file is changed. If it rejects, so does `open`, and the directory stays as it was. */
  readonly approve?: ((found: ExistingLog) => Promise<void>) | undefined;
}

/** The contents of a directory that has passed the startup checks, as passed to `approve`. */
export interface ExistingLog {
  /** Access to the directory's files. A file passed to `Log.restoreIfLost` must be written through this object. */
  readonly files: Files;
  readonly isNew: boolean;
  readonly state: LoadedState;
}

/** 'failed' follows a failed append, truncation or snapshot install. Nothing can be appended until `recover` has resolved. */
type LogState = 'idle' | 'appending' | 'failed';

const OPEN_ERROR_HINTS: Readonly<Partial<Record<FileErrorCode, string>>> = {
  EACCES: 'the user running the node must own the directory or have read and write access to it',
  EEXIST: 'specify a directory, or a path that does not exist yet',
  ENOSPC: 'the disk is full: free some space',
};

export class Log {
  readonly timedFiles: TimedFiles;
  readonly reserve: ReserveFile;
  /** Set while the disk is nearly full. Segments are then not filled with zeros in advance. */
  isSpaceLow = false;
  readonly #options: LogOptions;
  readonly #files: LockedFiles;
  readonly #watchedFiles: WatchedFiles;
  /** Maps a file name to the function that rewrites the file if it is lost. Only for files that a new snapshot cannot replace. */
  readonly #restorers = new Map<string, () => Promise<void>>();
  #lastWarnedFileList = '';
  readonly #segmentSize: number;
  readonly #preparer: SegmentPreparer;
  readonly #lock: DirectoryLock;
  readonly #metadata: MetadataStore;
  readonly #snapshots: SnapshotStore;
  readonly #reader: SegmentReader;
  /** All segments that the log needs, in order. The active segment comes last and may be empty. */
  #segments: SegmentLayout[];
  readonly #obsoleteSegments: ObsoleteSegments;
  readonly #segmentCloser: SegmentCloser;
  #activeSegment: WrittenSegment | undefined = undefined;
  #firstIndex: LogIndex;
  #lastIndex: LogIndex;
  #state: LogState = 'idle';
  #isFailedBatchRemoved = false;
  /** Settles when no append is in progress. */
  #lastAppend: Promise<void> = Promise.resolve();
  /** Whether the active segment must be closed: before the current append writes, or else when it has ended. */
  #mustRetireSegment = false;
  /** The `#runRecoverable` step that is in progress or has failed. After a failure, `recover` runs it again. */
  #unfinishedStep: (() => Promise<void>) | undefined = undefined;
  #snapshot: Snapshot | undefined;

  private constructor(
    options: LogOptions,
    {
      files,
      timed,
      watched,
      lock,
    }: { files: LockedFiles; timed: TimedFiles; watched: WatchedFiles; lock: DirectoryLock },
    metadata: MetadataStore,
    snapshots: SnapshotStore,
    snapshot: Snapshot | undefined,
    loaded: SegmentLoader,
  ) {
    this.#options = options;
    this.#files = files;
    this.timedFiles = timed;
    this.reserve = new ReserveFile(files, options.directory);
    this.#watchedFiles = watched;
    for (const name of METADATA_FILES) this.#restorers.set(name, () => metadata.restore());
    snapshots.isIntact = name => this.#isSnapshotIntact(name);
    this.#segmentSize = options.segmentSize ?? OPEN_SEGMENT_SIZE;
    const nextIndex = (): LogIndex => this.#lastIndex + 1;
    this.#preparer = new SegmentPreparer({
      ...options,
      files,
      reserve: this.reserve,
      segmentSize: this.#segmentSize,
      nextIndex,
    });
    this.#lock = lock;
    this.#metadata = metadata;
    this.#snapshots = snapshots;
    this.#snapshot = snapshot;
    this.#reader = new SegmentReader(files, options.directory);
    this.#segments = [...loaded.segments];
    this.#obsoleteSegments = new ObsoleteSegments(files, options.directory, loaded.supersededSegments);
    this.#segmentCloser = new SegmentCloser({ ...options, files }, ({ index }) => {
      this.#segments = this.#segments.filter(segment => segment !== index);
    });
    this.#firstIndex = loaded.firstIndex;
    this.#lastIndex = this.#segments[this.#segments.length - 1]?.lastIndex ?? loaded.firstIndex - 1;
  }

  /** Opens or creates a directory. Rejects with DqliteError DAMAGED, LOCKED or IO. A damaged directory is left unchanged. */
  static async open(options: LogOptions): Promise<Log> {
    const { directory } = options;
    const files = new TimedFiles(options.files, options.clock);
    try {
      await files.makeDirectory(directory);
      const lock = await files.lock(directory);
      try {
        return await Log.#load(options, files, lock);
      } catch (error) {
        await lock.release();
        throw error;
      }
    } catch (error) {
      if (!(error instanceof FileError)) throw error;
      const reason = error.path === directory ? error.message.replace(`${directory}: `, '') : error.message;
      throw new DqliteError('IO', `${directory} cannot be opened: ${reason}`, {
        cause: error,
        hint: OPEN_ERROR_HINTS[error.code],
      });
    }
  }

  static async #load(options: LogOptions, timed: TimedFiles, lock: DirectoryLock): Promise<Log> {
    const { clock, directory, logger } = options;
    if (lock.weakness !== undefined) logger.warn({ directory }, lock.weakness);
    const watched = await WatchedFiles.create(timed, directory);
    const files = new LockedFiles(watched, clock, lock);
    const { approve } = options;
    const approved =
      approve && (async (found: LoadedDirectory) => approve(await summarizeDirectory(files, directory, found)));
    const loaded = await loadDirectory({ ...options, files }, approved);
    const { names, metadata, snapshots, snapshot, damaged: unusable, leftovers, unfinishedIndex, segments } = loaded;
    try {
      // An earlier process may have renamed files without syncing the directory.
      await files.syncDirectory(directory);
      await metadata.rewriteLoaded();
      if (unfinishedIndex > (snapshot?.index ?? 0)) {
        logger.warn({ files: leftovers }, 'an unfinished snapshot was removed: the one before it is used');
      }
      const obsolete = [...names.filter(name => parseFileName(name)?.kind === 'temporary'), ...leftovers];
      for (const name of obsolete) await files.remove(files.join(directory, name));
      // Make the removal durable before anything is appended. If an unfinished snapshot reappeared after a crash, the next
      // startup could not number the entries of open segments, and would fail.
      if (obsolete.length > 0) await files.syncDirectory(directory);
      await segments.finishRecovery(names);
      if (unusable.length > 0) {
        const fields = { files: await snapshots.quarantine(unusable), error: unusable[0]!.error.message };
        logger.warn(fields, 'a damaged snapshot was moved aside; nothing is lost, because the log has all its entries');
      }
      if (names.includes(PAGES_SUSPECT_FILE) && options.restore !== undefined) {
        await files.remove(files.join(directory, PAGES_SUSPECT_FILE));
      }
      return new Log(options, { files, timed, watched, lock }, metadata, snapshots, snapshot, segments);
    } catch (error) {
      await metadata.close();
      await snapshots.closePages(true);
      throw error;
    }
  }

  /** Whether the directory has no entries, no snapshot and no vote. An interrupted `bootstrap` may have stored term 1. */
  get isNew(): boolean {
    return isNewDirectory(this.#metadata, this.#snapshot, this.#segments);
  }

  /** Why the log has stopped closing full segments until the next start; undefined if it has not. */
  get segmentCloseFailure(): string | undefined {
    return this.#segmentCloser.permanentFailure;
  }

  /** The newest snapshot. */
  get snapshot(): Snapshot | undefined {
    return this.#snapshot;
  }

  /** The page file, if it is open. */
  get pages(): PageStorage | undefined {
    return this.#snapshots.pages;
  }

  /** The databases of the newest snapshot, if it is a root file and the page file is open. */
  get storedDatabases(): readonly StoredDatabase[] | undefined {
    return this.#snapshot && this.#snapshots.databasesOf(this.#snapshot);
  }

  /** The versions that the root files refer to. */
  get rootVersions(): StoredVersion[] {
    return this.#snapshots.roots.versions;
  }

  /** Lists the directory, with the root files whose slots are still protected. The removal of any other file is durable. */
  async listFiles(): Promise<string[]> {
    const names = await this.#files.list(this.#options.directory);
    await this.#files.syncDirectory(this.#options.directory);
    return [...new Set([...names, ...this.#snapshots.roots.names])];
  }

  /** Makes the next start verify all pages. Rejects with `FileError`. */
  async markPagesSuspect(): Promise<void> {
    await (await this.#files.open(this.#path(PAGES_SUSPECT_FILE), { mode: 'create' })).close();
    await this.#files.syncDirectory(this.#options.directory);
  }

  /**
   * Replaces the root files with a snapshot in C dqlite's format and removes the page file. Returns whether there were any root
   * files. `onProgress` is called with 0 before anything is written, and may reject to cancel the conversion.
   */
  async convertSnapshot(onProgress: (done: number, total: number) => void | Promise<void>): Promise<boolean> {
    assert(this.pages === undefined, 'a snapshot is converted offline');
    const roots = await this.#snapshots.rootFiles();
    const newest = this.#snapshot;
    if (newest !== undefined && roots.map(dataFileOf).includes(dataFileOf(newest))) {
      await this.#copySnapshot(newest, onProgress);
    } else if (newest !== undefined && roots.length > 0) {
      // Verify the newest snapshot before removing the root files: if it is damaged, only they may be able to rebuild it.
      await this.readSnapshot(discardingSink());
    }
    await this.#snapshots.removePageFile();
    return roots.length > 0;
  }

  async #copySnapshot(
    snapshot: Snapshot,
    onProgress: (done: number, total: number) => void | Promise<void>,
  ): Promise<void> {
    const stream = await this.openSnapshot();
    let copy: ReceivedSnapshot | undefined;
    try {
      let done = 0;
      await onProgress(done, stream.size);
      copy = await this.receiveSnapshot(snapshot, stream.size);
      for await (const chunk of stream.chunks()) {
        await copy.push(chunk);
        await onProgress((done += chunk.length), stream.size);
      }
      await copy.finish();
    } catch (error) {
      await copy?.discard();
      throw error;
    } finally {
      await stream.close();
    }
    await this.#snapshots.publish(copy);
    await this.#snapshots.finishPublish();
    this.#snapshot = copy.snapshot;
  }

  get lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  /** The index of the oldest entry on disk; `lastIndex + 1` if there is none. */
  get firstIndex(): LogIndex {
    return this.#firstIndex;
  }

  get term(): Term {
    return this.#metadata.term;
  }

  /** Initializes this empty directory as the first member of a new cluster (raft and disk spec section 5.5). */
  async bootstrap(configuration: Configuration): Promise<void> {
    assert(this.isNew, 'only a new directory can be bootstrapped');
    if (this.#metadata.term < 1) await this.#metadata.store(1, undefined);
    await this.append([{ term: 1, type: 'change', data: encodeConfiguration(configuration) }]);
    this.#retireActiveSegment();
    await this.#segmentCloser.idle;
  }

  /** Returns the state that the consensus core starts with. Reads the configurations in the log. */
  async loadState(): Promise<LoadedState> {
    const { term, vote } = this.#metadata;
    return loadState({
      directory: this.#options.directory,
      term,
      vote,
      snapshot: this.#snapshot,
      firstIndex: this.#firstIndex,
      segments: this.#segments,
      readEntry: async index => (await this.readEntries(index, index, 1))[0]!,
    });
  }

  /** Reads the newest snapshot. Rejects with DqliteError DAMAGED. */
  async readSnapshot(sink: RestoreSink): Promise<void> {
    assert(this.snapshot !== undefined, 'there is no snapshot');
    await this.#snapshots.read(this.snapshot, sink);
  }

  async storeTermAndVote(term: Term, vote: ServerId | undefined): Promise<void> {
    await this.#metadata.store(term, vote);
    await this.checkDirectory();
  }

  /** Rejects with DqliteError IO if the directory was deleted or replaced while it is in use. */
  async checkDirectory(): Promise<void> {
    if (this.#files.isCheckDue) await this.#files.check();
  }

  /**
   * Waits for the running append, reads a page, and writes a file as a new segment is written. Resolves with the free bytes on
   * the disk, including the reserve. Only one call may run at a time. Rejects with `FileError`, or like `checkDirectory`.
   */
  async probeDisk(): Promise<number> {
    const { directory } = this.#options;
    await this.#lastAppend.catch(() => {});
    await this.pages?.probeRead();
    await writeProbeFile(this.#files, directory);
    return (await this.freeBytes()) + this.reserve.bytes;
  }

  /** Resolves with the free bytes on the disk, or with Infinity if they are unknown. Rejects with `FileError`. */
  freeBytes(): Promise<number> {
    return this.timedFiles.freeBytes(this.#options.directory);
  }

  /** Makes `checkFiles` call `restore` if another process removes or changes the file. Write the file only via `ExistingLog.files`. */
  restoreIfLost(name: string, restore: () => Promise<void>): void {
    this.#watchedFiles.watch(name);
    this.#restorers.set(name, restore);
  }

  /**
   * Looks for files that another process has removed, replaced or added, and makes the repairs that need no new snapshot. Only
   * one call may run at a time. Rejects with `FileError`, or like `checkDirectory`.
   */
  async checkFiles(): Promise<void> {
    const { directory, logger } = this.#options;
    await this.pages?.isAtPath();
    await this.#watchedFiles.inspect(name => this.#isSegmentUnchanged(name).catch(() => false));
    await this.#checkOpenFiles();
    const { lost, unexpected } = this.#watchedFiles;
    const files = [...lost, ...unexpected];
    if (files.length > 0 && files.join() !== this.#lastWarnedFileList) {
      logger.warn({ lost, unexpected }, 'another program changed files in the data directory: the node repairs it');
    }
    this.#lastWarnedFileList = files.join();
    for (const name of unexpected) await this.#files.rename(this.#path(name), this.#path(UNEXPECTED_PREFIX + name));
    if (unexpected.length > 0) await this.#files.syncDirectory(directory);
    await this.#preparer.discardIfListed(lost);
    if (this.#snapshot !== undefined) await this.#snapshots.removeBroken(this.#snapshot, lost);
    if (lost.length === 0) return;
    // Closing a lost segment restores it from its still-open file descriptor.
    if (this.#activeSegment === undefined || !this.#watchedFiles.isLost(this.#activeSegment.writer.name))
      this.#segmentCloser.retry();
    else this.#retireSoon();
    await this.#segmentCloser.idle;
    await this.#obsoleteSegments.remove();
    for (const [name, restore] of this.#restorers) if (this.#watchedFiles.isLost(name)) await restore();
  }

  /** Returns whether a closed segment's content is intact. This keeps a mere `touch` from causing a repair that drops entries. */
  async #isSegmentUnchanged(name: string): Promise<boolean> {
    const segment = this.#segments.find(other => other.name === name);
    if (segment === undefined || parseFileName(name)?.kind !== 'closed') return false;
    const file = await this.#files.open(this.#path(name), { mode: 'read' });
    return hasSameEntries(segment, file).finally(() => file.close());
  }

  /** Checks the content of files that the node keeps writing, because their timestamps cannot reveal another process's writes. */
  async #checkOpenFiles(): Promise<void> {
    const { pages } = this;
    if (pages !== undefined && this.#watchedFiles.wasWritten(PAGE_FILE)) pages.isEndCheckDue = true;
    const active = this.#activeSegment;
    if (active === undefined || this.#state === 'failed' || !this.#watchedFiles.wasWritten(active.writer.name)) return;
    if (await active.writer.areBatchesIntact()) return;
    await active.index.pendingRename;
    this.#watchedFiles.markLost(active.index.name);
  }

  /** The lost or unexpected files that could make a restart fail or miss data, as of the last `checkFiles`. */
  get misplacedFiles(): string[] {
    const { lost, unexpected } = this.#watchedFiles;
    return [...(this.#isPageFileLost ? [PAGE_FILE] : []), ...lost, ...unexpected];
  }

  /** The damaged or unexpected files that were renamed and are still in the directory, as of the last `checkFiles`. */
  get quarantinedFiles(): string[] {
    return this.#watchedFiles.names.filter(isQuarantined);
  }

  /** Whether a restart would be unable to read the newest snapshot. Taking a new snapshot repairs this. */
  get isSnapshotLost(): boolean {
    const snapshot = this.#snapshot;
    if (snapshot === undefined) return false;
    return (
      this.#isPageFileLost ||
      this.#watchedFiles.isLost(dataFileOf(snapshot)) ||
      this.#watchedFiles.isLost(metaFileOf(snapshot))
    );
  }

  get #isPageFileLost(): boolean {
    return this.pages?.isDetached === true && this.storedDatabases !== undefined;
  }

  /** The last index of the newest lost closed segment, or 0. Removing the log up to this index repairs the loss. */
  get lastLostIndex(): LogIndex {
    const { lost } = this.#watchedFiles;
    const closed = lost.map(parseFileName).filter(name => name?.kind === 'closed');
    return Math.max(
      0,
      ...closed.map(({ last }) => last).filter(last => last >= this.#firstIndex && last <= this.#lastIndex),
    );
  }

  async #isSnapshotIntact(snapshot: SnapshotFileName): Promise<boolean> {
    if (this.#snapshots.databasesOf(snapshot) !== undefined && !(await this.pages!.isAtPath())) return false;
    return this.#watchedFiles.areIntact([dataFileOf(snapshot), metaFileOf(snapshot)]);
  }

  /**
   * Appends entries as one batch, which is durable when the promise resolves. On rejection, none of the entries is in the
   * log, and nothing can be appended until `recover` has resolved. The next startup may still find the entries, unless
   * `isFailedBatchRemoved` is true. Rejects with `FileError`, or with DqliteError IO if the directory was deleted or
   * replaced. `mayBlock` is called just before the write, and returns whether the write may block this thread (see `File`).
   */
  append(entries: readonly RaftEntry[], mayBlock = (): boolean => false): Promise<void> {
    assert(this.#state === 'idle', this.#state === 'failed' ? 'an append has failed' : 'one append at a time');
    this.#state = 'appending';
    return (this.#lastAppend = this.#append(entries, mayBlock));
  }

  /** Whether the batch of the last failed `append` was removed from the disk completely. */
  get isFailedBatchRemoved(): boolean {
    return this.#isFailedBatchRemoved;
  }

  /** Makes the log writable after a failed `append`, `truncate` or `installSnapshot`: finishes or undoes it, and opens a segment. */
  async recover(): Promise<void> {
    assert(this.#state === 'failed', 'nothing has failed');
    try {
      await this.#recover();
    } catch (error) {
      // The unfinished step may have succeeded, and marked the log as idle.
      this.#state = 'failed';
      if (!(await this.#releaseReserve(error, 0))) throw error;
      await this.recover();
    }
  }

  /** Frees space for `bytes` if the error means a full disk and the reserve has them. Resolves with whether to retry. */
  async #releaseReserve(error: unknown, bytes: number): Promise<boolean> {
    const isFull = error instanceof FileError && error.code === 'ENOSPC';
    return isFull && bytes <= this.reserve.bytes && this.reserve.release(bytes + RESERVE_STEP_BYTES);
  }

  async #recover(): Promise<void> {
    if (this.#unfinishedStep !== undefined) {
      await this.#unfinishedStep();
      this.#unfinishedStep = undefined;
    } else if (this.#activeSegment !== undefined) {
      await this.#activeSegment.writer.repair();
      this.#retireActiveSegment();
      await this.#segmentCloser.idle;
    }
    this.#activeSegment = await this.#activateNextSegment();
    this.#state = 'idle';
  }

  /**
   * Removes the entries from `from` on; durable when it resolves. The entries must not be committed. If it rejects,
   * with `FileError` or DqliteError, nothing can be appended until `recover` has resolved.
   */
  async truncate(from: LogIndex): Promise<void> {
    assert(this.#state === 'idle', 'a truncation waits for appends');
    assert(from >= this.#firstIndex && from > (this.#snapshot?.index ?? 0), `entry ${from} cannot be removed`);
    await this.#runRecoverable(() => this.#truncate(from));
  }

  async #truncate(from: LogIndex): Promise<void> {
    await this.#closeAllSegments();
    // Discard the prepared segment, because its file name encodes an index after the removed entries (`segment-preparer.ts`).
    await this.#preparer.discard();
    const { directory } = this.#options;
    const cut = this.#segments.filter(({ lastIndex }) => lastIndex >= from);
    const kept = this.#segments.filter(({ lastIndex }) => lastIndex < from);
    const first = cut[0];
    if (first !== undefined && first.firstIndex < from) {
      const entries = await this.readEntries(first.firstIndex, from - 1, Infinity);
      kept.push(await writeClosedSegment(this.#files, directory, first.firstIndex, entries));
    }
    this.#segments = kept;
    this.#lastIndex = Math.min(this.#lastIndex, from - 1);
    const names = cut.map(({ name }) => name);
    await this.#runRecoverable(async () => {
      // Wait for the reads of these segments only now, when no further one can start.
      for (const segment of cut) await this.#reader.forget(segment);
      await removeNewestFirst(this.#files, directory, names);
    });
  }

  /** Runs a step that must succeed before anything else is written. If it fails, `recover` runs it again. */
  async #runRecoverable(step: () => Promise<void>): Promise<void> {
    this.#state = 'appending';
    this.#unfinishedStep = step;
    const done = step().then(
      () => {
        this.#unfinishedStep = undefined;
        this.#state = 'idle';
      },
      (error: unknown) => {
        this.#state = 'failed';
        throw error;
      },
    );
    this.#lastAppend = done;
    await done;
  }

  /**
   * Reads entries from the disk: at least one, then as many as fit in `maxBytes` of data. Rejects with DqliteError
   * DAMAGED if a file is missing or was changed, with `FileError` if it cannot be read.
   */
  readEntries(first: LogIndex, last: LogIndex, maxBytes: number): Promise<RaftEntry[]> {
    return this.#reader.readRange(index => this.#segmentOf(index), first, last, maxBytes);
  }

  /**
   * Writes a snapshot of the state at `index`, then removes the entries that `retention` does not keep. Appends can
   * continue meanwhile. If it rejects, with `FileError` or DqliteError IO, the older snapshots are still there.
   */
  async writeSnapshot(
    snapshot: Omit<Snapshot, 'timestampMs'>,
    content: SnapshotContent,
    retention: LogRetention,
  ): Promise<void> {
    assert(snapshot.index <= this.#lastIndex, 'a snapshot covers only entries that are on disk');
    await this.#closeSegmentsForSnapshot();
    this.#snapshot = await this.#snapshots.write(snapshot, content);
    await this.removeEntries(retention);
  }

  /** Sends appends that are not being written yet to a new segment, so that a snapshot covers whole segments. */
  endSegment(): void {
    if (this.#activeSegment?.index.isEmpty === false) this.#retireSoon();
  }

  /** Removes the entries before the newest snapshot that `retention` does not keep. Appends can continue meanwhile. */
  async removeEntries({ after = 0, ...retention }: LogRetention): Promise<void> {
    if (this.#snapshot !== undefined && !(await this.#isSnapshotIntact(this.#snapshot))) return;
    const sizeOf = (index: LogIndex): number => this.#segmentOf(index).locate(index).size;
    // Entries are removed in whole segments, so round `after` up to the end of its segment.
    const end = this.segmentEndOf(after);
    const kept = { ...retention, after: end };
    const snapshotIndex = this.#snapshot?.index ?? 0;
    const first = firstRetainedIndex(snapshotIndex, kept, this.#firstIndex, sizeOf);
    await this.#removeSegmentsBefore(Math.max(first, Math.min(this.lastLostIndex, snapshotIndex) + 1));
    if (retention.dropsOlderSnapshot === true) await this.#snapshots.removeOld(1);
  }

  /** Returns the last index of the segment that holds an entry, or `index` if no segment holds it. */
  segmentEndOf(index: LogIndex): LogIndex {
    // While a snapshot is being installed, `lastIndex` is already beyond the segments.
    const end = this.#segments.at(-1)?.lastIndex ?? 0;
    return index < this.#firstIndex || index > end ? index : this.#segmentOf(index).lastIndex;
  }

  /** Whether an entry can be removed without another snapshot. */
  isRemovable(index: LogIndex): boolean {
    const end = this.#snapshot?.index ?? 0;
    return index <= end && this.segmentEndOf(index) <= end;
  }

  /** Starts to receive a snapshot of `size` bytes from another node. Several can be received at the same time. */
  receiveSnapshot(
    snapshot: Omit<Snapshot, 'timestampMs'>,
    size: number,
    options?: ReceiveOptions,
  ): Promise<ReceivedSnapshot> {
    return this.#snapshots.receive(snapshot, size, options);
  }

  /**
   * Replaces the log by a snapshot that was received completely: removes all entries. Call this only if the log does
   * not have the entry that the snapshot ends with, and append nothing meanwhile. If it rejects, with `FileError` or
   * DqliteError, either nothing has changed, or nothing can be appended until `recover` has resolved.
   */
  async installSnapshot(received: ReceivedSnapshot): Promise<void> {
    const { index } = received.snapshot;
    assert(this.#state === 'idle' && index > (this.#snapshot?.index ?? 0), 'an installed snapshot is newer');
    // Entries from `index` on conflict with the leader's log, so they are uncommitted, and the snapshot covers all
    // earlier entries. A crash after this truncation therefore loses nothing.
    if (this.#lastIndex >= index) await this.truncate(Math.max(index, this.#firstIndex));
    await this.#runRecoverable(() => this.#closeAllSegments());
    try {
      await this.#runRecoverable(() => this.#snapshots.publish(received));
    } catch (error) {
      // The snapshot may already have its final name. `recover` removes it before anything else is written.
      this.#unfinishedStep = () => this.#snapshots.unpublish(received);
      throw error;
    }
    this.#snapshot = received.snapshot;
    this.#lastIndex = index;
    await this.#runRecoverable(async () => {
      await this.#snapshots.finishPublish();
      await this.#removeSegmentsBefore(index + 1);
      this.#firstIndex = index + 1;
    });
  }

  /** Opens the newest snapshot to send it to another node. The caller must close it. `mayShare` allows omitting shared pages. */
  openSnapshot(mayShare = false): Promise<SnapshotStream> {
    assert(this.snapshot !== undefined, 'there is no snapshot');
    return this.#snapshots.open(this.snapshot, mayShare);
  }

  /** Returns the total data size, in bytes, of the entries after `index`. */
  bytesAfter(index: LogIndex): number {
    return this.#segments.reduce((sum, segment) => sum + segment.bytesFrom(index + 1), 0);
  }

  /** Closes the directory. All open segments are closed first, unless writing has failed. */
  async close(): Promise<void> {
    await this.#lastAppend.catch(() => {});
    try {
      await this.reserve.release(Infinity);
      if (this.#state === 'idle') this.#retireActiveSegment();
      await this.#segmentCloser.idle;
      await this.#preparer.discard();
      await this.#activeSegment?.writer.abandon();
      await this.#segmentCloser.abandon();
      await this.#reader.close();
      await this.#metadata.close();
      await this.#snapshots.closePages();
    } finally {
      await this.#lock.release();
    }
  }

  /** Writes one batch. Kept as a single function, because each extra promise adds latency to every commit. */
  async #append(entries: readonly RaftEntry[], mayBlock: () => boolean): Promise<void> {
    // Let the caller finish its turn first: it sends the entries to followers, which then write them at the same time.
    await Promise.resolve();
    const data = entries.map(entry => entry.data);
    const dataSize = data.reduce((sum, piece) => sum + piece.length, 0);
    const reservedBytes = this.reserve.bytes;
    try {
      const checksum = dataSize > CHECKSUM_SLICE_BYTES ? await dataChecksum(data, this.#options.clock) : undefined;
      const header = encodeBatchHeader(entries, checksum);
      const size = header.length + dataSize;
      if (this.#mustRetireSegment || this.#activeSegment?.writer.isTooFullFor(size) === true) {
        // Wait until older segments are closed. Otherwise open files would pile up on a slow disk.
        const previous = this.#segmentCloser.idle;
        this.#retireActiveSegment();
        await previous;
      }
      this.#activeSegment ??= await this.#activateNextSegment();
      const { writer, index } = this.#activeSegment;
      const { batchOffset } = writer;
      await writer.write(header, data, mayBlock());
      if (this.#files.isCheckDue) await this.#files.check();
      index.beginBatch(batchOffset);
      let offset = batchOffset + header.length;
      for (const entry of entries) {
        index.add(entry.term, entry.type, offset, entry.data.length);
        offset += entry.data.length;
      }
      index.end = writer.usedBytes;
      this.#lastIndex += entries.length;
      if (writer.usedBytes > this.#segmentSize * PREPARE_NEXT_FRACTION) this.#preparer.prepare(!this.isSpaceLow);
    } catch (error) {
      this.#isFailedBatchRemoved = isOutOfResources(error) && (await this.#removeFailedBatch());
      // A snapshot may have released the reserve during this attempt.
      const hasMoreSpace = this.reserve.bytes < reservedBytes;
      if (this.#isFailedBatchRemoved && (hasMoreSpace || (await this.#releaseReserve(error, dataSize))))
        return this.#append(entries, mayBlock);
      this.#state = 'failed';
      throw error;
    }
    this.#state = 'idle';
    if (this.#mustRetireSegment) this.#retireActiveSegment();
  }

  /** Removes a failed batch from the disk, and returns whether that worked. The batch may be complete if only its padding did not fit. */
  async #removeFailedBatch(): Promise<boolean> {
    try {
      await this.#activeSegment?.writer.repair();
      // The retry can need the space that the reserve is releasing.
      await this.reserve.waitUntilIdle();
      return true;
    } catch {
      return false;
    }
  }

  #segmentOf(index: LogIndex): SegmentLayout {
    assert(index >= this.#firstIndex && index <= this.#lastIndex, `entry ${index} is not in the log`);
    return findSegment(this.#segments, index);
  }

  /** Makes the prepared segment the active one. Creates it if there is none. */
  async #activateNextSegment(): Promise<WrittenSegment> {
    // An open segment does not record its indexes: startup numbers its entries from the end of the last closed segment.
    // If all closed segments end before the snapshot, those indexes would be wrong, so remove the closed segments first.
    const { lastIndex } = this.#obsoleteSegments;
    const isAlone = this.#segments.length === 0 && lastIndex > 0;
    if (isAlone && lastIndex < (this.#snapshot?.index ?? 0)) await this.#obsoleteSegments.remove();
    const writer = await this.#preparer.take();
    const index = new SegmentLayout(writer.name, this.#lastIndex + 1);
    this.#segments.push(index);
    return { writer, index };
  }

  #retireSoon(): void {
    if (this.#state === 'idle') this.#retireActiveSegment();
    else this.#mustRetireSegment = true;
  }

  /** Closes the active segment in the background, or removes it if it is empty. */
  #retireActiveSegment(): void {
    this.#mustRetireSegment = false;
    const active = this.#activeSegment;
    this.#activeSegment = undefined;
    if (active !== undefined) this.#segmentCloser.add(active);
    else this.#segmentCloser.retry();
  }

  /**
   * Closes the active segment, so that all entries so far are in closed segments. This must precede a snapshot: an open segment
   * does not record its indexes, and startup assumes that its entries follow the snapshot.
   */
  async #closeSegmentsForSnapshot(): Promise<void> {
    if (this.#activeSegment?.index.isEmpty === true) {
      this.#segmentCloser.retry();
    } else {
      this.#mustRetireSegment = true;
      // Prepare the next segment now, so that the next append need not wait for it.
      this.#preparer.prepare();
    }
    while (this.#mustRetireSegment && this.#state === 'appending') await this.#lastAppend.catch(() => {});
    if (this.#mustRetireSegment && this.#state === 'idle') this.#retireActiveSegment();
    this.#mustRetireSegment = false;
    await this.#segmentCloser.idle;
    const failed =
      this.#state === 'failed' && this.#activeSegment?.index.isEmpty === false ? this.#activeSegment : undefined;
    this.#throwIfStillOpen(failed ?? this.#segmentCloser.oldest);
  }

  /** Closes all open segments, and rejects if one stays open. Nothing may be appended meanwhile. */
  async #closeAllSegments(): Promise<void> {
    this.#retireActiveSegment();
    await this.#segmentCloser.idle;
    this.#throwIfStillOpen(this.#segmentCloser.oldest);
  }

  #throwIfStillOpen(open: WrittenSegment | undefined): void {
    if (open === undefined) return;
    throw new DqliteError('IO', `${this.#path(open.index.name)} could not be closed`, {
      hint: 'repair the disk, then restart this node',
      cause: this.#segmentCloser.error,
    });
  }

  async #removeSegmentsBefore(first: LogIndex): Promise<void> {
    for (;;) {
      const segment = this.#segments[0];
      if (segment === undefined || segment.lastIndex >= first || segment === this.#activeSegment?.index) break;
      this.#segments.shift();
      this.#firstIndex = this.#segments[0]?.firstIndex ?? this.#lastIndex + 1;
      await this.#reader.forget(segment);
      this.#obsoleteSegments.add({ name: segment.name, first: segment.firstIndex, last: segment.lastIndex });
    }
    try {
      await this.#obsoleteSegments.remove();
    } catch (error) {
      this.#options.logger.warn({ error: messageOf(error) }, 'obsolete log segments could not be removed');
    }
  }

  #path(name: string): string {
    return this.#files.join(this.#options.directory, name);
  }
}

function isNewDirectory(
  { term, vote }: MetadataStore,
  snapshot: Snapshot | undefined,
  segments: readonly SegmentLayout[],
): boolean {
  return term <= 1 && vote === undefined && snapshot === undefined && segments.length === 0;
}

async function summarizeDirectory(files: Files, directory: string, loaded: LoadedDirectory): Promise<ExistingLog> {
  const { metadata, snapshot } = loaded;
  const { firstIndex, segments } = loaded.segments;
  const reader = new SegmentReader(files, directory);
  const readEntry = async (index: LogIndex): Promise<RaftEntry> =>
    (await reader.read([{ segment: findSegment(segments, index), index }]))[0]!;
  try {
    const { term, vote } = metadata;
    const state = await loadState({ directory, term, vote, snapshot, firstIndex, segments, readEntry });
    return { files, isNew: isNewDirectory(metadata, snapshot, segments), state };
  } finally {
    await reader.close();
  }
}
