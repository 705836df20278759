/**
 * Records which copy of a database this machine has published, so that any other file at that path is detected. The record is
 * stored in the node's directory, and all processes of the machine share it.
 */

import { createHash, randomUUID } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { hasContent } from '../../drivers/sync/file-header.ts';
import type { ReplicatedFile } from '../patterns.ts';

/** A lock older than this was left by a dead process, because the lock is only ever held for a few system calls. */
const STALE_LOCK_MS = 30_000;
const LOCK_RETRY_MS = 10;
/** The offset of the write version field in a SQLite file header. */
export const WRITE_VERSION_OFFSET = 18;
export const TEMP_PREFIX = '.dqlite-copy-';

export interface CopyIdentity {
  /** The file's size and modification time, as `statSignature` returns them. */
  readonly stat: string;
  readonly fingerprint: string;
  /** The hash of the file's header. Missing in the records of versions before 0.12.0. */
  readonly header?: string | undefined;
}

export interface PublishRecord {
  /** The valid copies. There are two while the file is being replaced, because a crash can leave either one at the path. */
  readonly copies: readonly CopyIdentity[];
  /** A read token. The copy contains all commits up to this token. */
  readonly token: string;
  /** When the file was last known to be current. */
  readonly atMs: number;
  /** The path of the copy. Missing in the records of version 0.6.0. */
  readonly file?: string;
}

/** Returns a file's size and modification time as a string, or undefined if the file is missing or empty. */
export function statSignature(file: string): string | undefined {
  const stats = fs.statSync(file, { bigint: true, throwIfNoEntry: false });
  return stats === undefined || stats.size === 0n ? undefined : `${stats.size}:${stats.mtimeNs}`;
}

/** Makes a rename in a directory durable, where the system supports that. */
export function syncDirectory(directory: string): void {
  if (process.platform === 'win32') return;
  const descriptor = fs.openSync(directory, 'r');
  try {
    fs.fsyncSync(descriptor);
  } finally {
    fs.closeSync(descriptor);
  }
}

export const hashedPath = (directory: string, key: string): string =>
  path.join(directory, createHash('sha256').update(key).digest('hex').slice(0, 32));

/** If `file` was a database's configured path before that path changed, returns the database name. `file` must be canonical. */
export function formerDatabaseAt(nodeDirectory: string, file: string): string | undefined {
  const marker = `${hashedPath(path.resolve(nodeDirectory, 'published'), file)}.former`;
  return fs.existsSync(marker) ? fs.readFileSync(marker, 'utf8') : undefined;
}

/** Returns undefined if the record is missing or incomplete. */
export function readRecord<Content = PublishRecord>(file: string): Content | undefined {
  try {
    return JSON.parse(fs.readFileSync(file, 'utf8')) as Content;
  } catch (error) {
    if (error instanceof SyntaxError || (error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}

export class CopyRecord {
  readonly directory: string;
  readonly #database: string;
  readonly file: string;
  readonly #recordPath: string;

  constructor(nodeDirectory: string, { database, file }: ReplicatedFile) {
    this.directory = path.resolve(nodeDirectory, 'published');
    this.file = file;
    this.#database = database;
    this.#recordPath = hashedPath(this.directory, database);
  }

  read(): PublishRecord | undefined {
    const latest = readRecord(this.#recordPath);
    if (latest?.file === undefined || latest.file === this.file) return latest;
    // The latest record is for another path. Prefer an earlier record for this path, if there is one.
    return readRecord(this.#formerRecordPath(this.file)) ?? latest;
  }

  #formerRecordPath(file: string): string {
    return `${hashedPath(this.directory, `${this.#database}\0${file}`)}.former-record`;
  }

  /** Classifies the file at the path without reading it. An `unknown` file may be our copy with a new modification time. */
  get state(): 'absent' | 'ours' | 'unknown' {
    const file = this.file;
    if (hasContent(`${file}-wal`) || hasContent(`${file}-journal`)) return 'unknown';
    // Another process may replace the file meanwhile, so accept the record from before or after the `stat`.
    const before = this.read()?.copies ?? [];
    const stat = statSignature(file);
    if (stat === undefined) return 'absent';
    const isListed = (copy: CopyIdentity): boolean => copy.stat === stat;
    return before.some(isListed) || this.read()?.copies.some(isListed) === true ? 'ours' : 'unknown';
  }

  /** Replaces the record atomically. Must be called inside `withLock`. */
  write(published: PublishRecord): void {
    fs.writeFileSync(`${this.#recordPath}.new`, JSON.stringify({ ...published, file: this.file }), { flush: true });
    fs.renameSync(`${this.#recordPath}.new`, this.#recordPath);
    syncDirectory(this.directory);
  }

  /** If the latest copy is at another path, records that an outdated copy remains there. Must be called inside `withLock`. */
  markFormerPath(): void {
    const latest = readRecord(this.#recordPath);
    if (latest?.file === undefined || latest.file === this.file) return;
    fs.writeFileSync(`${hashedPath(this.directory, latest.file)}.former`, this.#database);
    fs.writeFileSync(this.#formerRecordPath(latest.file), JSON.stringify(latest));
  }

  /** The permissions of the imported file, which its copies inherit. */
  get mode(): number | undefined {
    return fs.statSync(`${this.#recordPath}.mode`, { throwIfNoEntry: false })?.mode;
  }

  setMode(mode: number): void {
    fs.closeSync(fs.openSync(`${this.#recordPath}.mode`, fs.constants.O_CREAT));
    fs.chmodSync(`${this.#recordPath}.mode`, mode);
  }

  /** When the application last wrote the file through `node:fs`, for example to make a backup or copy a template. */
  get appWriteTimeMs(): number | undefined {
    return fs.statSync(`${this.#recordPath}.placed`, { throwIfNoEntry: false })?.mtimeMs;
  }

  setAppWritten(isAppWritten: boolean): void {
    if (!isAppWritten) return fs.rmSync(`${this.#recordPath}.placed`, { force: true });
    fs.mkdirSync(this.directory, { recursive: true, mode: 0o700 });
    fs.writeFileSync(`${this.#recordPath}.placed`, this.file);
  }

  /** Returns a sparse file that stands in for the database in `stat` and `access` if there is no copy. */
  createPlaceholder(bytes: number): string {
    const file = `${this.#recordPath}.placeholder`;
    fs.mkdirSync(this.directory, { recursive: true, mode: 0o700 });
    fs.closeSync(fs.openSync(file, 'a'));
    fs.truncateSync(file, bytes);
    return file;
  }

  /** Returns the path of a read-only duplicate of the published copy. SQLite cannot write to it, even as root. */
  readOnlyCopy(): string {
    const file = `${this.#recordPath}.readonly`;
    const { mtime } = fs.statSync(this.file);
    if (fs.statSync(file, { throwIfNoEntry: false })?.mtime.getTime() === mtime.getTime()) return file;
    const temporary = path.join(this.directory, TEMP_PREFIX + randomUUID());
    fs.copyFileSync(this.file, temporary, fs.constants.COPYFILE_FICLONE);
    fs.chmodSync(temporary, 0o600);
    const descriptor = fs.openSync(temporary, 'r+');
    try {
      // SQLite opens a file with an unknown write version as read-only.
      fs.writeSync(descriptor, Uint8Array.of(3), 0, 1, WRITE_VERSION_OFFSET);
      fs.fsyncSync(descriptor);
    } finally {
      fs.closeSync(descriptor);
    }
    fs.utimesSync(temporary, mtime, mtime);
    fs.renameSync(temporary, file);
    return file;
  }

  /** Deletes the record and the read-only duplicate. Must be called inside `withLock`. */
  remove(): void {
    fs.rmSync(`${this.#recordPath}.readonly`, { force: true });
    fs.rmSync(this.#recordPath, { force: true });
  }

  /** Runs `work` while no other process or thread changes the record or the published file. */
  async withLock<T>(work: () => T): Promise<T> {
    const lock = `${this.#recordPath}.lock`;
    fs.mkdirSync(this.directory, { recursive: true, mode: 0o700 });
    while (fs.mkdirSync(lock, { recursive: true }) === undefined) {
      const takenMs = fs.statSync(lock, { throwIfNoEntry: false })?.mtimeMs ?? Date.now();
      if (Math.abs(Date.now() - takenMs) > STALE_LOCK_MS) fs.rmSync(lock, { recursive: true, force: true });
      await sleep(LOCK_RETRY_MS);
    }
    try {
      return work();
    } finally {
      fs.rmSync(lock, { recursive: true, force: true });
    }
  }
}
