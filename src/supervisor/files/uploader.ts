/**
 * Commits changes to local files while the application runs. The hook reports only paths. This class reads their
 * current content, one batch at a time, so the cluster never regresses to an older version.
 */

import fs from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { AbandonedFile } from './abandoned-file.ts';
import { FileCapture, isReplicable, readImage, type FileImage } from './capture.ts';
import {
  entryOf,
  fileIdOf,
  hashOf,
  isFragmentOf,
  skipReason,
  listFiles,
  statSignatureOf,
  statsOf,
  yieldIfDue,
  type FileEntry,
  type SkipReason,
} from './disk.ts';
import { isWithin, type FileGlobs } from './globs.ts';
import { heldBackPaths, sourcesOfHeldFiles, withParents } from './held-back.ts';
import { FilesDiverged, type FileStore } from './store.ts';

/** How long the scan ignores a new file that is still open. Limited because the application may never close it. */
const MAX_OPEN_STREAM_MS = 10_000;
/** The same for a file with stored content. It equals the default `requestTimeout` of `node:http`, which ends any upload. */
const MAX_OVERWRITE_MS = 300_000;
/** How long a commit waits for a concurrent call that is overwriting the same file. */
const OVERWRITE_WAIT_MS = 250;
/** Changes wait for a scan that finds no further change, but at most for this many scans. */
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
  resolve(): void;
  reject(error: unknown): void;
}

interface PathState {
  readonly exists: boolean;
  readonly fileId: string | undefined;
  /** The file's signature, or undefined if the file is too recent for an equal signature to prove that it is unchanged. */
  readonly signature: string | undefined;
  readonly reasonSkipped: SkipReason | undefined;
  readonly readMs: number;
  /** Whether only the scan has stored this content, including its beginning, so that none of it was acknowledged. */
  readonly mayBeFragment: boolean;
}

/** The result of comparing a path with the cluster's version. */
interface Difference {
  readonly state: PathState;
  readonly changes: ReadonlyMap<string, FileEntry | undefined>;
}

/** Runs `work` on the store after all earlier work, and retries it after a transient error. */
export type WithStore = <T>(work: (store: FileStore) => Promise<T>) => Promise<T>;

const affectsPath = ({ paths, kind }: FileChange, file: string): boolean =>
  paths.some(item => (kind === 'tree' ? isWithin(file, item) : item === file));

const isRename = ({ paths, kind }: FileChange): boolean => kind === 'tree' && paths.length === 2;

const startsWith = (content: Buffer, stored: FileEntry | undefined): boolean =>
  stored !== undefined && stored.size > 0 && hashOf(content.subarray(0, stored.size)) === stored.hash;

export class FileUploader {
  /** The paths that cannot be replicated. */
  readonly skippedPaths: Map<string, SkipReason> = new Map();
  /** The files and directories whose changes the scan cannot commit, each with the reason. */
  heldBack: ReadonlyMap<string, string> = new Map();
  /** The globs that matched no file in the last periodic scan. */
  unmatchedGlobs: readonly string[] = [];
  readonly #globs: FileGlobs;
  readonly #withStore: WithStore;
  readonly #onCommitted: (hashes: readonly string[]) => void;
  readonly #openChanges = new Set<PendingChange>();
  /** The paths to which renames have moved the files of a call in progress. */
  readonly #movedPaths = new WeakMap<PendingChange, string[]>();
  /** For each change whose process has died, the file that it left. */
  readonly #abandoned = new WeakMap<PendingChange, AbandonedFile>();
  /** For each path, the local file as it was last committed. */
  readonly #states = new Map<string, PathState>();
  /** The calls that have overlapped the current scan. They commit their paths themselves, possibly in a newer state. */
  #callsDuringScan: Set<FileChange> | undefined = undefined;
  /** The signatures of the paths that the last scan found changed. */
  #changedInLastScan = new Map<string, string>();
  #unstableScans = 0;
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
    if (change.kind === 'open') return hold;
    this.#openChanges.add(hold);
    this.#callsDuringScan?.add(hold);
    return hold;
  }

  release(hold: PendingChange): void {
    this.#openChanges.delete(hold);
  }

  /** Must be called if a process dies during a change. Scans keep skipping the partial file for now, so it is not committed. */
  abandonChange(hold: PendingChange): void {
    if (hold.kind !== 'stream') this.release(hold);
    const stream = hold.kind === 'content' ? this.beginChange({ ...hold, kind: 'stream' }) : hold;
    if (stream.kind === 'stream') this.#abandoned.set(stream, new AbandonedFile(hold.paths[0]!));
  }

  /** Resolves when the cluster has the current content of the paths, or a newer version. */
  commit(change: FileChange, hold?: PendingChange): Promise<void> {
    if (isRename(change)) this.#followRename(change.paths[0]!, change.paths[1]!);
    const paths = [...change.paths, ...((hold && this.#movedPaths.get(hold)) ?? [])];
    return new Promise((resolve, reject) => {
      const request = { kind: change.kind, paths, startMs: hold?.startMs ?? Infinity, resolve, reject };
      this.#queue.push(request);
      this.#callsDuringScan?.add(request);
      if (!this.#isBusy) void this.#processQueue();
    });
  }

  #followRename(from: string, to: string): void {
    for (const hold of this.#openChanges) {
      // A stream reports the current path of its descriptor.
      if (hold.kind === 'stream' || isRename(hold)) continue;
      const known = this.#movedPaths.get(hold) ?? [];
      const moved = [...hold.paths, ...known]
        .filter(file => isWithin(file, from))
        .map(file => to + file.slice(from.length));
      this.#movedPaths.set(hold, [...new Set([...known, ...moved])]);
    }
  }

  /**
   * Commits the changes that the hook has not reported, in one transaction. Unless `isLast` is set, it may leave them to one of
   * the next scans, because a changing file may be half written. Scans must not overlap.
   */
  async scan(isLast: boolean): Promise<void> {
    const globs = this.#globs;
    const { stored, overwritten } = await this.#withStore(async store => {
      const files = this.#expireStreams(store, isLast);
      this.#callsDuringScan = new Set(this.#pendingChanges);
      return { stored: await this.#storedPaths(store, '/'), overwritten: files };
    });
    try {
      const capture = new FileCapture(globs, file => !this.#mayScan(file));
      await capture.list();
      const changed = new Map<string, string>();
      for (const file of new Set([...capture.listing.keys(), ...stored, ...this.skippedPaths.keys()])) {
        const signature = statSignatureOf(capture.listing.get(file)?.stats);
        if (signature !== this.#states.get(file)?.signature && this.#mayScan(file)) changed.set(file, signature);
      }
      const isStable = [...changed].every(([file, signature]) => signature === this.#changedInLastScan.get(file));
      const isDue = isLast || isStable || ++this.#unstableScans >= MAX_UNSTABLE_SCANS;
      this.#changedInLastScan = changed;
      const matched = new Set(
        [...capture.listing.values()].flatMap(item => (item.stats.isFile() ? globs.entriesOf(item.file) : [])),
      );
      // Skip this for the scan at startup, when the application may not have created its files yet.
      if (!isLast) this.unmatchedGlobs = globs.entries.filter(entry => !matched.has(entry));
      if (isDue && changed.size > 0) await capture.read([...changed.keys()], !isLast);
      const held = await this.#withStore(store => this.#commitCapture(store, capture));
      if (!isDue) return;
      for (const file of overwritten) held.set(file, 'was truncated, and has not been closed or synced');
      this.heldBack = held;
      if (capture.busy.size === 0) this.#unstableScans = 0;
    } finally {
      this.#callsDuringScan = undefined;
    }
  }

  /** Hands files that stay open over to the scan, except those that are overwriting a complete version. Returns the latter. */
  #expireStreams(store: FileStore, isLast: boolean): string[] {
    const overwritten: string[] = [];
    for (const hold of this.#openChanges) {
      if (hold.kind !== 'stream' || performance.now() - hold.startMs <= MAX_OPEN_STREAM_MS) continue;
      const file = hold.paths[0]!;
      const hasContent = (store.entries.get(this.#globs.clusterNameOf(file, false) ?? '')?.size ?? 0) > 0;
      const isStoredSince = (this.#states.get(file)?.readMs ?? 0) > hold.startMs;
      const left = this.#abandoned.get(hold);
      const isUnfinished =
        left === undefined ? performance.now() - hold.startMs <= MAX_OVERWRITE_MS : !left.hasNewContent();
      if (hasContent && isUnfinished && !isStoredSince && fs.existsSync(file)) overwritten.push(file);
      else if (!isLast) this.release(hold);
    }
    return overwritten;
  }

  /** Returns the paths that were held back. */
  async #commitCapture(store: FileStore, capture: FileCapture): Promise<Map<string, string>> {
    const { roots } = this.#globs;
    for (const root of roots) await this.#checkRoot(store, root);
    let held = heldBackPaths(capture, roots);
    const isHeld = (file: string): boolean => withParents(file).some(parent => held.has(parent));
    const differences = new Map<string, Difference>();
    for (const [file, image] of capture.images) {
      await yieldIfDue();
      if (isHeld(file) || !this.#mayScan(file)) continue;
      const content = isReplicable(image.found) ? capture.contentOf(image.found) : undefined;
      differences.set(file, await this.#stageDifference(store, file, { ...image, content }, true));
    }
    // Reading the contents can reveal more busy or unreadable files.
    held = heldBackPaths(capture, roots);
    const storedAt = (file: string): FileEntry | undefined =>
      store.entries.get(this.#globs.clusterNameOf(file, false) ?? '');
    for (const source of sourcesOfHeldFiles(capture, isHeld, storedAt, file => this.#states.get(file)?.fileId))
      held.set(source, 'was moved to a path that is held back');
    await this.#commitDifferences(
      store,
      [...differences].filter(([file]) => !isHeld(file)),
    );
    return held;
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
    const differences = new Map<string, Difference>();
    for (let reported = await this.#pathsAffectedBy(store, requests); reported.size > 0;) {
      const fresh: string[] = [];
      for (const [file, startMs] of reported) {
        await yieldIfDue();
        const endMs = performance.now() + OVERWRITE_WAIT_MS;
        while (this.#isBeingOverwritten(file, startMs) && performance.now() < endMs) await sleep(1);
        const before = differences.get(file);
        const difference = await this.#stageDifference(store, file, readImage(this.#globs, file), false);
        if (before === undefined || before.state.exists !== difference.state.exists) fresh.push(file);
        differences.set(file, difference);
      }
      // A concurrent rename may have moved these files. Its source and target must be committed together.
      const renames = this.#pendingChanges.filter(
        item => isRename(item) && fresh.some(file => affectsPath(item, file)),
      );
      reported = await this.#pathsAffectedBy(store, renames);
    }
    this.#callsDuringScan?.add({ kind: 'entry', paths: [...differences.keys()] });
    await this.#commitDifferences(store, [...differences]);
  }

  async #commitDifferences(store: FileStore, differences: readonly [string, Difference][]): Promise<void> {
    const changes = new Map(differences.flatMap(([, difference]) => [...difference.changes]));
    await store.commit(changes);
    this.#onCommitted([...changes.values()].flatMap(entry => entry?.hash ?? []));
    for (const [file, { state }] of differences) {
      if (state.exists) this.#states.set(file, state);
      else this.#states.delete(file);
      if (state.reasonSkipped === undefined) this.skippedPaths.delete(file);
      else this.skippedPaths.set(file, state.reasonSkipped);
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
      if (this.#states.get(file)?.signature !== statSignatureOf(stats)) paths.add(file);
    for (const file of this.skippedPaths.keys()) if (isWithin(file, top)) paths.add(file);
    for (const file of await this.#storedPaths(store, top))
      if (this.#states.get(file)?.signature !== statSignatureOf(statsOf(file))) paths.add(file);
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

  /** Compares a local path with the cluster's version, and stages its content. */
  async #stageDifference(
    store: FileStore,
    file: string,
    { found, isSettled, content }: FileImage,
    isScan: boolean,
  ): Promise<Difference> {
    const before = this.#states.get(file);
    const readMs = performance.now();
    // Forget the signature first: a commit that reports an error may still take effect, which would make it wrong.
    if (before !== undefined) this.#states.set(file, { ...before, signature: undefined });
    const reasonSkipped = found && skipReason(found.stats);
    const entry = found && (content !== undefined || found.stats.isDirectory()) ? entryOf(found, content) : undefined;
    const stored = found && store.entries.get(found.name);
    const changes = new Map<string, FileEntry | undefined>();
    if (reasonSkipped === 'size') {
      if (stored !== undefined && before?.mayBeFragment === true && isFragmentOf(found!, stored))
        changes.set(stored.name, undefined);
    } else {
      for (const isDirectory of [false, true]) {
        const old = store.entries.get(this.#globs.clusterNameOf(file, isDirectory) ?? '');
        if (old !== undefined && (old.hash === null) === isDirectory && old.name !== entry?.name)
          changes.set(old.name, undefined);
      }
    }
    if (entry && (stored?.hash !== entry.hash || stored.mode !== entry.mode || stored.modifiedMs !== entry.modifiedMs))
      changes.set(entry.name, entry);
    if (content !== undefined) await store.stage(entry!.hash!, content);
    const signature = isSettled ? statSignatureOf(found?.stats) : undefined;
    const mayBeFragment =
      isScan &&
      content !== undefined &&
      (before?.mayBeFragment === true || (stored?.hash !== entry!.hash && !startsWith(content, stored)));
    const fileId = fileIdOf(found?.stats);
    return { changes, state: { exists: found !== undefined, fileId, signature, reasonSkipped, readMs, mayBeFragment } };
  }

  /** Whether another call is writing the file. Streams opened before `sinceMs` are ignored: one may be waiting for this commit. */
  #isBeingOverwritten(file: string, sinceMs: number): boolean {
    return [...this.#openChanges].some(
      ({ kind, paths, startMs }) =>
        (kind === 'content' || (kind === 'stream' && startMs > sinceMs)) && paths.includes(file),
    );
  }

  /** Whether the scan may commit the file. It skips files with a pending call, so that a rename commits in one transaction. */
  #mayScan(file: string): boolean {
    for (const change of this.#callsDuringScan ?? []) if (affectsPath(change, file)) return false;
    return true;
  }

  /** The `node:fs` calls that have begun and will be committed after the current commit. */
  get #pendingChanges(): PendingChange[] {
    return [...this.#openChanges, ...this.#retryQueue, ...this.#queue];
  }
}
