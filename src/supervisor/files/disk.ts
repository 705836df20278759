/** Reads the files of `--replicate-files` from this machine's disk. */

import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { isWithin, type FileGlobs } from './globs.ts';

/** The size limit for a replicated file, which exists because each change commits the whole file. */
export const MAX_FILE_BYTES: number = 16 * 2 ** 20;
/** Disk work yields to the event loop after this long, because the same thread renews the lease and forwards connections. */
const TIME_SLICE_MS = 4;
/** The assumed timestamp granularity: within this time, a file can change again without getting a new timestamp. */
const TIMESTAMP_GRANULARITY_MS = 2000;

/** What the cluster stores about a file or directory. */
export interface FileEntry {
  readonly name: string;
  readonly mode: number;
  readonly modifiedMs: number;
  readonly size: number;
  /** The SHA-256 of the content. Null for a directory. */
  readonly hash: string | null;
}

export interface LocalFile {
  readonly file: string;
  readonly name: string;
  readonly stats: fs.Stats;
}

let sliceEndMs = 0;

export async function yieldIfDue(): Promise<void> {
  if (performance.now() < sliceEndMs) return;
  await nextTurn();
  sliceEndMs = performance.now() + TIME_SLICE_MS;
}

/** Runs `read`, and returns undefined if it fails because the path does not exist. */
export function unlessMissing<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'ENOENT' || code === 'ENOTDIR' || code === 'ENAMETOOLONG') return undefined;
    throw error;
  }
}

export const statsOf = (file: string): fs.Stats | undefined =>
  unlessMissing(() => fs.lstatSync(file, { throwIfNoEntry: false }));

/** Returns the file, directory or link at a path, or undefined if it is missing or not replicated. */
export function findLocalFile(globs: FileGlobs, file: string): LocalFile | undefined {
  const stats = statsOf(file);
  if (stats === undefined) return undefined;
  const isLinkedDirectory = stats.isSymbolicLink() && leadsToDirectory(file);
  const name =
    globs.clusterNameOf(file, stats.isDirectory()) ?? (isLinkedDirectory ? globs.clusterNameOf(file, true) : undefined);
  // Ignore sockets, pipes and devices, which have no content to replicate.
  const hasData = stats.isFile() || stats.isDirectory() || stats.isSymbolicLink();
  return name === undefined || !hasData ? undefined : { file, name, stats };
}

/** Whether one of the file's ancestor directories has been replaced by a symbolic link, or removed. */
export const hasLinkedParent = (file: string): boolean =>
  unlessMissing(() => fs.realpathSync.native(path.dirname(file))) !== path.dirname(file);

function leadsToDirectory(link: string): boolean {
  try {
    return fs.statSync(link).isDirectory();
  } catch {
    return false;
  }
}

/** Lists all replicated paths at or below `top`, parents first. Rejects at an unreadable path unless `onUnreadable` is set. */
export async function listFiles(
  globs: FileGlobs,
  top = '/',
  onUnreadable: (file: string, error: unknown) => void = (_, error) => {
    throw error;
  },
): Promise<Map<string, LocalFile>> {
  const all = new Map<string, LocalFile>();
  const visit = (file: string): Promise<void> => add(file).catch((error: unknown) => onUnreadable(file, error));
  const add = async (file: string): Promise<void> => {
    await yieldIfDue();
    const found = all.has(file) ? undefined : findLocalFile(globs, file);
    if (found === undefined) return;
    all.set(file, found);
    if (!found.stats.isDirectory()) return;
    for (const bytes of unlessMissing(() => fs.readdirSync(file, 'buffer')) ?? []) {
      const child = path.join(file, bytes.toString());
      if (!bytes.equals(Buffer.from(bytes.toString())) && globs.isAffectedBy(child))
        onUnreadable(child, new Error(`the name of ${child} is not valid UTF-8`));
      await visit(child);
    }
  };
  for (const file of [top, ...globs.roots.filter(root => isWithin(root, top)).toSorted()]) await visit(file);
  return all;
}

export type SkipReason = 'link' | 'size';

/** Returns why a file cannot be replicated (it is a symbolic link, or too large), or undefined if it can be. */
export function skipReason(stats: fs.Stats): SkipReason | undefined {
  if (stats.isSymbolicLink()) return 'link';
  return stats.isFile() && stats.size > MAX_FILE_BYTES ? 'size' : undefined;
}

/** Returns a string built from a file's metadata that changes whenever the file changes. */
export function statSignatureOf(stats: fs.Stats | undefined): string {
  if (stats === undefined) return 'missing';
  const { ino, mode, size, mtimeMs, ctimeMs } = stats;
  return stats.isDirectory() ? String(mode) : [ino, mode, size, mtimeMs, ctimeMs].join();
}

/** Returns an id for a file. It survives a rename, and changes if the file is deleted and created again. */
export const fileIdOf = (stats: fs.Stats | undefined): string | undefined =>
  stats && `${stats.ino} ${stats.birthtimeMs}`;

/** Whether the file's timestamp is old enough that any further change is certain to alter its signature. */
export const hasStableTimestamp = (stats: fs.Stats): boolean =>
  stats.isDirectory() || Math.abs(Date.now() - stats.ctimeMs) > TIMESTAMP_GRANULARITY_MS;

export const hashOf = (content: Uint8Array | string): string => createHash('sha256').update(content).digest('hex');

/** Reads the first `maxBytes` of a file. Returns undefined if the file was just removed. */
export function readFile(
  file: string,
  maxBytes: number = Infinity,
): { readonly stats: fs.Stats; readonly content: Buffer } | undefined {
  const { O_RDONLY, O_NOFOLLOW, O_NONBLOCK } = fs.constants;
  const descriptor = unlessMissing(() => fs.openSync(file, O_RDONLY | O_NOFOLLOW | O_NONBLOCK));
  if (descriptor === undefined) return undefined;
  try {
    const stats = fs.fstatSync(descriptor);
    if (stats.size <= maxBytes) return { stats, content: fs.readFileSync(descriptor) };
    const buffer = Buffer.alloc(maxBytes);
    return { stats, content: buffer.subarray(0, fs.readSync(descriptor, buffer)) };
  } finally {
    fs.closeSync(descriptor);
  }
}

/** Whether a stored version is only the beginning of a local file. */
export function isFragmentOf({ file, stats }: LocalFile, { size, hash, modifiedMs }: FileEntry): boolean {
  if (size >= stats.size || modifiedMs > Math.round(stats.mtimeMs)) return false;
  try {
    return hashOf(readFile(file, size)?.content ?? '') === hash;
  } catch {
    return false;
  }
}

/** Returns the entry of a file with this content or, without content, of a directory. */
export function entryOf({ name, stats }: LocalFile, content?: Buffer): FileEntry {
  if (content === undefined) return { name, mode: stats.mode & 0o7777, modifiedMs: 0, size: 0, hash: null };
  // Drop the setuid and setgid bits, because the file may get a different owner on another machine.
  const mode = stats.mode & 0o777;
  return { name, mode, modifiedMs: Math.round(stats.mtimeMs), size: content.length, hash: hashOf(content) };
}

/** Reads the entry and content of a replicable file, or the entry of a directory. Returns undefined if the file was just removed. */
export function readEntry(found: LocalFile): { readonly entry: FileEntry; readonly content?: Buffer } | undefined {
  if (found.stats.isDirectory()) return { entry: entryOf(found) };
  const read = readFile(found.file);
  return read && { entry: entryOf({ ...found, stats: read.stats }, read.content), content: read.content };
}

export function isMountedReadOnly(file: string): boolean {
  try {
    fs.accessSync(file, fs.constants.W_OK);
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EROFS';
  }
}
