/**
 * Reads and writes the slots of the page file, through the cache. Each thread has its own `PageFile` on the same file
 * descriptor. All methods block, and throw `DamagedSlotError` or the errors of `BlockingFile`.
 */

import type { BlockingFile, FileHandle, OpenBlockingFile } from '../../base/lib/blocking-file.ts';
import { allocateCache, PageCache, type CacheMemory } from './page-cache.ts';
import { ReadAhead } from './read-ahead.ts';
import { PAGE_SIZE } from './slabs.ts';
import { SlotAllocator, type SharedSlotState } from './slots.ts';
import { checksumOf, DamagedSlotError, tableEntryOf, pageTableOf, type StoredVersion } from './stored-version.ts';

/** What another thread needs to use the file. */
export interface SharedPageFile {
  readonly handle: FileHandle;
  readonly cache: CacheMemory | undefined;
  readonly counters: Int32Array;
}

export interface SlotLocation {
  readonly slot: number;
  readonly checksum: number;
  /** Whether the slot holds a page table. */
  readonly isTable: boolean;
}

/** Indexes in `counters`. */
const HITS_WORD = 0;
const MISSES_WORD = 1;
const SUSPECT_SLOT_WORD = 2;

/** The cache size to use if address space for the configured size cannot be reserved. */
const FALLBACK_CACHE_BYTES = 16 * 2 ** 20;
/** Writes grow the cache only up to this size, because the cache never shrinks and bulk-loaded data may never be read. */
const MAX_WRITE_FILL_BYTES = 64 * 2 ** 20;
/** Consecutive slots are written with one system call, up to this many. */
const MAX_PAGES_PER_WRITE = 64;
/** `locate` copies this many words of a page table at once, so that a scan rarely takes the table's sequence lock. */
const NEARBY_WORDS = 32;

let writeBuffer: Uint8Array | undefined;
const scratchLocation = new Int32Array(2);
const tableWords = new Int32Array(PAGE_SIZE / 4);
const tableBytes = new Uint8Array(tableWords.buffer);

export class PageFile {
  readonly file: BlockingFile;
  readonly slots: SlotAllocator;
  readonly #counters: Int32Array;
  readonly #readAhead: ReadAhead;
  /** The locations around the page that was located last. They are valid only for that version, because slots are reused. */
  readonly #nearby = new Int32Array(NEARBY_WORDS);
  #nearbyVersion: StoredVersion | undefined = undefined;
  #nearbyFirstPage = 0;
  #cache: PageCache | undefined = undefined;
  /** The size of the cache to allocate on first use; 0 once it is allocated. Small databases never need the cache. */
  #pendingCacheBytes = 0;
  /** Whether this thread fills only empty cache lines, so that its scans do not evict pages that other threads use. */
  avoidsCacheEviction = false;
  /** The expected checksums, by slot, of page tables confirmed to be damaged. `VersionWriter` replaces these tables. */
  readonly damagedTables: Map<number, number> = new Map();
  /** Is called around each successful read of a single slot from the disk. */
  readObserver: { readBegan(): void; readEnded(): void } | undefined = undefined;
  /** The pages that were fetched since `takeCacheStats`. Their first read finds them cached, but counts as a miss. */
  #fetchedPages = 0;

  /** Opens the file on the node's thread. `bytes` is its size. */
  static open(file: BlockingFile, bytes: number, cacheBytes: number): PageFile {
    const counters = new Int32Array(new SharedArrayBuffer(4 * 3));
    const opened = new PageFile(file, new SlotAllocator(Math.ceil(bytes / PAGE_SIZE)), counters);
    opened.#pendingCacheBytes = cacheBytes;
    return opened;
  }

  /** Opens the file on another thread. That thread can write only if it has a slot claim. */
  static attach(open: OpenBlockingFile, shared: SharedPageFile, claim?: SharedSlotState): PageFile {
    const attached = new PageFile(open(shared.handle), new SlotAllocator(claim ?? 0), shared.counters);
    attached.#cache = shared.cache && new PageCache(shared.cache);
    return attached;
  }

  private constructor(file: BlockingFile, slots: SlotAllocator, counters: Int32Array) {
    this.file = file;
    this.slots = slots;
    this.#counters = counters;
    this.#readAhead = new ReadAhead(file, (version, page) => this.locate(version, page)[0]!);
  }

  share(): SharedPageFile {
    return { handle: this.file.handle, cache: this.#lazyCache()?.memory, counters: this.#counters };
  }

  #lazyCache(): PageCache | undefined {
    if (this.#pendingCacheBytes === 0 || this.slots.count === 1) return this.#cache;
    try {
      this.#cache = new PageCache(allocateCache(this.#pendingCacheBytes));
    } catch {
      this.#cache = new PageCache(allocateCache(FALLBACK_CACHE_BYTES));
    }
    this.#pendingCacheBytes = 0;
    return this.#cache;
  }

  /** The bytes of memory that the cache has used so far. */
  get allocatedCacheBytes(): number {
    return this.#cache?.allocatedBytes ?? 0;
  }

  /** Removes an outdated slot from the cache, so that its frame is reused. The slot stays readable from disk. */
  uncache(slot: number): void {
    this.#cache?.invalidate(slot);
  }

  /** Returns the approximate cache hits and misses of all threads since the last call. */
  takeCacheStats(): { readonly hits: number; readonly misses: number } {
    const fetched = this.#fetchedPages;
    this.#fetchedPages = 0;
    return {
      hits: Math.max(0, Atomics.exchange(this.#counters, HITS_WORD, 0) - fetched),
      misses: Atomics.exchange(this.#counters, MISSES_WORD, 0) + fetched,
    };
  }

  /** Runs `work` without counting its cache hits. */
  withoutCacheStats(work: () => void): void {
    const hits = this.#counters[HITS_WORD]!;
    work();
    this.#counters[HITS_WORD] = hits;
  }

  /** Returns the first slot that `read` would need from the disk, if any. Neither blocks nor throws. */
  findUncached(version: StoredVersion, page: number): SlotLocation | undefined {
    const slot = version.root[2 * pageTableOf(page)] ?? 0;
    const cache = this.#lazyCache();
    if (slot === 0 || cache === undefined) return undefined;
    const checksum = version.root[2 * pageTableOf(page) + 1]!;
    if (!cache.readEntries(slot, checksum, tableEntryOf(page), scratchLocation))
      return { slot, checksum, isTable: true };
    return this.#unlessCached(scratchLocation[0]!, scratchLocation[1]!, false);
  }

  /** Like `findUncached`, for a page table. */
  findUncachedTable({ root }: StoredVersion, table: number): SlotLocation | undefined {
    return this.#unlessCached(root[2 * table] ?? 0, root[2 * table + 1]!, true);
  }

  #unlessCached(slot: number, checksum: number, isTable: boolean): SlotLocation | undefined {
    return slot !== 0 && this.#lazyCache()?.has(slot, checksum) === false ? { slot, checksum, isTable } : undefined;
  }

  /** Caches the verified content of a slot that a retained version uses. */
  cacheFetched({ slot, checksum, isTable }: SlotLocation, content: Uint8Array): void {
    this.#cache?.fill(slot, checksum, content);
    if (!isTable) this.#fetchedPages++;
  }

  /** Asks the node's thread to verify a slot that could not be read. */
  reportSuspectSlot(slot: number): void {
    Atomics.store(this.#counters, SUSPECT_SLOT_WORD, slot);
  }

  /** Returns a slot that was passed to `reportSuspectSlot` since the last call, or 0. */
  takeSuspectSlot(): number {
    return Atomics.exchange(this.#counters, SUSPECT_SLOT_WORD, 0);
  }

  /** Copies a page of a version to `target`. Returns whether it had to read the disk. */
  read(version: StoredVersion, page: number, target: Uint8Array, at: number, fillsCache = true): boolean {
    const found = this.locate(version, page);
    const slot = found[0]!;
    const checksum = found[1]!;
    if (this.#readCached(slot, checksum, target, at)) return false;
    const isScan = this.#readAhead.isScanning(page);
    const hasAdvanced = isScan && this.#readAhead.advance(version, page);
    let content = isScan ? this.#readAhead.read(page, checksum) : undefined;
    const hasWaited = content === undefined || hasAdvanced;
    if (content === undefined) this.#readFromDisk(slot, checksum, (content = target.subarray(at, at + PAGE_SIZE)));
    else target.set(content, at);
    // Cache a scanned page only when it is scanned again, because the cache never shrinks.
    if (fillsCache && (!isScan || this.#cache?.isRescanned(slot) === true)) this.#fillCache(slot, checksum, content);
    return hasWaited;
  }

  /** Returns the slot and checksum of a page, in an array that the next call overwrites. */
  locate(version: StoredVersion, page: number): Int32Array {
    const word = tableEntryOf(page) % NEARBY_WORDS;
    const firstPage = page - (word >> 1);
    if (version !== this.#nearbyVersion || firstPage !== this.#nearbyFirstPage) {
      // A read that fails may have overwritten some locations.
      this.#nearbyVersion = undefined;
      this.#readLocations(version, firstPage, this.#nearby);
      this.#nearbyVersion = version;
      this.#nearbyFirstPage = firstPage;
    }
    scratchLocation[0] = this.#nearby[word]!;
    scratchLocation[1] = this.#nearby[word + 1]!;
    return scratchLocation;
  }

  #readLocations({ root }: StoredVersion, firstPage: number, target: Int32Array): void {
    const slot = root[2 * pageTableOf(firstPage)] ?? 0;
    if (slot === 0) {
      target.fill(0);
      return;
    }
    const checksum = root[2 * pageTableOf(firstPage) + 1]!;
    const entry = tableEntryOf(firstPage);
    const cache = this.#lazyCache();
    if (cache?.readEntries(slot, checksum, entry, target) === true) return;
    this.#readFromDisk(slot, checksum, tableBytes);
    cache?.fill(slot, checksum, tableBytes);
    target.set(tableWords.subarray(entry, entry + target.length));
  }

  /** Copies a slot to `target`, without filling the cache. Returns whether it had to read the disk. */
  readSlot(slot: number, checksum: number, target: Uint8Array, at: number): boolean {
    if (this.#readCached(slot, checksum, target, at)) return false;
    this.#readFromDisk(slot, checksum, target.subarray(at, at + PAGE_SIZE));
    return true;
  }

  /** Copies a slot from the cache, or zeros for slot 0. Returns false on a cache miss. */
  #readCached(slot: number, checksum: number, target: Uint8Array, at: number): boolean {
    if (slot === 0) {
      target.fill(0, at, at + PAGE_SIZE);
      return true;
    }
    const isHit = this.#lazyCache()?.read(slot, checksum, target, at) === true;
    this.#counters[isHit ? HITS_WORD : MISSES_WORD]!++;
    return isHit;
  }

  #fillCache(slot: number, checksum: number, content: Uint8Array): void {
    const cache = this.#cache;
    if (!this.avoidsCacheEviction || cache?.hasRoomFor(slot) === true) cache?.fill(slot, checksum, content);
  }

  #readFromDisk(slot: number, checksum: number, target: Uint8Array): void {
    try {
      this.readObserver?.readBegan();
      this.file.read(target, slot * PAGE_SIZE);
      this.readObserver?.readEnded();
      if (checksumOf(target) !== checksum) throw new DamagedSlotError(slot);
    } catch (error) {
      this.reportSuspectSlot(slot);
      throw error;
    }
  }

  /** Writes `content(i)` to `slots[i]`, without a sync. Returns the checksums. */
  write(slots: Int32Array, content: (index: number) => Uint8Array, fillsCache: boolean): Int32Array {
    const buffer = (writeBuffer ??= new Uint8Array(MAX_PAGES_PER_WRITE * PAGE_SIZE));
    const cache = this.#lazyCache();
    const checksums = new Int32Array(slots.length);
    let first = 0;
    for (const [i, slot] of slots.entries()) {
      const end = (i - first + 1) * PAGE_SIZE;
      const copy = buffer.subarray(end - PAGE_SIZE, end);
      copy.set(content(i));
      checksums[i] = checksumOf(copy);
      if (fillsCache) cache?.fill(slot, checksums[i], copy, MAX_WRITE_FILL_BYTES);
      else this.uncache(slot);
      if (slots[i + 1] === slot + 1 && end < buffer.length) continue;
      this.file.write(buffer.subarray(0, end), slots[first]! * PAGE_SIZE);
      first = i + 1;
    }
    return checksums;
  }
}
