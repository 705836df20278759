/** A tmpfs that a test can fill. It exists only in the mount namespace of the chaos run. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { open, unlink } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { MIB } from '../../src/base/lib/bytes.ts';
import { isInside } from './namespaces.ts';

const SIZE_BYTES = 512 * MIB;
const CHUNK_BYTES = 16 * MIB;
const REFILL_MS = 50;

export class SmallVolume {
  readonly #directory: string;
  #filling: Promise<void> | undefined = undefined;
  #staysFull = false;

  /** Processes that are already running do not see the mount. */
  constructor(directory: string) {
    assert.ok(isInside(), 'the mount would outlive the test');
    this.#directory = directory;
    mkdirSync(directory, { recursive: true });
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${SIZE_BYTES},mode=700`, 'tmpfs', directory]);
  }

  /** Resolves when no space is left. Until `free` is called, it also takes the space that the node releases. */
  async fill(): Promise<void> {
    if (this.#staysFull) return;
    this.#staysFull = true;
    await new Promise<void>(onFull => (this.#filling = this.#keepFull(onFull)));
  }

  async free(): Promise<void> {
    this.#staysFull = false;
    await this.#filling;
  }

  async #keepFull(onFull: () => void): Promise<void> {
    const name = path.join(this.#directory, 'filler');
    const file = await open(name, 'wx');
    await unlink(name);
    const chunk = Buffer.alloc(CHUNK_BYTES);
    while (this.#staysFull) {
      try {
        await file.write(chunk);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
        onFull();
        await sleep(REFILL_MS);
      }
    }
    await file.close();
  }
}
