/** Hangs, slows or fails the system calls of real processes on one directory. Requires Linux, glibc and gcc. */

import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, realpathSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ROOT } from '../paths.ts';

const SOURCE = path.join(ROOT, 'test/support/faults/faulty-disk.c');
/** The same order as in faulty-disk.c. */
const MODES = ['healthy', 'hung', 'hung writes', 'slow', 'failing'] as const;
const ONSET = { syncMs: 100, durationMs: 500 };

export class FaultyDisk {
  /** The faults affect the processes that start with these environment variables. */
  readonly env: Readonly<Record<string, string>>;
  readonly #controlFile: string;

  /** `workDirectory` receives the library and the control file. It must be outside `directory`, and disks can share it. */
  constructor(directory: string, workDirectory: string) {
    const library = path.join(workDirectory, 'faulty-disk.so');
    if (!existsSync(library))
      execFileSync('gcc', ['-Wall', '-Werror', '-shared', '-fPIC', '-o', library, SOURCE, '-ldl']);
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    this.#controlFile = path.join(mkdtempSync(path.join(workDirectory, 'faulty-disk-')), 'control');
    writeFileSync(this.#controlFile, new Int32Array(2));
    this.env = {
      LD_PRELOAD: library,
      FAULTY_DISK_DIRECTORY: realpathSync(directory),
      FAULTY_DISK_CONTROL: this.#controlFile,
      // io_uring would bypass the library.
      UV_USE_IO_URING: '0',
    };
  }

  /** Blocks reads, writes and `stat`, like an unreachable network file system. */
  hang(): void {
    this.#set('hung');
  }

  /**
   * A sudden hang can catch an embedded node in a blocking write, so that it looks dead to the others. After a slow write it uses the
   * thread pool, so a busy node keeps answering during this hang.
   */
  async hangGradually(): Promise<void> {
    this.slowDown(ONSET.syncMs);
    await sleep(ONSET.durationMs);
    this.hang();
  }

  /** Blocks only changes, like a frozen file system. */
  hangWrites(): void {
    this.#set('hung writes');
  }

  /** Delays each sync and each write with O_DSYNC. */
  slowDown(syncMs: number): void {
    this.#set('slow', syncMs);
  }

  /** Fails all changes with EIO. */
  failWrites(): void {
    this.#set('failing');
  }

  /** Ends the fault. Blocked calls continue. */
  heal(): void {
    this.#set('healthy');
  }

  #set(mode: (typeof MODES)[number], syncMs = 0): void {
    // Truncating a mapped file would crash its readers.
    writeFileSync(this.#controlFile, Int32Array.of(MODES.indexOf(mode), syncMs), { flag: 'r+' });
  }
}
