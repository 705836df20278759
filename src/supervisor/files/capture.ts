/** Reads changed files as they all were at one instant, while other programs write (design rules, "Scanning files"). */

import fs from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '../../base/lib/errors.ts';
import {
  findLocalFile,
  hasLinkedParent,
  hasStableTimestamp,
  listFiles,
  MAX_FILE_BYTES,
  readFile,
  skipReason,
  statSignatureOf,
  unlessMissing,
  yieldIfDue,
  type LocalFile,
} from './disk.ts';
import type { FileGlobs } from './globs.ts';

/** How long the files must be unchanged in each attempt. A state that lasts is less likely to include a writer's lock file. */
const QUIET_MS = [60, 60, 30, 10, 0, 0, 0];
/** Contents beyond this total are read during the commit, so those files must not change until then. */
const MAX_BUFFERED_BYTES = 64 * 2 ** 20;
const MAX_STAT_ROUNDS = 20;

export interface FileImage {
  /** Undefined if the path is missing. */
  readonly found: LocalFile | undefined;
  /** Whether any later change is certain to alter the file's signature. */
  readonly isSettled: boolean;
  readonly content?: Buffer | undefined;
}

/** Ignores changes to a file that cannot be replicated anyway. */
const versionOf = (found: LocalFile | undefined): string =>
  (found && skipReason(found.stats)) ?? statSignatureOf(found?.stats);

export const isReplicable = (found: LocalFile | undefined): found is LocalFile =>
  found?.stats.isFile() === true && skipReason(found.stats) === undefined;

/** Reads one path as it is now. Throws if it is unreadable. */
export function readImage(globs: FileGlobs, file: string): FileImage {
  const found = hasLinkedParent(file) ? undefined : findLocalFile(globs, file);
  const isSettled = found !== undefined && hasStableTimestamp(found.stats);
  if (!isReplicable(found)) return { found, isSettled };
  const read = readFile(file);
  if (read === undefined) return { found: undefined, isSettled: false };
  return { found: { ...found, stats: read.stats }, isSettled: hasStableTimestamp(read.stats), content: read.content };
}

export class FileCapture {
  listing: ReadonlyMap<string, LocalFile> = new Map();
  readonly images: Map<string, FileImage> = new Map();
  /** The paths that changed during the last attempt. The images of all other paths existed together. */
  readonly busy: Set<string> = new Set();
  /** The error message for each path that cannot be read. */
  readonly unreadable: Map<string, string> = new Map();
  readonly #globs: FileGlobs;
  readonly #isIgnored: (file: string) => boolean;
  /** The paths that changed during any attempt. */
  readonly #active = new Set<string>();

  constructor(globs: FileGlobs, isIgnored: (file: string) => boolean) {
    this.#globs = globs;
    this.#isIgnored = isIgnored;
  }

  async list(): Promise<void> {
    this.listing = await listFiles(this.#globs, '/', (file, error) => this.unreadable.set(file, messageOf(error)));
  }

  /** Fills `images` with the `changed` paths, and with those that have changed since `list`. */
  async read(changed: readonly string[], prefersQuiet: boolean): Promise<void> {
    for (const quietMs of QUIET_MS) {
      this.busy.clear();
      await this.#readImages(new Set([...this.#active, ...changed]));
      if (prefersQuiet && quietMs > 0) await sleep(quietMs);
      await this.#verifyNames();
      await this.#verifyImages();
      await this.#verifyOtherFiles();
      for (const file of this.busy) {
        if (this.#isIgnored(file) || this.unreadable.has(file)) this.busy.delete(file);
        else this.#active.add(file);
      }
      if (this.busy.size === 0) return;
    }
  }

  /** Returns the content of a captured file. If that is lost, adds the file to `busy` or `unreadable`. */
  contentOf({ file, stats }: LocalFile): Buffer | undefined {
    const buffered = this.images.get(file)?.content;
    if (buffered !== undefined) return buffered;
    const content = this.#read(file);
    if (content !== undefined && versionOf(this.#find(file)) === statSignatureOf(stats)) return content;
    if (!this.unreadable.has(file)) this.busy.add(file);
    return undefined;
  }

  async #readImages(files: ReadonlySet<string>): Promise<void> {
    this.images.clear();
    let bytes = 0;
    for (const file of files) {
      await yieldIfDue();
      if (this.#isIgnored(file)) continue;
      const found = this.#find(file);
      const isSettled = found !== undefined && hasStableTimestamp(found.stats);
      const fits = isReplicable(found) && bytes + found.stats.size <= MAX_BUFFERED_BYTES;
      const content = fits ? this.#read(file) : undefined;
      bytes += content?.length ?? 0;
      this.images.set(file, { found, isSettled, content });
    }
  }

  /** Looks for short-lived files next to the changed ones, such as a journal, which both listings can miss. */
  async #verifyNames(): Promise<void> {
    for (const directory of new Set([...this.images.keys()].map(file => path.dirname(file)))) {
      await yieldIfDue();
      if (!this.listing.has(directory)) continue;
      for (const child of this.#try(directory, () => fs.readdirSync(directory, { withFileTypes: true })) ?? []) {
        const file = path.join(directory, child.name);
        const isNew = child.isFile() && !this.listing.has(file) && this.images.get(file)?.found === undefined;
        if (isNew && this.#globs.clusterNameOf(file, false) !== undefined) this.busy.add(file);
      }
    }
  }

  async #verifyImages(): Promise<void> {
    const instant = this.#statActiveFiles();
    for (const [file, { found, isSettled, content }] of this.images) {
      await yieldIfDue();
      const now = instant.has(file) ? instant.get(file) : this.#find(file);
      const isSame = versionOf(now) === versionOf(found);
      if (isSame && (isSettled || content === undefined)) continue;
      // A log may keep growing, because its content at the instant is a prefix of its later content.
      const mayMatch = isReplicable(now) && (isSame || (instant.has(file) && hasGrown(found, content, now)));
      const later = mayMatch ? this.#read(file)?.subarray(0, now.stats.size) : undefined;
      if (later !== undefined && later.length === now?.stats.size && content?.equals(later.subarray(0, content.length)))
        this.images.set(file, { found: now, isSettled: false, content: later });
      else this.busy.add(file);
    }
  }

  /** Returns the metadata of the active files at one instant, which lies between two rounds with equal results. */
  #statActiveFiles(): Map<string, LocalFile | undefined> {
    const instant = new Map<string, LocalFile | undefined>();
    const files = [...this.#active].filter(file => this.images.get(file)?.content !== undefined);
    let differing = files;
    for (let round = 0; round < MAX_STAT_ROUNDS && differing.length > 0; round++) {
      for (const file of files) instant.set(file, this.#find(file));
      // The last file defines the instant, so it needs no second look.
      differing = files.slice(0, -1).filter(file => versionOf(this.#find(file)) !== versionOf(instant.get(file)));
    }
    for (const file of differing) this.busy.add(file);
    return instant;
  }

  async #verifyOtherFiles(): Promise<void> {
    const before = this.listing;
    await this.list();
    for (const file of new Set([...before.keys(), ...this.listing.keys()]))
      if (!this.images.has(file) && versionOf(before.get(file)) !== versionOf(this.listing.get(file)))
        this.busy.add(file);
  }

  #find(file: string): LocalFile | undefined {
    return this.#try(file, () => (hasLinkedParent(file) ? undefined : findLocalFile(this.#globs, file)));
  }

  #read(file: string): Buffer | undefined {
    return this.#try(file, () => readFile(file, MAX_FILE_BYTES)?.content);
  }

  #try<T>(file: string, read: () => T): T | undefined {
    try {
      return unlessMissing(read);
    } catch (error) {
      this.unreadable.set(file, messageOf(error));
      return undefined;
    }
  }
}

/** An empty file does not count, because it may have been truncated for a rewrite. */
const hasGrown = (before: LocalFile | undefined, content: Buffer | undefined, { stats }: LocalFile): boolean =>
  stats.ino === before?.stats.ino && stats.size > before.stats.size && content?.length !== 0;
