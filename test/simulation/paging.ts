/**
 * A paged run has thresholds of a few pages, so that its small databases use the page file constantly, and it injects
 * faults into that file. All choices come from a separate random stream, so they do not affect other runs.
 *
 * Every third seed of the node, cluster and recovery simulations is paged, and `npm run sim -- --paged` makes all seeds
 * paged. `flushBytes`, `spillBytes` and `cacheBytes` are then between 1 and 60 pages, and nodes take a snapshot every 3
 * to 40 entries. Cluster runs also cut the leader off during a VACUUM.
 *
 * In two thirds of the paged runs, reads, writes and syncs of the page file fail. In addition to the usual checks:
 *
 * - A write that fails with `SQLITE_IOERR_READ` never takes effect.
 * - No page has a wrong checksum, unless the run has flipped a bit.
 * - A single node stops only if it cannot sync the page file, or cannot read a page that it must replicate or apply.
 */

import type { SeededRandom } from '../../src/base/lib/random.ts';
import { PAGE_FILE } from '../../src/core/log/index.ts';
import type { NodeOptions } from '../../src/node/index.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import { randomStreamFor, type SimulatedFiles } from '../../src/base/simulation/index.ts';
import { GRANT_LIMITS } from '../../src/protocol/wire/index.ts';
import { rot } from './bit-rot.ts';
import { Violation } from './history.ts';

export type PageThresholds = Pick<
  NonNullable<NodeOptions['engine']>,
  'flushBytes' | 'spillBytes' | 'cacheBytes' | 'sqlite'
>;

/** An empty database of the simulations has 11 pages, so a run with the largest value begins without root files. */
const FLUSH_PAGES = [1, 4, 8, 60];
const SPILL_PAGES = [1, 4, 8, 16];
const CACHE_PAGES = [1, 4, 32];
/** With a small cache, SQLite writes pages before the commit, and reads them back after they have spilled. */
const SQLITE_CACHE_KIB = [16, 1024];
const SNAPSHOT_THRESHOLDS = [3, 10, 40];
/** The probability of a fault at each opportunity. Faults excuse some errors, so many runs have none. */
const FAULT_RATES = [0, 0.1, 0.3];
const INTERRUPTION_RATE = 0.15;
const ROT_RATE = 0.2;
const FORK_RATE = 0.2;
const WRONG_CHECKSUM = 'has a wrong checksum';

export class Paging {
  /** Overrides for the options of a world. */
  readonly options: { readonly thresholds: PageThresholds; readonly snapshotThreshold: number };
  readonly #random: SeededRandom;
  readonly #faultRate: number;
  readonly #mayFlipBits: boolean;
  #hasFlippedBits = false;

  /** Returns undefined unless the run is paged. By default every third seed is. */
  static of(options: { seed: number; paged?: boolean; embedsClients?: boolean }): Paging | undefined {
    const { seed, paged = seed % 3 === 2, embedsClients = false } = options;
    // A leader with a small cache grants no lock.
    const cacheSizes = embedsClients ? SQLITE_CACHE_KIB.filter(kib => kib > GRANT_LIMITS.cacheKib) : SQLITE_CACHE_KIB;
    return paged ? new Paging(randomStreamFor(seed, 'paging'), cacheSizes) : undefined;
  }

  private constructor(random: SeededRandom, cacheSizesKib: readonly number[]) {
    this.#random = random;
    const thresholds = {
      flushBytes: random.pick(FLUSH_PAGES) * PAGE_SIZE,
      spillBytes: random.pick(SPILL_PAGES) * PAGE_SIZE,
      cacheBytes: random.pick(CACHE_PAGES) * PAGE_SIZE,
      sqlite: { cacheKib: random.pick(cacheSizesKib) },
    };
    this.options = { thresholds, snapshotThreshold: random.pick(SNAPSHOT_THRESHOLDS) };
    this.#faultRate = random.pick(FAULT_RATES);
    this.#mayFlipBits = random.chance(0.3);
  }

  /** Whether to depose the leader during a large transaction now. */
  isInterruptionDue(): boolean {
    return this.#random.chance(INTERRUPTION_RATE);
  }

  isForkDue(): boolean {
    return this.#random.chance(FORK_RATE);
  }

  /** Whether to call `rot` now. */
  isRotDue(isForced = false): boolean {
    return isForced || (this.#mayFlipBits && this.#random.chance(ROT_RATE));
  }

  /** Permanently corrupts a stored page. Returns false if there is none. */
  rot(files: SimulatedFiles): boolean {
    this.#hasFlippedBits = true;
    return rot(files, this.#random);
  }

  /** Whether to call `injectFault` now. */
  isFaultDue(): boolean {
    return this.#random.chance(this.#faultRate);
  }

  /** Makes reads, writes or syncs of the page file fail soon. Returns a description. */
  injectFault(files: SimulatedFiles): string {
    const random = this.#random;
    const at = 1 + random.below(random.pick([3, 30]));
    const repeat = random.chance(0.3);
    if (this.#mayFlipBits && random.chance(0.5)) {
      this.#hasFlippedBits = true;
      files.flipBits({ at, repeat });
      return 'flipped bits in cold reads';
    }
    const kind = random.pick(['read', 'read', 'read', 'write', 'write', 'sync'] as const);
    const code = kind === 'write' && random.chance(0.5) ? 'ENOSPC' : 'EIO';
    files.inject({ code, at, repeat, kinds: [kind], file: PAGE_FILE });
    return `${code} in page file ${kind}s`;
  }

  /** Checks a line of the trace. A slot that was reused too early shows as a wrong checksum, which I/O errors never cause. */
  violationIn(line: string): Violation | undefined {
    return line.includes(WRONG_CHECKSUM) && !this.#hasFlippedBits ? new Violation(line) : undefined;
  }
}
