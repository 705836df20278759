/** The hook's interface to the thread that imports and publishes files. Each call blocks until that thread is done. */

import { existsSync, realpathSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { isMainThread } from 'node:worker_threads';
import type * as Host from '../../../base/host/index.ts';
import type * as SyncNode from '../../sync/replicated/node.ts';
import type * as SyncOptions from '../../sync/replicated/options.ts';
import { CopyRecord, formerDatabaseAt } from '../copy-record.ts';
import type { Evidence } from '../evidence.ts';
import { prefixOf, type ReplicatedFile, type ReplicatedFiles } from '../patterns.ts';
import type { KeeperMethods, KeeperCallbacks, Operations } from './keeper-thread.ts';
import { print } from './print.ts';

/** Loads one of our modules on demand. The path is relative to this directory. */
export const load: (module: string) => unknown = createRequire(import.meta.url);

const THREAD_START_MS = 60_000;
/** How often a process that has not used a replicated path looks for writes that bypass the hook. */
const IDLE_CHECK_MS = 10_000;
const MAX_UNLISTED = 100;
/** How many recently used files are checked when a child process exits. The publisher's periodic check covers the rest. */
const MAX_RECENT = 100;

export interface KeeperOptions {
  readonly files: ReplicatedFiles;
  readonly directory: string;
  readonly maxAgeMs: number | undefined;
  /** Whether deleting a file deletes its database. */
  readonly mayDelete: boolean;
  /** Where the hook reports to its supervisor, or undefined if there is no supervisor. */
  readonly evidence: Evidence | undefined;
  /** Whether a supervisor runs the node, the first import and the periodic publishing. */
  readonly isSupervised: boolean;
}

/** Returns a `callSync` callback that aborts the blocking call when the thread has exited, or after `limitMs`. */
const untilExit =
  (limitMs = Infinity) =>
  (waitedMs: number, hasExited: boolean): void => {
    if (hasExited || waitedMs >= limitMs) throw new Error("dqlite-node's file thread has exited");
  };

export class Keeper {
  readonly files: ReplicatedFiles;
  readonly mayDelete: boolean;
  readonly #options: KeeperOptions;
  #rpc: Host.Rpc<KeeperMethods> | undefined = undefined;
  readonly #prepared = new Set<string>();
  readonly #recent = new Map<string, ReplicatedFile>();
  readonly #reported = new Set<string>();
  readonly #unlisted = new Set<string>();
  /** Whether our own code is running. Its file accesses are not intercepted. */
  isInside = false;
  #isStopping = false;

  constructor(options: KeeperOptions) {
    this.files = options.files;
    this.mayDelete = options.mayDelete;
    this.#options = options;
    if (!isMainThread || options.isSupervised) return;
    const timer = setInterval(
      () => (this.#rpc === undefined ? this.#reportBypass() : clearInterval(timer)),
      IDLE_CHECK_MS,
    ).unref();
    process.once('exit', () => this.#rpc === undefined && this.#reportBypass());
  }

  inside<T>(work: () => T): T {
    const { isInside } = this;
    this.isInside = true;
    try {
      return work();
    } finally {
      this.isInside = isInside;
    }
  }

  /** Classifies the file at a replicated path. `ours` means that it is the copy that this machine published. */
  stateOf(one: ReplicatedFile): CopyRecord['state'] {
    return this.inside(() => new CopyRecord(this.#options.directory, one).state);
  }

  /** Like `stateOf`, but first compares the content of a file that may be our copy with a new modification time. */
  verifiedStateOf(one: ReplicatedFile): CopyRecord['state'] {
    if (this.inside(() => new CopyRecord(this.#options.directory, one).mayBeTouched)) this.#call('prepare', one, false);
    return this.stateOf(one);
  }

  /** Whether the database is known to exist without asking the cluster. Never true if any process is allowed to delete it. */
  #isPrepared(one: ReplicatedFile): boolean {
    return !this.mayDelete && this.#prepared.has(one.database);
  }

  /** Imports or creates the database, unless it exists. Returns whether it exists now. */
  prepare(one: ReplicatedFile, mayCreate: boolean): boolean {
    if (this.#isPrepared(one)) return true;
    const exists = this.#call('prepare', one, mayCreate);
    // `exists` is undefined while the process is exiting. Treat that as true.
    if (exists !== true) return exists === undefined;
    if (this.#prepared.size === 0) this.inside(() => this.#options.evidence?.recordReplicated());
    this.#prepared.add(one.database);
    this.#remember(one);
    return true;
  }

  /** Must be called when a native driver opens a file that is not replicated. Throws if it is an outdated copy. */
  openedLocally(given: string): void {
    const file = path.resolve(given);
    if (this.#unlisted.has(file) || this.#unlisted.size >= MAX_UNLISTED) return;
    this.inside(() => {
      if (!this.files.isUnlisted(file)) return;
      this.#options.evidence?.recordUnlisted(file);
      const database = existsSync(file) ? formerDatabaseAt(this.#options.directory, realpathSync(file)) : undefined;
      const listed = database && this.files.fileOf(database);
      if (listed) {
        const message = `${file} is an outdated copy of the database ${database}, which is now replicated at ${listed}: correct the list of replicated files, or declare this file as local`;
        // Print the message too, because the application may swallow the exception.
        print(`dqlite-node: ${message}`);
        throw new Error(message);
      }
      this.#unlisted.add(file);
      print(`dqlite-node: ${file} is not in DQLITE_REPLICATE, so it stays on this machine`);
    });
  }

  get hasCopies(): boolean {
    return this.#options.maxAgeMs !== undefined;
  }

  /** Whether the cluster has the database, even if there is no file at its path. */
  hasDatabase(one: ReplicatedFile): boolean {
    return this.#isPrepared(one) || this.#call('exists', one) === true;
  }

  /** Returns the cluster's databases inside a directory, even if there are no files at their paths. */
  databasesBelow(directory: string): readonly ReplicatedFile[] {
    return this.#call('below', prefixOf(directory)) ?? [];
  }

  /** Deletes the database and its copy. */
  delete(one: ReplicatedFile): void {
    this.#call('delete', one);
    this.#prepared.delete(one.database);
    this.#remember(one);
  }

  /** Imports any of these files that the application has written in place of a deleted database. */
  restore(files: readonly ReplicatedFile[]): void {
    const placed = files.filter(one => this.stateOf(one) === 'unknown');
    if (placed.length > 0) this.#call('restore', placed);
  }

  /** Returns the path of a sparse file with the database's size, or undefined if the cluster does not have the database. */
  placeholderOf(one: ReplicatedFile): string | undefined {
    const bytes = this.#call('sizeOf', one);
    return bytes === undefined ? undefined : new CopyRecord(this.#options.directory, one).placeholder(bytes);
  }

  /** Returns the path of a read-only duplicate of the published copy, or undefined if there is no database. */
  readOnlyCopyOf(one: ReplicatedFile): string | undefined {
    if (this.verifiedStateOf(one) === 'absent') this.refresh(one);
    else if (this.mayDelete) this.hasDatabase(one);
    return this.stateOf(one) === 'ours' ? new CopyRecord(this.#options.directory, one).readOnlyCopy() : undefined;
  }

  /**
   * Must be called when a child process has exited, before the application is notified. If the child restored a backup over a
   * replicated path, this stops the application, or imports the file if its database was deleted.
   */
  afterChild(): void {
    for (const one of this.#recent.values()) {
      try {
        if (this.stateOf(one) === 'unknown') this.#call('prepare', one, false);
      } catch (error) {
        print(`dqlite-node cannot check ${one.file}: ${(error as Error).message}`);
      }
    }
  }

  #remember(one: ReplicatedFile): void {
    this.#recent.delete(one.database);
    this.#recent.set(one.database, one);
    if (this.#recent.size > MAX_RECENT) this.#recent.delete(this.#recent.keys().next().value!);
  }

  /** Records that the application itself is writing a file at a path that has no database. Must be called before the write. */
  placed(one: ReplicatedFile): void {
    new CopyRecord(this.#options.directory, one).setPlaced(true);
  }

  /** Brings the copy of one database up to date, or all copies if no file is given. */
  refresh(one: ReplicatedFile | undefined): void {
    if (one === undefined) this.#call('refresh');
    else this.#call('refreshFile', one);
  }

  /** Warns about files that a driver has written without the hook noticing, such as libSQL or Prisma's engine. */
  #reportBypass(): void {
    try {
      this.inside(() => {
        for (const one of this.files.existing()) {
          const { file } = one;
          const isNew = (name: string): boolean =>
            (statSync(name, { throwIfNoEntry: false })?.mtimeMs ?? 0) > performance.timeOrigin;
          if (this.#reported.has(file) || this.stateOf(one) === 'ours' || ![file, `${file}-wal`].some(isNew)) continue;
          this.#reported.add(file);
          print(`dqlite-node: ${file} was written without a supported driver, so these changes are NOT replicated`);
        }
      });
    } catch (error) {
      print(`dqlite-node cannot check the replicated files: ${String(error)}`);
    }
  }

  /** Runs an operation on the publisher thread and blocks for its result. Returns undefined while the process is exiting. */
  #call<Name extends keyof Operations>(
    name: Name,
    ...args: Parameters<Operations[Name]>
  ): Awaited<ReturnType<Operations[Name]>> | undefined {
    if (this.#isStopping) return undefined;
    this.#rpc ??= this.inside(() => this.#start());
    try {
      return this.#rpc.callSync(untilExit(), 'run', name, args) as never;
    } catch (error) {
      const { message, mustStop } = error as Error & { readonly mustStop?: boolean };
      if (mustStop === true) this.#stop(message);
      throw mustStop === undefined ? error : Object.assign(new Error(message), { code: 'EIO' });
    }
  }

  #start(): Host.Rpc<KeeperMethods> {
    const { files, maxAgeMs, isSupervised } = this.#options;
    const node = (load('../../sync/replicated/options.js') as typeof SyncOptions).withEnvironmentDefaults(
      {},
      process.env,
    );
    if (!isSupervised) (load('../../sync/replicated/node.js') as typeof SyncNode).ensureNodeThread({});
    const { NodeThreads, Rpc } = load('../../../base/host/index.js') as typeof Host;
    const rpc = new Rpc<KeeperMethods>({ post: (...message) => thread.post(...message) });
    const thread: Host.Thread = new NodeThreads().start(
      { module: new URL('./keeper-thread.js', import.meta.url).href },
      { received: rpc.serve<KeeperCallbacks>({ stop: reason => this.#stop(reason) }), ended: () => {} },
    );
    const start = { patterns: String(files).split(','), local: files.local, node, maxAgeMs, isSupervised };
    rpc.callSync(untilExit(THREAD_START_MS), 'start', start);
    // Update the copies at exit, because no supervisor will. The node is still running during the exit handlers.
    if (!isSupervised && isMainThread) process.once('exit', () => this.#refreshAtExit());
    return rpc;
  }

  #refreshAtExit(): void {
    try {
      if (this.#prepared.size > 0) this.#call('refreshAtExit');
    } catch (error) {
      print(`dqlite-node could not update the database files before exiting: ${(error as Error).message}`);
    }
  }

  /** Exits instead of throwing, because an application that catches the error would continue with the wrong data. */
  #stop(message: string): void {
    this.#isStopping = true;
    print(`dqlite-node is stopping the application: ${message}`);
    if (!isMainThread) process.kill(process.pid, 'SIGTERM');
    process.exit(1);
  }
}
