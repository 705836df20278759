/**
 * The hook's reports to its supervisor, stored as files in the instance directory (DQLITE_INSTANCE). Unlike messages, files
 * work for blocked and short-lived processes. All processes share the same few files.
 */

import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';

const MAX_UNLISTED_FILES = 100;
const UNLISTED_PREFIX = 'unlisted-';

export class HookReports {
  /** Each process with the hook keeps this file open. Unlike a recorded pid, an open descriptor disappears on exit or `exec`. */
  readonly hookFile: string;
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
    this.hookFile = path.join(directory, 'hook');
  }

  /** Must be called once in each process. */
  recordHookLoaded(): void {
    // Open the file read-only, because it may belong to another user.
    createMarker(this.hookFile);
    ignoringErrors(() => fs.openSync(this.hookFile, 'r'));
  }

  get hasHook(): boolean {
    return fs.existsSync(this.hookFile);
  }

  recordReplicatedOpen(): void {
    createMarker(path.join(this.#directory, 'replicated'));
  }

  /** Whether the instance has opened a replicated database. */
  get hasOpenedReplicated(): boolean {
    return fs.existsSync(path.join(this.#directory, 'replicated'));
  }

  recordUnlisted(file: string): void {
    const name = UNLISTED_PREFIX + createHash('sha256').update(file).digest('hex').slice(0, 16);
    // Store the path in a symbolic link, because a link and its content are created atomically.
    ignoringErrors(() => {
      if (this.#unlistedNames.length < MAX_UNLISTED_FILES)
        fs.symlinkSync(`file ${file}`, path.join(this.#directory, name));
    });
  }

  /** The databases that the instance has opened, and that are neither replicated nor declared as local. */
  get unlistedDatabases(): string[] {
    const fileOf = (name: string): string => fs.readlinkSync(path.join(this.#directory, name)).slice('file '.length);
    return this.#unlistedNames.map(fileOf).toSorted();
  }

  get #unlistedNames(): string[] {
    return fs.readdirSync(this.#directory).filter(name => name.startsWith(UNLISTED_PREFIX));
  }
}

/** Creates an empty file that all users can read, unless it exists. Follows no symbolic link. */
function createMarker(file: string): void {
  ignoringErrors(() => {
    const descriptor = fs.openSync(file, 'wx');
    fs.fchmodSync(descriptor, 0o444);
    fs.closeSync(descriptor);
  });
}

/** Ignores errors, because a sandboxed process may be unable to write to the instance directory but must still run. */
function ignoringErrors(work: () => void): void {
  try {
    work();
  } catch {
    // The supervisor gets no report from this process.
  }
}
