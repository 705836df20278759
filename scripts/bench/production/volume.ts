/** Compiles `volume.c`, and controls the modeled volume of each server. */

import { execFileSync } from 'node:child_process';
import { closeSync, fchmodSync, openSync, readSync, writeSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../../test/support/paths.ts';

/** The baseline of common general-purpose cloud volumes, and a small system cache. */
export const VOLUME = { latencyMs: 1, iops: 3000, megabytesPerSecond: 125, cacheMib: 64 } as const;

/** In the order and the units of `volume.c`. */
const SETTINGS = [1e6 * VOLUME.latencyMs, VOLUME.iops, 1e6 * VOLUME.megabytesPerSecond, 256 * VOLUME.cacheMib];
const COUNTERS_OFFSET = 8 * (1 + SETTINGS.length);

export class Volumes {
  readonly #library: string;
  /** The descriptors of the state files, by data directory. */
  readonly #files = new Map<string, number>();
  #isLimited = false;

  constructor(directory: string) {
    this.#library = path.join(directory, 'volume.so');
    const source = path.join(ROOT, 'scripts/bench/production/volume.c');
    const options = ['-O2', '-U_FORTIFY_SOURCE', '-shared', '-fPIC'];
    execFileSync('gcc', [...options, '-o', this.#library, source], { stdio: 'inherit' });
  }

  /** Puts a data directory on a new volume. Returns the environment variables for its server. */
  attach(directory: string): NodeJS.ProcessEnv {
    const file = openSync(`${directory}.volume`, 'w+');
    // PostgreSQL runs as another user.
    fchmodSync(file, 0o666);
    this.#files.set(directory, file);
    this.#setLimited(this.#isLimited);
    // io_uring would bypass the model.
    return { LD_PRELOAD: this.#library, VOLUME: directory, UV_USE_IO_URING: '0' };
  }

  /** Applies the latency and the limits during `work`. At other times the volumes only track what is cached. */
  async limited<T>(work: () => Promise<T>): Promise<T> {
    this.#setLimited(true);
    return work().finally(() => this.#setLimited(false));
  }

  operations(directory: string): { reads: number; writes: number } {
    const counters = new BigInt64Array(2);
    readSync(this.#files.get(directory)!, counters, { position: COUNTERS_OFFSET });
    return { reads: Number(counters[0]), writes: Number(counters[1]) };
  }

  close(): void {
    for (const file of this.#files.values()) closeSync(file);
  }

  #setLimited(isLimited: boolean): void {
    this.#isLimited = isLimited;
    const words = BigInt64Array.from([Number(isLimited), ...SETTINGS], BigInt);
    for (const file of this.#files.values()) writeSync(file, words, 0, words.byteLength, 0);
  }
}
