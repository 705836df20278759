/** Updates the local files to match the cluster's before the application starts. */

import fs from 'node:fs';
import path from 'node:path';
import { assertPreserved } from '../copies/invariants.ts';
import { skipReason, hashOf, isFragmentOf, listFiles, readEntry, statsOf, yieldIfDue } from './disk.ts';
import type { FileEntry, LocalFile } from './disk.ts';
import { isWithin, type FileGlobs } from './globs.ts';
import { batchesOf, type FileStore } from './store.ts';

/** How removing a mount point fails. In a container, its directory is often read-only or belongs to root. */
const MOUNT_POINT_CODES = ['EBUSY', 'EROFS', 'EACCES'];

export interface CheckoutOptions {
  readonly globs: FileGlobs;
  readonly store: FileStore;
  readonly lastRanHere: boolean;
  /** The directory to which local files are moved if they differ from the cluster's. */
  readonly asideDirectory: string;
  /** The hashes of contents that this machine knows were once committed. A local file with such a hash is outdated and safe to delete. */
  readonly committedHashes: ReadonlySet<string>;
  readonly signal: AbortSignal;
}

/** Writes the cluster's files to disk, and returns the paths that were moved aside. Safe to repeat after an interruption. */
export function checkOutFiles(options: CheckoutOptions): Promise<string[]> {
  return new FileCheckout(options).run();
}

class FileCheckout {
  readonly #options: CheckoutOptions;
  /** The cluster's files and directories, by local path. */
  readonly #clusterFiles = new Map<string, FileEntry>();
  readonly #movedAside: string[] = [];

  constructor(options: CheckoutOptions) {
    this.#options = options;
    for (const entry of options.store.entries.values()) {
      const file = options.globs.localPathOf(entry.name, entry.hash === null);
      if (file !== undefined) this.#clusterFiles.set(file, entry);
    }
  }

  async run(): Promise<string[]> {
    const { globs, store } = this.#options;
    const local = [...(await listFiles(globs)).values()];
    await this.#yieldOrAbort();
    for (const { file, stats } of local) if (stats.isDirectory()) setMode(file, stats.mode | 0o700);
    for (const found of local.toReversed()) {
      await this.#yieldOrAbort();
      if (this.#isNewerThanStored(found)) this.#clusterFiles.delete(found.file);
      else if (!this.#clusterFiles.has(found.file)) this.#removeUnwanted(found);
    }
    const wanted = [...this.#clusterFiles].map(([file, entry]) => ({ file, entry }));
    const directories = wanted
      .filter(({ entry }) => entry.hash === null)
      .toSorted((a, b) => b.file.length - a.file.length);
    const missing = [];
    for (const { file, entry } of wanted) {
      await this.#yieldOrAbort();
      this.#makeDirectory(entry.hash === null ? file : path.dirname(file));
      if (entry.hash === null) continue;
      if (this.#hashAt(file) === entry.hash) setAttributes(file, entry);
      else missing.push({ file, entry });
    }
    for (const batch of batchesOf(missing)) {
      const contents = await store.contents(batch.map(({ entry }) => entry.hash!));
      for (const { file, entry } of batch) {
        await this.#yieldOrAbort();
        this.#write(file, entry, contents.get(entry.hash!));
      }
    }
    // Restore directory modes, except for the working directory, which is not the application's data.
    for (const { file, entry } of directories) if (entry.name !== '.') setMode(file, entry.mode);
    return this.#movedAside;
  }

  /** Whether a file is oversized, and the cluster has only an earlier version or a fragment of it. */
  #isNewerThanStored(found: LocalFile): boolean {
    const entry = this.#clusterFiles.get(found.file);
    if (entry === undefined || skipReason(found.stats) !== 'size') return false;
    return this.#options.lastRanHere || isFragmentOf(found, entry);
  }

  /** Yields to the event loop. Throws if this instance was canceled meanwhile, because its successor may be using the files. */
  async #yieldOrAbort(): Promise<void> {
    await yieldIfDue();
    this.#options.signal.throwIfAborted();
  }

  /** Removes a path that the cluster does not have. A file that cannot be replicated stays in place, and `status` reports it. */
  #removeUnwanted({ file, stats }: LocalFile): void {
    if (!stats.isDirectory()) {
      if (skipReason(stats) === undefined) this.#deleteOrMoveAside(file);
    } else if (!this.#options.globs.isAboveRoot(file) && fs.readdirSync(file).length === 0) {
      ignoring(['EBUSY'], () => fs.rmdirSync(file));
    }
  }

  #hashAt(file: string): string | undefined {
    const stats = statsOf(file);
    if (stats?.isFile() !== true || skipReason(stats) !== undefined) return undefined;
    return readEntry({ file, name: '', stats })?.entry.hash ?? undefined;
  }

  /** Frees a path. Deletes an outdated copy or an empty directory, and moves anything else to `asideDirectory`. A mount point stays. */
  #deleteOrMoveAside(file: string): void {
    const { asideDirectory, committedHashes } = this.#options;
    const stats = statsOf(file);
    if (stats === undefined) return;
    const hash = this.#hashAt(file);
    // Require a certain mount point unless the file is overwritten next, or a deleted file would return.
    const unlessMounted = (remove: () => void): void =>
      ignoring(this.#clusterFiles.has(file) ? MOUNT_POINT_CODES : ['EBUSY'], remove);
    if (hash !== undefined && committedHashes.has(hash)) {
      assertPreserved(file, committedHashes);
      return unlessMounted(() => fs.unlinkSync(file));
    }
    if (stats.isDirectory() && fs.readdirSync(file).length === 0) return fs.rmdirSync(file);
    // Name the directory after the hash, so that a file that reappears in each new container is kept only once.
    const target = path.join(asideDirectory, (hash ?? hashOf(`${stats.ino} ${stats.ctimeMs}`)).slice(0, 16), file);
    fs.mkdirSync(path.dirname(target), { recursive: true, mode: 0o700 });
    try {
      fs.renameSync(file, target);
    } catch (error) {
      if (!['EXDEV', ...MOUNT_POINT_CODES].includes((error as NodeJS.ErrnoException).code!)) throw error;
      fs.cpSync(file, target, { recursive: true, preserveTimestamps: true, verbatimSymlinks: true });
      assertPreserved(file, committedHashes, target);
      if (stats.isDirectory()) fs.rmSync(file, { recursive: true });
      else unlessMounted(() => fs.unlinkSync(file));
    }
    this.#movedAside.push(file);
  }

  /** Creates a directory and its parents. Does not follow symbolic links, which could lead outside the globs' directories. */
  #makeDirectory(directory: string): void {
    if (directory === '/') return;
    this.#makeDirectory(path.dirname(directory));
    const stats = statsOf(directory);
    if (stats?.isDirectory() === true) return;
    if (stats !== undefined && !this.#options.globs.roots.some(root => isWithin(directory, root)))
      throw new Error(`${directory} is not a directory`);
    this.#deleteOrMoveAside(directory);
    fs.mkdirSync(directory, this.#clusterFiles.has(directory) ? 0o700 : 0o777);
    inheritOwner(directory);
  }

  #write(file: string, entry: FileEntry, content: Uint8Array | undefined): void {
    if (content === undefined || hashOf(content) !== entry.hash)
      throw new Error(`the cluster's content of ${entry.name} does not match its hash`);
    const owner = statsOf(file);
    this.#deleteOrMoveAside(file);
    // A file that is mounted by itself can only be overwritten in place.
    const { O_WRONLY, O_TRUNC, O_NOFOLLOW } = fs.constants;
    const descriptor = fs.openSync(file, statsOf(file) === undefined ? 'wx' : O_WRONLY | O_TRUNC | O_NOFOLLOW, 0o600);
    try {
      fs.writeFileSync(descriptor, content);
    } finally {
      fs.closeSync(descriptor);
    }
    inheritOwner(file, owner);
    setAttributes(file, entry);
  }
}

/** As root, copies the owner from `owner` or else the parent directory, because the application may run as another user. */
function inheritOwner(file: string, owner?: fs.Stats): void {
  if (process.getuid?.() !== 0) return;
  const { uid, gid } = owner ?? fs.statSync(path.dirname(file));
  ifPermitted(() => fs.lchownSync(file, uid, gid));
}

function setAttributes(file: string, { mode, modifiedMs }: FileEntry): void {
  setMode(file, mode);
  if (Math.round(fs.lstatSync(file).mtimeMs) !== modifiedMs)
    ifPermitted(() => fs.utimesSync(file, new Date(), new Date(modifiedMs)));
}

function setMode(file: string, mode: number): void {
  if ((fs.lstatSync(file).mode & 0o7777) !== (mode & 0o7777)) ifPermitted(() => fs.chmodSync(file, mode & 0o7777));
}

/** Runs `change` and ignores EPERM and EROFS, because a mounted volume often belongs to another user or is read-only. */
const ifPermitted = (change: () => void): void => ignoring(['EPERM', 'EROFS'], change);

function ignoring(codes: readonly string[], change: () => void): void {
  try {
    change();
  } catch (error) {
    if (!codes.includes((error as NodeJS.ErrnoException).code!)) throw error;
  }
}
