/** The hook's interface to the thread that imports and publishes files. Each call blocks until that thread is done. */

import { existsSync, realpathSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { isMainThread } from 'node:worker_threads';
import type * as Host from '../../base/host/index.ts';
import type * as SyncNode from '../../drivers/sync/replicated/node.ts';
import type * as SyncOptions from '../../drivers/sync/replicated/options.ts';
import { CopyRecord, formerDatabaseAt } from '../copies/copy-record.ts';
import type { HookReports } from '../evidence.ts';
import { directoryPrefixOf } from '../../recovery/source/canonical-path.ts';
import type { ReplicatedFile, ReplicatedFiles } from '../patterns.ts';
import type { PublisherMethods, PublisherCallbacks, PublisherOperations } from './publisher-thread.ts';
import { print } from './print.ts';
import { assertInvariant } from '../../base/lib/assert.ts';

/** Loads one of our modules on demand. The path is relative to this directory. */
export const loadModule: (module: string) => unknown = createRequire(import.meta.url);

const THREAD_START_TIMEOUT_MS = 60_000;
/** How often a process that has not used a replicated path looks for writes that bypass the hook. */
const BYPASS_CHECK_INTERVAL_MS = 10_000;
const MAX_UNLISTED_FILES = 100;
/** How many recently used files are checked when a child process exits. The publisher's periodic check covers the rest. */
const MAX_RECENT_FILES = 100;

export interface FileManagerOptions {
  readonly files: ReplicatedFiles;
  readonly directory: string;
  readonly maxAgeMs: number | undefined;
  /** Whether deleting a file deletes its database. */
  readonly mayDelete: boolean;
  /** Where the hook reports to its supervisor, or undefined if there is no supervisor. */
  readonly hookReports: HookReports | undefined;
  /** Whether a supervisor runs the node, the first import and the periodic publishing. */
  readonly isSupervised: boolean;
  /** Why the node must not create `directory`. */
  readonly directoryError: string | undefined;
  /** Whether the process may write to a database that is neither replicated nor declared as local. */
  readonly allowsUnlisted: boolean;
}

/** Returns a `callSync` callback that aborts the blocking call when the thread has exited, or after `limitMs`. */
const abortOnExitOrTimeout =
  (limitMs = Infinity) =>
  (waitedMs: number, hasExited: boolean): void => {
    if (hasExited || waitedMs >= limitMs) throw new Error("dqlite-node's file thread has exited");
  };

/** Prints the message too, because the application may swallow the exception. */
export function rejectOpen(message: string): never {
  print(`dqlite-node: ${message}`);
  throw new Error(message);
}

export class DatabaseFileManager {
  readonly files: ReplicatedFiles;
  readonly mayDelete: boolean;
  readonly #options: FileManagerOptions;
  #rpc: Host.Rpc<PublisherMethods> | undefined = undefined;
  readonly #preparedDatabases = new Set<string>();
  readonly #recentFiles = new Map<string, ReplicatedFile>();
  readonly #warnedFiles = new Set<string>();
  readonly #unlistedFiles = new Set<string>();
  /** Whether dqlite-node's own code is running, so that `node:fs` calls must not be intercepted. */
  isUnguarded = false;
  #isStopping = false;

  constructor(options: FileManagerOptions) {
    this.files = options.files;
    this.mayDelete = options.mayDelete;
    this.#options = options;
    if (!isMainThread || options.isSupervised) return;
    const timer = setInterval(
      () => (this.#rpc === undefined ? this.#warnOfBypass() : clearInterval(timer)),
      BYPASS_CHECK_INTERVAL_MS,
    ).unref();
    process.once('exit', () => this.#rpc === undefined && this.#warnOfBypass());
  }

  unguarded<T>(work: () => T): T {
    const { isUnguarded: isInside } = this;
    this.isUnguarded = true;
    try {
      return work();
    } finally {
      this.isUnguarded = isInside;
    }
  }

  /** Classifies the file at a replicated path. `ours` means that it is the copy that this machine published. */
  stateOf(dbFile: ReplicatedFile): CopyRecord['state'] {
    return this.unguarded(() => new CopyRecord(this.#options.directory, dbFile).state);
  }

  /** Like `stateOf`, but compares the content if our copy appears to have changed. Stops the application if it differs. */
  verifiedStateOf(dbFile: ReplicatedFile): CopyRecord['state'] {
    const record = new CopyRecord(this.#options.directory, dbFile);
    return this.unguarded(() => {
      const { state } = record;
      const published = state === 'unknown' ? record.read() : undefined;
      if (published === undefined || (published.file ?? dbFile.file) !== dbFile.file) return state;
      this.#callPublisher('prepare', dbFile, false);
      return record.state;
    });
  }

  /** Whether the database is known to exist without asking the cluster. Always false if deletion is allowed. */
  #isPrepared(dbFile: ReplicatedFile): boolean {
    return !this.mayDelete && this.#preparedDatabases.has(dbFile.database);
  }

  /** Imports or creates the database, unless it exists. Returns whether it exists now. */
  prepare(dbFile: ReplicatedFile, mayCreate: boolean): boolean {
    if (this.#isPrepared(dbFile)) return true;
    const exists = this.#callPublisher('prepare', dbFile, mayCreate);
    // `exists` is undefined while the process is exiting. Treat that as true.
    if (exists !== true) return exists === undefined;
    if (this.#preparedDatabases.size === 0) this.unguarded(() => this.#options.hookReports?.recordReplicatedOpen());
    this.#preparedDatabases.add(dbFile.database);
    this.#markRecent(dbFile);
    return true;
  }

  /**
   * Must be called when a native driver opens a file that is not replicated. Throws if it is an outdated copy, or if a
   * failover would lose its writes.
   */
  onUnreplicatedOpen(given: string, isReadOnly: boolean): void {
    const file = path.resolve(given);
    const isNew = !this.#unlistedFiles.has(file) && this.#unlistedFiles.size < MAX_UNLISTED_FILES;
    if (isNew) this.unguarded(() => this.#checkNotOutdated(file));
    if (!isReadOnly) this.checkMayWrite(file);
    if (!isNew || !this.unguarded(() => this.files.isUnlisted(file))) return;
    this.unguarded(() => this.#options.hookReports?.recordUnlisted(file));
    this.#unlistedFiles.add(file);
    print(`dqlite-node: ${file} is not in DQLITE_REPLICATE, so it stays on this machine`);
  }

  /** Throws if the application must not write to a database, because nobody has said where it belongs. */
  checkMayWrite(given: string): void {
    const { hookReports, isSupervised, allowsUnlisted } = this.#options;
    if (allowsUnlisted) return;
    const file = path.resolve(given);
    this.unguarded(() => {
      if (!this.files.isUnlisted(file) || this.files.isTemporary(file)) return;
      hookReports?.recordUnlisted(file);
      const [replicate, local] = isSupervised ? ['--replicate', '--local'] : ['DQLITE_REPLICATE', 'DQLITE_LOCAL'];
      rejectOpen(
        `cannot open ${file} for writing, because it is not replicated and a failover would lose its data: correct the application's path, add the file to ${replicate}, or declare it with ${local}`,
      );
    });
  }

  #checkNotOutdated(file: string): void {
    if (!this.files.isUnlisted(file) || !existsSync(file)) return;
    const database = formerDatabaseAt(this.#options.directory, realpathSync(file));
    const listed = database && this.files.fileOf(database);
    if (!listed) return;
    this.#options.hookReports?.recordUnlisted(file);
    rejectOpen(
      `${file} is an outdated copy of the database ${database}, which is now replicated at ${listed}: correct the list of replicated files, or declare this file as local`,
    );
  }

  get hasCopies(): boolean {
    return this.#options.maxAgeMs !== undefined;
  }

  /** Whether the cluster has the database, even if there is no file at its path. */
  hasDatabase(dbFile: ReplicatedFile): boolean {
    return this.#isPrepared(dbFile) || this.#callPublisher('exists', dbFile) === true;
  }

  /** Returns the cluster's databases inside a directory, even if there are no files at their paths. */
  databasesBelow(directory: string): readonly ReplicatedFile[] {
    // List local copies instead of starting a node: this process may be a build tool that inherited the hook.
    const hasNode = this.#options.isSupervised || this.#rpc !== undefined;
    if (!hasNode && this.hasCopies && !this.mayDelete) return this.files.filesIn(directory);
    return this.#callPublisher('below', directoryPrefixOf(directory)) ?? [];
  }

  delete(dbFile: ReplicatedFile): void {
    assertInvariant(this.mayDelete, `a database is deleted only if deletion is enabled: ${dbFile.file}`);
    this.#callPublisher('delete', dbFile);
    this.#preparedDatabases.delete(dbFile.database);
    this.#markRecent(dbFile);
  }

  /** Imports any of these files that the application has written in place of a deleted database. */
  restore(files: readonly ReplicatedFile[]): void {
    const placed = files.filter(dbFile => this.stateOf(dbFile) === 'unknown');
    if (placed.length > 0) this.#callPublisher('restore', placed);
  }

  /** Returns the path of a sparse file with the database's size, or undefined if the cluster does not have the database. */
  placeholderOf(dbFile: ReplicatedFile): string | undefined {
    const bytes = this.#callPublisher('sizeOf', dbFile);
    return bytes === undefined ? undefined : new CopyRecord(this.#options.directory, dbFile).createPlaceholder(bytes);
  }

  /** Returns the path of a read-only duplicate of the published copy, or undefined if there is no database. */
  readOnlyCopyOf(dbFile: ReplicatedFile): string | undefined {
    if (this.verifiedStateOf(dbFile) === 'absent') this.refresh(dbFile);
    else if (this.mayDelete) this.hasDatabase(dbFile);
    return this.stateOf(dbFile) === 'ours' ? new CopyRecord(this.#options.directory, dbFile).readOnlyCopy() : undefined;
  }

  /**
   * Must be called when a child process has exited, before the application is notified. If the child restored a backup over a
   * replicated path, this stops the application, or imports the file if its database was deleted.
   */
  onChildExit(): void {
    for (const dbFile of this.#recentFiles.values()) {
      try {
        if (this.stateOf(dbFile) === 'unknown') this.#callPublisher('prepare', dbFile, false);
      } catch (error) {
        print(`dqlite-node cannot check ${dbFile.file}: ${(error as Error).message}`);
      }
    }
  }

  #markRecent(dbFile: ReplicatedFile): void {
    this.#recentFiles.delete(dbFile.database);
    this.#recentFiles.set(dbFile.database, dbFile);
    if (this.#recentFiles.size > MAX_RECENT_FILES) this.#recentFiles.delete(this.#recentFiles.keys().next().value!);
  }

  /** Records that the application itself is writing a file at a path that has no database. Must be called before the write. */
  markAppWritten(dbFile: ReplicatedFile): void {
    new CopyRecord(this.#options.directory, dbFile).setAppWritten(true);
  }

  /** Brings the copy of one database up to date, or all copies if no file is given. */
  refresh(dbFile: ReplicatedFile | undefined): void {
    if (dbFile === undefined) this.#callPublisher('refresh');
    else this.#callPublisher('refreshFile', dbFile);
  }

  /** Warns about files that a driver has written without the hook noticing, such as libSQL or Prisma's engine. */
  #warnOfBypass(): void {
    try {
      this.unguarded(() => {
        for (const dbFile of this.files.nonEmptyFiles()) {
          const { file } = dbFile;
          const isNew = (name: string): boolean =>
            (statSync(name, { throwIfNoEntry: false })?.mtimeMs ?? 0) > performance.timeOrigin;
          if (this.#warnedFiles.has(file) || this.stateOf(dbFile) === 'ours' || ![file, `${file}-wal`].some(isNew))
            continue;
          this.#warnedFiles.add(file);
          print(`dqlite-node: ${file} was written without a supported driver, so these changes are NOT replicated`);
        }
      });
    } catch (error) {
      print(`dqlite-node cannot check the replicated files: ${String(error)}`);
    }
  }

  /** Runs an operation on the publisher thread and blocks for its result. Returns undefined while the process is exiting. */
  #callPublisher<Name extends keyof PublisherOperations>(
    name: Name,
    ...args: Parameters<PublisherOperations[Name]>
  ): Awaited<ReturnType<PublisherOperations[Name]>> | undefined {
    if (this.#isStopping) return undefined;
    this.#rpc ??= this.unguarded(() => this.#startPublisher());
    try {
      return this.#rpc.callSync(abortOnExitOrTimeout(), 'run', name, args) as never;
    } catch (error) {
      const { message, mustStop } = error as Error & { readonly mustStop?: boolean };
      if (mustStop === true) this.#exitWithError(message);
      throw mustStop === undefined ? error : Object.assign(new Error(message), { code: 'EIO' });
    }
  }

  #startPublisher(): Host.Rpc<PublisherMethods> {
    const { files, maxAgeMs, isSupervised, directoryError } = this.#options;
    if (directoryError !== undefined) rejectOpen(directoryError);
    const node = (loadModule('../../drivers/sync/replicated/options.js') as typeof SyncOptions).withEnvironmentDefaults(
      {},
      process.env,
    );
    if (!isSupervised) (loadModule('../../drivers/sync/replicated/node.js') as typeof SyncNode).ensureNodeThread({});
    const { NodejsThreads, Rpc } = loadModule('../../base/host/index.js') as typeof Host;
    const rpc = new Rpc<PublisherMethods>({ post: (...message) => thread.post(...message) });
    const thread: Host.Thread = new NodejsThreads().start(
      { module: new URL('./publisher-thread.js', import.meta.url).href },
      { received: rpc.serve<PublisherCallbacks>({ stop: reason => this.#exitWithError(reason) }), ended: () => {} },
    );
    const start = { patterns: String(files).split(','), local: files.local, node, maxAgeMs, isSupervised };
    rpc.callSync(abortOnExitOrTimeout(THREAD_START_TIMEOUT_MS), 'start', start);
    // Without a supervisor, update the copies at exit. The node is still running during the exit handlers.
    if (!isSupervised && isMainThread) process.once('exit', () => this.#refreshAtExit());
    return rpc;
  }

  #refreshAtExit(): void {
    try {
      if (this.#preparedDatabases.size > 0) this.#callPublisher('refreshAtExit');
    } catch (error) {
      print(`dqlite-node could not update the database files before exiting: ${(error as Error).message}`);
    }
  }

  /** Exits instead of throwing, because an application that catches the error would continue with the wrong data. */
  #exitWithError(message: string): void {
    this.#isStopping = true;
    print(`dqlite-node is stopping the application: ${message}`);
    if (!isMainThread) process.kill(process.pid, 'SIGTERM');
    process.exit(1);
  }
}
