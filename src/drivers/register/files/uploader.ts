/**
 * Commits changes to local files while the application runs. The hook and the scan report only paths. This class reads their
 * current content, one batch at a time, so the cluster never regresses to an older version.
 */

import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  findLocalFile,
  skipReason,
  hasLinkedParent,
  fileIdOf,
  hasStableTimestamp,
  listFiles,
  readEntry,
  statSignatureOf,
  statsOf,
  yieldIfDue,
  type FileEntry,
  type SkipReason,
} from './disk.ts';
import { isWithin, type FileGlobs } from './globs.ts';
import { FilesDiverged, type FileStore } from './store.ts';

/** How long the scan ignores a truncated file that is still open. Limited because the application may never close it. */
const MAX_OPEN_STREAM_MS = 10_000;
/** How long a commit waits for a concurrent call that is overwriting the same file. */
const OVERWRITE_WAIT_MS = 250;
/** A file that keeps changing is uploaded anyway after this many consecutive scans. */
const MAX_UNSTABLE_SCANS = 3;

/** The change that one `node:fs` call makes to its paths. */
export interface FileChange {
  readonly paths: readonly string[];
  /**
   * - `entry`: the call changes the path in one step.
   * - `tree`: everything below the path may change too.
   * - `content`: the call writes the file in several steps.
   * - `stream`: the file was truncated, and is open for writing.
   * - `open`: the file is open for writing, and was not truncated.
   */
  readonly kind: 'entry' | 'tree' | 'content' | 'stream' | 'open';
}

/** A change that has begun but has not been committed. The scan skips its paths. */
export interface PendingChange extends FileChange {
  readonly startMs: number;
}

interface CommitRequest extends PendingChange {
  readonly isScan: boolean;
  resolve(): void;
  reject(error: unknown): void;
}

interface PathState {
  /** The file's id (see `fileIdOf`), or undefined if the path is missing or is a symbolic link. */
  readonly identity: string | undefined;
  /** The file's signature, or undefined if the file is too recent for an equal signature to prove that it is unchanged. */
  readonly signature: string | undefined;
  readonly reasonSkipped: SkipReason | undefined;
}

/** Runs `work` on the store, and retries it after a transient error. */
export type WithStore = <T>(work: (store: FileStore) => Promise<T>) => Promise<T>;

const affectsPath = ({ paths, kind }: FileChange, file: string): boolean =>
  paths.some(item => (kind === 'tree' ? isWithin(file, item) : item === file));

export class FileUploader {
  /** The paths that cannot be replicated. */
  readonly skippedPaths: Map<string, SkipReason> = new Map();
  /** The globs that matched no file in the last periodic scan. */
  unmatchedGlobs: readonly string[] = [];
  readonly #globs: FileGlobs;
  readonly #withStore: WithStore;
  readonly #onCommitted: (hashes: readonly string[]) => void;
  readonly #openChanges = new Set<PendingChange>();
  /** For each path, the signature of the local file when it was last committed. */
  readonly #signatures = new Map<string, string>();
  /** For each path, the identity of the local file when it was last committed. */
  readonly #fileIds = new Map<string, string>();
  /** For each path that the last scan found changed: its signature, and the number of consecutive scans that saw it change. */
  #changedInLastScan = new Map<string, { readonly signature: string; readonly scans: number }>();
  readonly #pathByEntry = new WeakMap<FileEntry, string | undefined>();
  /** For each glob root, the device id of its file system. */
  readonly #deviceByRoot = new Map<string, number>();
  #queue: CommitRequest[] = [];
  #retryQueue: CommitRequest[] = [];
  #isBusy = false;

  /** `committed` is called with the content hashes of each commit, before the application's `node:fs` calls return. */
  constructor(globs: FileGlobs, withStore: WithStore, committed: (hashes: readonly string[]) => void) {
    this.#onCommitted = committed;
    this.#globs = globs;
    this.#withStore = withStore;
  }

  /** Must be called before a change, so that the scan does not commit half of it. */
  beginChange(change: FileChange): PendingChange {
    const hold = { ...change, startMs: performance.now() };
    if (change.kind !== 'open') this.#openChanges.add(hold);
    return hold;
  }

  release(hold: PendingChange): void {
    this.#openChanges.delete(hold);
  }

  /** Must be called if a process dies during a change. Scans keep skipping the partial file for now, so it is not committed. */
  abandonChange(hold: PendingChange): void {
    if (hold.kind === 'stream') return;
    this.release(hold);
    if (hold.kind === 'content') this.beginChange({ ...hold, kind: 'stream' });
  }

  /** Resolves when the cluster has the current content of the paths, or a newer version. */
  commit(change: FileChange, hold?: PendingChange): Promise<void> {
    return this.#enqueueCommit(change, hold?.startMs ?? Infinity, false);
  }

  #enqueueCommit(change: FileChange, startMs: number, isScan: boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#queue.push({ ...change, startMs, isScan, resolve, reject });
      if (!this.#isBusy) void this.#processQueue();
    });
  }

  /** Commits changes that the hook has not reported. Unless `isLast` is set, a file must first be stable across two scans. */
  async scan(isLast: boolean): Promise<void> {
    const globs = this.#globs;
    for (const hold of isLast ? [] : this.#openChanges)
      if (hold.kind === 'stream' && performance.now() - hold.startMs > MAX_OPEN_STREAM_MS) this.release(hold);
    const local = await listFiles(globs);
    const signatures = new Map([...local].map(([file, { stats }]) => [file, statSignatureOf(stats)]));
    const stored = await this.#withStore(store => this.#storedPaths(store, '/'));
    for (const file of [...stored, ...this.skippedPaths.keys()]) if (!local.has(file)) signatures.set(file, 'missing');
    const before = this.#changedInLastScan;
    this.#changedInLastScan = new Map();
    const paths = [];
    const changed = [...signatures].filter(([file, signature]) => signature !== this.#signatures.get(file));
    const isStable = (file: string): boolean => signatures.get(file) === before.get(file)?.signature;
    const areAllStable = changed.every(([file]) => isStable(file));
    for (const [file, signature] of changed) {
      const isMissing = signature === 'missing';
      const scans = isMissing && !isStable(file) ? 1 : (before.get(file)?.scans ?? 1);
      // A changing file may be half written. A missing file may have been renamed, so it waits until all files are stable.
      const isDue = isLast || (isMissing ? areAllStable : isStable(file)) || scans >= MAX_UNSTABLE_SCANS;
      if (isDue) paths.push(file);
      this.#changedInLastScan.set(file, { signature, scans: isDue ? 1 : scans + 1 });
    }
    const matched = new Set(
      [...local.values()].flatMap(item => (item.stats.isFile() ? globs.entriesOf(item.file) : [])),
    );
    // Skip this for the scan at startup, when the application may not have created its files yet.
    if (!isLast) this.unmatchedGlobs = globs.entries.filter(entry => !matched.has(entry));
    await this.#enqueueCommit({ paths, kind: 'entry' }, Infinity, true);
  }

  async #processQueue(): Promise<void> {
    this.#isBusy = true;
    while (this.#queue.length > 0) {
      const requests = this.#queue.splice(0);
      if (await this.#uploadAndSettle(requests, requests.length === 1)) continue;
      // Retry the requests one by one, so that one unreadable file does not fail the other requests.
      this.#retryQueue = requests;
      while (requests.length > 0) await this.#uploadAndSettle(requests.splice(0, 1), true);
    }
    this.#isBusy = false;
  }

  /** Uploads the changes and settles the requests. On failure, rejects them if `isFinal` is set, and otherwise returns false. */
  async #uploadAndSettle(requests: readonly CommitRequest[], isFinal: boolean): Promise<boolean> {
    try {
      await this.#withStore(store => this.#upload(store, requests));
      for (const request of requests) request.resolve();
    } catch (error) {
      if (!isFinal) return false;
      for (const request of requests) request.reject(error);
    }
    return true;
  }

  async #upload(store: FileStore, requests: readonly CommitRequest[]): Promise<void> {
    const changes = new Map<string, FileEntry | undefined>();
    const outcomes = new Map<string, PathState>();
    const calls = requests.filter(({ isScan }) => !isScan);
    let reported = await this.#pathsAffectedBy(store, calls);
    const scanned = requests.flatMap(({ paths, isScan }) => (isScan ? paths : []));
    if (calls.length < requests.length)
      for (const root of this.#globs.roots) if (!reported.has(root)) await this.#checkRoot(store, root);
    for (let files = new Set([...reported.keys(), ...scanned]); files.size > 0; files = new Set(reported.keys())) {
      const fresh: string[] = [];
      for (const file of files) {
        await yieldIfDue();
        const endMs = performance.now() + OVERWRITE_WAIT_MS;
        while (reported.has(file) && this.#isBeingOverwritten(file, reported.get(file)!) && performance.now() < endMs)
          await sleep(1);
        if (!reported.has(file) && (!this.#mayScan(file) || this.#hasJustVanished(file))) continue;
        const outcome = await this.#stageDifference(store, file, changes);
        if (!outcomes.has(file) || !outcome.identity !== !outcomes.get(file)!.identity) fresh.push(file);
        outcomes.set(file, outcome);
      }
      // A concurrent rename may have moved these files. Its source and target must be committed together.
      const renames = this.#pendingChanges.filter(
        item => item.paths.length === 2 && fresh.some(file => affectsPath(item, file)),
      );
      reported = await this.#pathsAffectedBy(store, renames);
    }
    this.#renameOversized(store, outcomes, changes);
    await store.commit(changes);
    this.#onCommitted([...changes.values()].flatMap(entry => entry?.hash ?? []));
    for (const [file, { identity, signature, reasonSkipped }] of outcomes) {
      if (identity === undefined) this.#fileIds.delete(file);
      else this.#fileIds.set(file, identity);
      if (reasonSkipped === undefined) this.skippedPaths.delete(file);
      else this.skippedPaths.set(file, reasonSkipped);
      if (signature !== undefined) this.#signatures.set(file, signature);
    }
  }

  /** If an oversized file was renamed, moves its last replicated version to the new name, unless that name is already stored. */
  #renameOversized(
    store: FileStore,
    outcomes: Map<string, PathState>,
    changes: Map<string, FileEntry | undefined>,
  ): void {
    for (const [file, { identity, reasonSkipped }] of outcomes) {
      const name = reasonSkipped === 'size' ? this.#globs.clusterNameOf(file, false) : undefined;
      if (name === undefined || store.entries.has(name)) continue;
      const source = [...outcomes.keys()].find(other => this.#fileIds.get(other) === identity);
      const row = source === undefined ? undefined : store.entries.get(this.#globs.clusterNameOf(source, false) ?? '');
      if (row?.hash) changes.set(name, { ...row, name });
    }
  }

  /** Returns the paths that the calls can affect, each with the time at which its first change began. */
  async #pathsAffectedBy(store: FileStore, calls: readonly PendingChange[]): Promise<Map<string, number>> {
    const all = new Map<string, number>();
    for (const { paths, kind, startMs } of calls) {
      const affected = new Set<string>();
      for (const file of paths) await this.#addAffectedPaths(store, file, kind, affected);
      for (const file of affected) all.set(file, Math.min(startMs, all.get(file) ?? Infinity));
    }
    return all;
  }

  /** Throws if another program removed or replaced a root: it was probably unmounted, so the cluster must keep its files. */
  async #checkRoot(store: FileStore, root: string): Promise<void> {
    const stats = statsOf(root);
    const isSame = stats?.isDirectory() === true && stats.dev === (this.#deviceByRoot.get(root) ?? stats.dev);
    const wasStored = store.entries.has(this.#globs.clusterNameOf(root, true)!);
    if (!isSame && wasStored && this.#mayScan(root) && (await this.#storedPaths(store, root)).length > 1)
      throw new FilesDiverged(`another program has removed or replaced ${root}, which has replicated files`);
    if (stats === undefined) this.#deviceByRoot.delete(root);
    else this.#deviceByRoot.set(root, stats.dev);
  }

  async #addAffectedPaths(store: FileStore, top: string, kind: FileChange['kind'], paths: Set<string>): Promise<void> {
    const globs = this.#globs;
    const isStored = (directory: string): boolean =>
      store.entries.get(globs.clusterNameOf(directory, true)!)?.hash === null;
    paths.add(top);
    for (let file = top; file !== '/' && globs.clusterNameOf((file = path.dirname(file)), true) !== undefined;)
      if (!isStored(file)) paths.add(file);
    if (kind !== 'tree' || !(statsOf(top)?.isDirectory() === true || isStored(top) || globs.isAboveRoot(top))) return;
    for (const [file, { stats }] of await listFiles(globs, top))
      if (this.#signatures.get(file) !== statSignatureOf(stats)) paths.add(file);
    for (const file of await this.#storedPaths(store, top))
      if (this.#signatures.get(file) !== statSignatureOf(statsOf(file))) paths.add(file);
  }

  async #storedPaths(store: FileStore, top: string): Promise<string[]> {
    const paths = [];
    for (const entry of store.entries.values()) {
      if (!this.#pathByEntry.has(entry)) {
        await yieldIfDue();
        this.#pathByEntry.set(entry, this.#globs.localPathOf(entry.name, entry.hash === null));
      }
      const file = this.#pathByEntry.get(entry);
      if (file !== undefined && isWithin(file, top)) paths.push(file);
    }
    return paths;
  }

  /** Compares a local path with the cluster's version, and adds any difference to `changes`. */
  async #stageDifference(
    store: FileStore,
    file: string,
    changes: Map<string, FileEntry | undefined>,
  ): Promise<PathState> {
    // Forget the signature first: a commit that reports an error may still take effect, which would make it wrong.
    this.#signatures.delete(file);
    const found = hasLinkedParent(file) ? undefined : findLocalFile(this.#globs, file);
    const signature = found !== undefined && hasStableTimestamp(found.stats) ? statSignatureOf(found.stats) : undefined;
    const reasonSkipped = found && skipReason(found.stats);
    // Drop earlier results for this path, because one commit may compare it twice.
    for (const isDirectory of [false, true]) changes.delete(this.#globs.clusterNameOf(file, isDirectory) ?? '');
    if (reasonSkipped === 'size') return { identity: fileIdOf(found?.stats), signature, reasonSkipped };
    const { entry, content } =
      (found !== undefined && reasonSkipped === undefined ? readEntry(found) : undefined) ?? {};
    for (const isDirectory of [false, true]) {
      const name = this.#globs.clusterNameOf(file, isDirectory);
      const stored = name === undefined ? undefined : store.entries.get(name);
      if (stored !== undefined && (stored.hash === null) === isDirectory && name !== entry?.name)
        changes.set(name!, undefined);
    }
    if (entry === undefined) return { identity: undefined, signature: reasonSkipped && signature, reasonSkipped };
    const stored = store.entries.get(entry.name);
    if (stored?.hash !== entry.hash || stored.mode !== entry.mode || stored.modifiedMs !== entry.modifiedMs)
      changes.set(entry.name, entry);
    if (content !== undefined) await store.stage(entry.hash!, content);
    return { identity: fileIdOf(found?.stats), signature, reasonSkipped };
  }

  /** Whether another call is writing the file. Streams opened before `sinceMs` are ignored: one may be waiting for this commit. */
  #isBeingOverwritten(file: string, sinceMs: number): boolean {
    return [...this.#openChanges].some(
      ({ kind, paths, startMs }) =>
        (kind === 'content' || (kind === 'stream' && startMs > sinceMs)) && paths.includes(file),
    );
  }

  /** Whether the file vanished after the scan listed it. It may have been renamed, and the scan does not know the new name yet. */
  #hasJustVanished(file: string): boolean {
    return this.#changedInLastScan.get(file)?.signature !== 'missing' && statsOf(file) === undefined;
  }

  /** Whether the scan may commit the file. It skips files with a pending call, so that a rename commits in one transaction. */
  #mayScan(file: string): boolean {
    return !this.#pendingChanges.some(change => affectsPath(change, file));
  }

  /** The `node:fs` calls that have begun and will be committed after the current commit. */
  get #pendingChanges(): PendingChange[] {
    return [...this.#openChanges, ...[...this.#retryQueue, ...this.#queue].filter(({ isScan }) => !isScan)];
  }
}
