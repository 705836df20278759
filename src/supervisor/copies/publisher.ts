/** Keeps the copies at the replicated paths up to date, and detects writes to them by other programs. */

import { messageOf } from '../../base/lib/errors.ts';
import { maySucceedLater } from '../../base/lib/retryable.ts';
import { FileCatalog } from '../catalog.ts';
import { CommitWatch } from './commit-watch.ts';
import { CopyRecord } from './copy-record.ts';
import { headerOf, hasContent } from '../../drivers/sync/file-header.ts';
import { importOrVerify, requireClosed } from './first-start.ts';
import { changedOriginalsMessage, ImportedOriginals } from './imported-originals.ts';
import { HOOK_ADVICE } from '../replication-check.ts';
import type { FilesOptions } from '../options.ts';
import type { ReplicatedFile } from '../patterns.ts';
import { FileChanged, PublishedFile } from './published-file.ts';

const CHECK_INTERVAL_MS = 1000;
/** The offset of the change counter in the file header. It changes when SQLite writes, but not while the file is being copied. */
const CHANGE_COUNTER_OFFSET = 24;
/** The other nodes may be stopping too, so an exiting process waits only briefly for a leader. */
const EXIT_TIMEOUT_MS = 2000;
/** The interval between rounds is at least this multiple of a round's duration, so that large databases do not saturate the disk. */
const THROTTLE_FACTOR = 10;
/** How often to look for files that have appeared since the last round. */
const SEARCH_INTERVAL_MS = 5000;
/** How often to look for copies to remove if publishing is off. */
const CLEANUP_INTERVAL_MS = 30_000;
/** The maximum number of `CommitWatch`es, each of which holds a connection. Unwatched databases are copied after any commit. */
const MAX_WATCHES = 256;

export interface PublishOptions extends FilesOptions {
  /** The maximum age of a copy. Undefined turns publishing off, but writes to the paths are still detected. */
  readonly maxAgeMs: number | undefined;
  /** Called once, when something else has written to a replicated path. */
  onChanged(error: FileChanged): void;
}

interface PublishedDatabase {
  readonly database: string;
  file: PublishedFile;
  readonly watch: CommitWatch | undefined;
  /** The result of `watch.version()` just before the latest copy was made. */
  version?: string | undefined;
  /** Whether the previous check found an unknown file. */
  isSuspect?: boolean;
  queue: Promise<unknown>;
}

/** Resolves once all files are current, and then keeps them within their maximum age. */
export async function publishFiles(options: PublishOptions): Promise<FilePublisher> {
  const publisher = await FilePublisher.open(options);
  try {
    await publisher.refresh();
  } catch (error) {
    await publisher.close();
    throw error;
  }
  publisher.start();
  return publisher;
}

export class FilePublisher {
  /** Files without a database. `backups` were written by the application through `node:fs`; `foreign` are the rest. */
  orphanFiles: { readonly foreign: readonly string[]; readonly backups: readonly string[] } = {
    foreign: [],
    backups: [],
  };
  /** The originals of imported files that were written after the import. */
  changedOriginals: readonly string[] = [];
  readonly #originals: ImportedOriginals;
  readonly #options: PublishOptions;
  readonly #catalog: FileCatalog;
  readonly #entries = new Map<string, PublishedDatabase>();
  /** The change counters of files that have no database, as of the previous search. */
  #orphanChangeCounters = new Map<string, number>();
  #lastSearchMs = Date.now();
  readonly #timers = new Map<unknown, NodeJS.Timeout>();
  #deletionQueue: Promise<unknown> = Promise.resolve();
  #isFailing = false;
  #isStopped = false;

  static async open(options: PublishOptions): Promise<FilePublisher> {
    return new FilePublisher(options, await FileCatalog.open(options));
  }

  private constructor(options: PublishOptions, catalog: FileCatalog) {
    this.#options = options;
    this.#catalog = catalog;
    this.#originals = new ImportedOriginals(options.node.directory);
  }

  start(): void {
    const { maxAgeMs } = this.#options;
    const roundMs = maxAgeMs === undefined ? CLEANUP_INTERVAL_MS : maxAgeMs / 2;
    this.#repeat(roundMs, roundMs, () => this.#publishRound());
    this.#repeat(SEARCH_INTERVAL_MS, SEARCH_INTERVAL_MS, () => this.#findNewFiles());
    this.#repeat(CHECK_INTERVAL_MS, CHECK_INTERVAL_MS, () => this.#checkFiles());
    this.#repeat(0, CHECK_INTERVAL_MS, () => this.#checkOriginals());
  }

  #repeat(delayMs: number, periodMs: number, work: () => Promise<void>): void {
    const run = async (): Promise<void> => {
      const startMs = performance.now();
      const isDone = await work().then(
        () => true,
        (error: unknown) => this.#handleFailure(error),
      );
      const tookMs = performance.now() - startMs;
      this.#repeat(isDone ? Math.max(periodMs, THROTTLE_FACTOR * tookMs) - tookMs : periodMs, periodMs, work);
    };
    if (!this.#isStopped) this.#timers.set(work, setTimeout(() => void run(), delayMs).unref());
  }

  #handleFailure(error: unknown): false {
    if (this.#isStopped) return false;
    if (error instanceof FileChanged) {
      this.#stop();
      this.#options.onChanged(error);
    } else if (!this.#isFailing) {
      this.#options.report(
        `dqlite-node cannot update the database files, so they are getting older: ${messageOf(error)}`,
      );
    }
    this.#isFailing = true;
    return false;
  }

  async #publishRound(): Promise<void> {
    // Skip recent copies, because another process of this machine may have just published them.
    await this.#refreshAll((this.#options.maxAgeMs ?? 0) / 4);
    if (this.#isFailing) this.#options.report('dqlite-node has updated the database files');
    this.#isFailing = false;
  }

  /** Verifies files that are `unknown` in two consecutive checks. At the first, the application may still be copying a template. */
  async #checkFiles(): Promise<void> {
    for (const [database, entry] of this.#entries) {
      const wasSuspect = entry.isSuspect;
      entry.isSuspect = entry.file.record.state === 'unknown';
      if (wasSuspect && entry.isSuspect)
        await this.#ignoreErrorIfDeleted(database, () => entry.file.verify(this.#catalog));
    }
  }

  async #checkOriginals(): Promise<void> {
    const reported = new Set(this.changedOriginals);
    this.changedOriginals = await this.#originals.findChanged();
    for (const file of this.changedOriginals)
      if (!reported.has(file)) this.#options.report(`dqlite-node: ${changedOriginalsMessage([file])}`);
  }

  /** Forgets the databases that any process has deleted, and removes their copies. */
  #applyDeletions(): Promise<void> {
    const work = async (): Promise<void> => {
      for (const database of await this.#catalog.newDeletions()) {
        const entry = this.#entries.get(database);
        this.#entries.delete(database);
        void entry?.queue.then(() => entry.watch?.close());
        const file = this.#options.files.fileOf(database);
        if (file !== undefined) await this.#discardDeleted([{ database, file }]);
      }
    };
    const done = this.#deletionQueue.then(work);
    this.#deletionQueue = done.catch(() => {});
    return done;
  }

  async #discardDeleted(files: readonly ReplicatedFile[]): Promise<void> {
    for (const dbFile of await this.#catalog.filterDeleted(files))
      await new PublishedFile(this.#options, dbFile).discard();
  }

  /** Runs `work` on a database's file, and ignores its failure if the database was deleted meanwhile. */
  async #ignoreErrorIfDeleted(database: string, work: () => Promise<void>): Promise<void> {
    const entry = this.#entries.get(database);
    try {
      await work();
    } catch (error) {
      if (!maySucceedLater(error)) await this.#applyDeletions();
      if (this.#entries.get(database) === entry) throw error;
    }
  }

  /** Whether the cluster has the database now. If it was deleted, this also removes the local copy. */
  async exists(dbFile: ReplicatedFile): Promise<boolean> {
    await this.#applyDeletions();
    if (await this.#catalog.exists(dbFile.database)) return true;
    await this.#discardDeleted([dbFile]);
    new PublishedFile(this.#options, dbFile).removeStub();
    return false;
  }

  /** Returns the cluster's databases whose paths start with `prefix`. */
  async below(prefix: string): Promise<ReplicatedFile[]> {
    await this.#applyDeletions();
    return this.#catalog.listReplicated(prefix);
  }

  async delete(dbFile: ReplicatedFile): Promise<void> {
    const entry = this.#entries.get(dbFile.database);
    await this.#catalog.delete(dbFile.database);
    await this.#applyDeletions();
    // Wait for any copy in progress, so that it cannot overwrite a file that the application puts at the path later.
    await entry?.queue;
  }

  /** Imports the files that have taken the place of deleted databases. */
  async restore(files: readonly ReplicatedFile[]): Promise<void> {
    await this.#applyDeletions();
    for (const dbFile of await this.#catalog.filterDeleted(files)) await this.prepare(dbFile, false);
  }

  /** Creates a stub for each database that has no file yet, so that it is visible before its copy is ready. */
  async createStubs(): Promise<void> {
    const { files, maxAgeMs } = this.#options;
    for (const dbFile of await this.below(''))
      if (maxAgeMs !== undefined || !files.isListedByPath(dbFile.file)) this.#getOrAddEntry(dbFile).file.createStub();
  }

  /** Checks for outside changes now, and calls `onChanged` if there is one. The application must not be running on this machine. */
  async check(): Promise<void> {
    try {
      // Resolve the paths again, because a deployment may have changed a symbolic link.
      for (const [database, entry] of this.#entries) {
        const file = this.#options.files.fileOf(database);
        if (file === undefined || file === entry.file.record.file) continue;
        await this.#ignoreErrorIfDeleted(database, () => entry.file.verify(this.#catalog));
        entry.file = new PublishedFile(this.#options, { database, file });
        entry.version = undefined;
      }
      for (const dbFile of this.#options.files.nonEmptyFiles()) {
        // Skip our own copies, so that only other files cost a request to the cluster.
        if (new CopyRecord(this.#options.node.directory, dbFile).state === 'ours') continue;
        if (await this.exists(dbFile)) await this.#getOrAddEntry(dbFile).file.verify(this.#catalog);
        else if (hasContent(dbFile.file)) this.#checkOrphanFile(dbFile, this.#orphanChangeCounters.get(dbFile.file));
      }
    } catch (error) {
      if (!(error instanceof FileChanged)) throw error;
      this.#handleFailure(error);
    }
  }

  /** Finds new files and adds them to the periodic check. A file without a database may belong to a driver that bypasses the hook. */
  async #findNewFiles(): Promise<void> {
    const counters = new Map<string, number>();
    const strays: ReplicatedFile[] = [];
    const startMs = Date.now();
    await this.#applyDeletions();
    for (const dbFile of this.#options.files.nonEmptyFiles()) {
      const { database, file } = dbFile;
      if (await this.#catalog.exists(database)) this.#getOrAddEntry(dbFile);
      // A file that is being imported may have a write-ahead log.
      if (this.#entries.has(database) || (await this.#catalog.importRecordOf(database)) !== undefined) continue;
      const before = this.#orphanChangeCounters.get(file);
      counters.set(file, this.#checkOrphanFile(dbFile, before));
      strays.push(dbFile);
      if (before !== undefined) continue;
      this.#options.report(
        `dqlite-node: ${file} is not replicated yet, because the application has not opened it with a supported driver`,
      );
    }
    this.#orphanChangeCounters = counters;
    this.#lastSearchMs = startMs;
    const sorted = { foreign: [] as string[], backups: [] as string[] };
    for (const dbFile of strays) sorted[this.#isBackup(dbFile) ? 'backups' : 'foreign'].push(dbFile.file);
    this.orphanFiles = sorted;
  }

  /** Whether an orphan file looks like a backup. A write through `node:fs` is not proof, because sql.js saves databases that way. */
  #isBackup(dbFile: ReplicatedFile): boolean {
    const { files, node } = this.#options;
    const isAppWritten = new CopyRecord(node.directory, dbFile).appWriteTimeMs !== undefined;
    return isAppWritten && this.#entries.size > 0 && !files.isListedByPath(dbFile.file);
  }

  /** Returns the change counter of a file that has no database. Throws FileChanged if SQLite is writing to it. */
  #checkOrphanFile(dbFile: ReplicatedFile, before: number | undefined): number {
    const { file } = dbFile;
    const counter = headerOf(file).readUint32BE(CHANGE_COUNTER_OFFSET);
    const { appWriteTimeMs: placedMs = 0 } = new CopyRecord(this.#options.node.directory, dbFile);
    // Ignore a changed counter if the application has just written the file, because each new backup has a different counter.
    const isWritten =
      (counter !== before && placedMs < this.#lastSearchMs - SEARCH_INTERVAL_MS) || hasContent(`${file}-wal`);
    if (before === undefined || !isWritten) return counter;
    throw new FileChanged(
      file,
      `${file} is being written without replication: the application does not open it with a supported driver, or ` +
        `that process does not load dqlite-node/register (see docs/guides/register.md). ${HOOK_ADVICE}.\n` +
        'Correct that and restart, which imports the file, or declare the file as local',
    );
  }

  /** Brings all copies up to date. */
  refresh(): Promise<void> {
    return this.#refreshAll(0);
  }

  /** Like `refresh`, but rejects quickly if there is no leader. */
  async refreshAtExit(): Promise<void> {
    if (this.#options.maxAgeMs === undefined) return;
    await this.#catalog.readToken({ timeoutMs: EXIT_TIMEOUT_MS });
    await this.refresh();
  }

  async #refreshAll(allowedMs: number): Promise<void> {
    let failure: { readonly error: unknown } | undefined;
    const replicated = await this.below('');
    // Also discard the files of databases deleted before this process started, which `newDeletions` does not report.
    await this.#discardDeleted(
      this.#options.files.candidateFiles().filter(({ database }) => !this.#entries.has(database)),
    );
    for (const dbFile of replicated) {
      // Continue after a failure, so that one failing file does not leave the other copies outdated.
      await this.#refresh(dbFile, allowedMs).catch((error: unknown) => {
        if (error instanceof FileChanged) throw error;
        failure ??= { error };
      });
    }
    if (failure !== undefined) throw failure.error;
  }

  /** Brings one copy up to date, if the cluster has its database. If publishing is off, the next round removes the copy. */
  async refreshFile(dbFile: ReplicatedFile): Promise<void> {
    if (await this.exists(dbFile)) await this.#refresh(dbFile, 0, true);
  }

  /** Returns the size of a file's database in bytes, or undefined if the cluster does not have it. */
  async sizeOf(dbFile: ReplicatedFile): Promise<number | undefined> {
    return (await this.exists(dbFile)) ? this.#catalog.sizeOf(dbFile.database) : undefined;
  }

  /** Imports or creates a file's database before the application opens it. Returns whether the database exists. */
  async prepare(dbFile: ReplicatedFile, mayCreate: boolean): Promise<boolean> {
    // `exists` discards the copy of a deleted database, which must not be imported below.
    await this.exists(dbFile);
    if (hasContent(dbFile.file) || hasContent(`${dbFile.file}-wal`)) {
      await requireClosed(this.#catalog, dbFile);
      await importOrVerify(this.#options, this.#catalog, dbFile);
    } else if (mayCreate) await this.#catalog.create(dbFile.database);
    if (!(await this.#catalog.exists(dbFile.database))) return false;
    if (this.#getOrAddEntry(dbFile).file.record.state === 'absent') await this.#refresh(dbFile, 0);
    return true;
  }

  #getOrAddEntry(replicated: ReplicatedFile): PublishedDatabase {
    const { database } = replicated;
    const options = this.#options;
    const entry = this.#entries.get(database) ?? {
      database,
      file: new PublishedFile(options, replicated),
      watch: this.#entries.size < MAX_WATCHES ? new CommitWatch(() => options.connect(database)) : undefined,
      queue: Promise.resolve(),
    };
    this.#entries.set(database, entry);
    return entry;
  }

  /** Updates one copy, unless it was up to date at most `allowedMs` ago. `isWanted` creates the copy even if publishing is off. */
  #refresh(dbFile: ReplicatedFile, allowedMs: number, isWanted = false): Promise<void> {
    const entry = this.#getOrAddEntry(dbFile);
    const done = entry.queue.then(async () => {
      const isCurrent = (): boolean => this.#entries.get(dbFile.database) === entry;
      if (isCurrent())
        await this.#ignoreErrorIfDeleted(dbFile.database, () => this.#updateCopy(entry, allowedMs, isWanted));
      // If the database was deleted during the update, the new copy is stale and must be removed or replaced.
      if (!isCurrent() && !this.#isStopped && (await this.exists(dbFile))) await this.#refresh(dbFile, 0, isWanted);
    });
    entry.queue = done.catch(() => {});
    return done;
  }

  async #updateCopy(entry: PublishedDatabase, allowedMs: number, isWanted: boolean): Promise<void> {
    if (this.#isStopped) return;
    const { file, watch } = entry;
    if (this.#options.maxAgeMs === undefined && !isWanted) return file.removeCopy();
    await file.verify(this.#catalog);
    const atMs = Date.now();
    const isPresent = file.record.state === 'ours';
    const ageMs = atMs - (file.record.read()?.atMs ?? 0);
    if (isPresent && ageMs >= 0 && ageMs < allowedMs) return;
    // Read the version and the token before the export, so that a commit during the export triggers another one.
    const version = await watch?.version();
    if (isPresent && version !== undefined && version === entry.version) return;
    const token = await this.#catalog.readToken();
    const isDeleted = async (): Promise<boolean> => {
      await this.#applyDeletions();
      return this.#entries.get(entry.database) !== entry;
    };
    try {
      if (!file.coversReadToken(token)) await file.publish(token, atMs, isDeleted);
    } catch (error) {
      if (!(error instanceof FileChanged)) throw error;
      // The file may only have been touched during the export, so verify its content and try again.
      await file.verify(this.#catalog);
      await file.publish(token, atMs, isDeleted);
    }
    entry.version = version;
  }

  #stop(): void {
    this.#isStopped = true;
    for (const timer of this.#timers.values()) clearTimeout(timer);
  }

  async close(): Promise<void> {
    this.#stop();
    for (const { queue, watch } of this.#entries.values()) await queue.then(() => watch?.close());
    await this.#catalog.close();
  }
}
