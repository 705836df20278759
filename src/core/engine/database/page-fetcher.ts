/** Reads slots of the page file into the cache in the background while the disk is slow (design rules, "Prefetching"). */

import type { Clock, Logger, ReadPermits } from '../../../base/host/types.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { checksumOf, PAGE_SIZE, type PageFile, type SlotLocation, type StoredVersion } from '../../pages/index.ts';
import { SlowDiskDetector } from './slow-disk.ts';

/** Bounds the memory of canceled requests while the disk hangs. */
const MAX_WAITERS = 10_000;
/** Writers have a backlog if this many queue for the lock while a statement of their database waits for the disk. */
const MIN_BACKLOG_WRITERS = 2;
const BACKLOG_PERIOD_MS = 100;
/** The rate of each bulk reader during a backlog. It is not zero, so that a snapshot ends under any load. */
const PACED_BYTES_PER_MS = 8000;

export interface BackgroundReader {
  readonly permits: ReadPermits;
  read(target: Uint8Array, slot: number): Promise<unknown>;
}

/** After a failure, the caller must read the page as usual, which reports the error. */
type FetchCallback = (hasFailed: boolean) => void;

interface SlotFetch {
  readonly version: StoredVersion;
  readonly location: SlotLocation;
  readonly waiters: FetchCallback[];
}

export class PageFetcher {
  readonly #file: PageFile;
  readonly #clock: Clock;
  readonly #reader: BackgroundReader;
  readonly #logger: Logger;
  /** The running and the queued fetches, by slot. */
  readonly #fetches = new Map<number, SlotFetch>();
  readonly #queue = new Queue<SlotFetch>();
  readonly #buffers: Uint8Array[] = [];
  #waiterCount = 0;
  #hasLogged = false;
  readonly #disk: SlowDiskDetector;
  #backlogUntilMs = 0;
  /** Whether a statement has waited for a page since the flusher last cleared this. */
  hasDelayedStatement = false;

  constructor(file: PageFile, clock: Clock, reader: BackgroundReader, logger: Logger) {
    this.#file = file;
    this.#clock = clock;
    this.#reader = reader;
    this.#logger = logger;
    file.readObserver = this.#disk = new SlowDiskDetector(clock);
  }

  /** The number of slow reads that have blocked this thread. */
  get slowReads(): number {
    return this.#disk.slowReads;
  }

  isDiskSlow(): boolean {
    // While fetches are pending, only a completed one ends the period, so that no statement tests a disk that hangs.
    if (this.#fetches.size === 0) this.#disk.endPeriodIfDue();
    return this.#disk.isSlow;
  }

  /** Must be called when a statement waits for a fetch, with the length of the queue for its database's lock. */
  statementDelayed(queuedWriters: number): void {
    this.hasDelayedStatement = true;
    if (queuedWriters >= MIN_BACKLOG_WRITERS) this.#backlogUntilMs = this.#clock.monotonicMs() + BACKLOG_PERIOD_MS;
  }

  /** Returns the pause before a bulk read, if writers need the disk more. */
  paceBulkRead(bytes: number): Promise<void> | undefined {
    if (this.#clock.monotonicMs() >= this.#backlogUntilMs) return undefined;
    return new Promise(resolve => this.#clock.setTimer(bytes / PACED_BYTES_PER_MS, resolve, true));
  }

  /** Fetches a slot of a retained version, and calls back asynchronously. Returns false, and never calls back, if it cannot. */
  fetch(version: StoredVersion, location: SlotLocation, callback: FetchCallback): boolean {
    if (this.#waiterCount === MAX_WAITERS) return false;
    let fetch = this.#fetches.get(location.slot);
    if (fetch === undefined) {
      const hasPermit = this.#reader.permits.tryTake();
      // Never wait for the permits of another node in this process: its disk may hang.
      if (!hasPermit && this.#fetches.size === 0) return false;
      fetch = { version, location, waiters: [] };
      this.#fetches.set(location.slot, fetch);
      this.#queue.push(fetch);
      if (hasPermit) this.#startNext();
    }
    fetch.waiters.push(callback);
    this.#waiterCount++;
    return true;
  }

  /** Like `fetch`, for several slots. Never rejects. */
  async fetchAll(version: StoredVersion, locations: readonly SlotLocation[]): Promise<void> {
    await Promise.all(
      locations.map(location => new Promise(resolve => this.fetch(version, location, resolve) || resolve(true))),
    );
  }

  /** Passes the caller's permit to the oldest queued fetch, or releases it. */
  #startNext(): void {
    const fetch = this.#queue.shift();
    if (fetch === undefined) return this.#reader.permits.release();
    const buffer = this.#buffers.pop() ?? new Uint8Array(PAGE_SIZE);
    const { slot, checksum } = fetch.location;
    this.#reader.read(buffer, slot).then(
      () => this.#finish(fetch, buffer, checksumOf(buffer) === checksum),
      () => this.#finish(fetch, buffer, false),
    );
  }

  #finish({ version, location, waiters }: SlotFetch, buffer: Uint8Array, isIntact: boolean): void {
    // A fetch does not retain its version, because an erasure skips the slots of retained versions. So the slot may have
    // been reused, even for content with the same checksum.
    const isCurrent = this.#file.slots.isRetained(version);
    if (isCurrent && isIntact) this.#file.cacheFetched(location, buffer);
    this.#buffers.push(buffer.fill(0));
    this.#fetches.delete(location.slot);
    this.#waiterCount -= waiters.length;
    this.#startNext();
    this.#disk.endPeriodIfDue();
    if (!this.#hasLogged) this.#logger.info({}, 'disk reads are slow: prefetching pages in the background');
    this.#hasLogged = true;
    // Empty the list (design rules, "Short-lived requests").
    for (const waiter of waiters.splice(0)) waiter(isCurrent && !isIntact);
  }
}
