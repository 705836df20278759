/**
 * Allocates the slots of the page file, and finds unused slots by mark and sweep (design rules, "The page file"). Nothing about
 * free space is stored on disk.
 *
 * A slot is in use if a *retained* version refers to it, if it is in the *reservation* of a writer on this thread, or if an open
 * *claim* may have taken it. A claim lets another thread take slots through atomic operations: from the `FreeSlots` that were
 * current when the claim was opened, or in batches from the end of the file. A sweep excludes the free slots and batches of
 * open claims, so it never waits for a writer, and no slot is in two `FreeSlots` that are in use. A reservation protects
 * only its own slots, because a stalled upload can keep it open indefinitely.
 */

import { allocateSharedWords, FreeSlots, localityOf, type FreeSlotMemory, type SlotPlacement } from './free-slots.ts';
import { PageSet } from './page-set.ts';
import { tableRunsOf } from './slot-runs.ts';
import type { StoredVersion } from './stored-version.ts';

/** The shared state that lets another thread allocate slots. */
export interface SharedSlotState {
  readonly free: FreeSlotMemory;
  /** `end[0]` is the number of slots in the file. */
  readonly end: Int32Array;
  /** The values of `free.count[0]` and `end[0]` when the claim was opened. */
  readonly freeCount: number;
  readonly firstNew: number;
  /**
   * Pairs of first slot and size, one for each batch taken from the end of the file. The first slot is 0 in an unused pair,
   * and `BATCH_PENDING` while the batch is being taken.
   */
  readonly batches: Int32Array;
}

/** Takes part in a sweep. */
export interface SweepObserver {
  /** Receives the slots below `count` that retained versions refer to. The set is valid only during the call. */
  marked(referenced: PageSet, count: number): void;
  /** Returns free slots that nobody may take before the next sweep. */
  withhold(isFree: (slot: number) => boolean): Int32Array;
}

const BATCH_PENDING = -1;
/** Each batch is an eighth as large as all earlier ones together, so this many are enough for the largest file. */
const MAX_BATCHES = 256;

/** The slots that a writer has taken: for each group of 32 slots, one bit per slot. */
export type Reservation = Map<number, number>;

/** A claim, and a bitmap that includes all slots that were free when it was opened. */
type ClaimedSlots = readonly [claim: SharedSlotState, wereFree: Int32Array];

export class SlotAllocator {
  #free: FreeSlots;
  /** The bitmap of `#free` before any slot was taken. All claims share it, so that opening one copies nothing. */
  #freeAfterSweep = new Int32Array(0);
  readonly #slotCount: Int32Array;
  /** The current batch, on a thread that has a claim. The slots from `next` to `end` are still unused. */
  readonly #batch: { readonly all: Int32Array; next: number; end: number } | undefined;
  readonly #claims = new Map<SharedSlotState, Int32Array>();
  readonly #reservations = new Set<Reservation>();
  /** The versions in use, with their reference counts. */
  readonly #retained = new Map<StoredVersion, number>();
  /** The page tables that the last sweep could not read, by slot, with the file's slot count at the first failure. */
  #unreadableTables = new Map<number, number>();
  /** The number of slots in use after the last sweep. */
  #usedSlotsAfterSweep = 0;
  /** Whether a version or claim was released since the last sweep began, so that another sweep may free more slots. */
  hasGarbage = true;
  /** Whether the last sweep saw a fragmented page table. */
  isFragmented = false;
  /** While this is set, every page goes to the lowest free slot, so that the end of the file becomes free. */
  isShrinking = false;

  /** `source` is the number of slots in the file, or the claim that the node's thread has opened for this thread. */
  constructor(source: number | SharedSlotState) {
    const isNew = typeof source === 'number';
    this.#free = isNew ? FreeSlots.below(0, new PageSet(), new PageSet()) : new FreeSlots(source.free);
    this.#slotCount = isNew ? allocateSharedWords(1).fill(Math.max(1, source)) : source.end;
    this.#batch = isNew ? undefined : { all: source.batches, next: 0, end: 0 };
  }

  /** The size of the file in slots. */
  get count(): number {
    return Atomics.load(this.#slotCount, 0);
  }

  /** The number of slots that are known to be free. */
  get freeCount(): number {
    return this.#free.count;
  }

  /** The slots that are known to be free. */
  get freeSlots(): Int32Array {
    return this.#free.toArray();
  }

  isFree(slot: number): boolean {
    return this.#free.has(slot);
  }

  /** The number of slots taken since the last sweep. Before the first sweep, all slots count. */
  get takenSinceSweep(): number {
    return this.count - 1 - this.freeCount - this.#usedSlotsAfterSweep;
  }

  /** Returns the number of free slots below `limit`. They are taken first while `isShrinking` is set. */
  countFreeBelow(limit: number): number {
    return this.#free.countBelow(limit);
  }

  /** Protects a version's slots from reuse until `release`. Call it while they are still otherwise protected. */
  retain(version: StoredVersion): void {
    this.#retained.set(version, (this.#retained.get(version) ?? 0) + 1);
  }

  release(version: StoredVersion): void {
    const count = this.#retained.get(version)!;
    if (count > 1) return void this.#retained.set(version, count - 1);
    this.#retained.delete(version);
    if (version.size > 0) this.hasGarbage = true;
  }

  isRetained(version: StoredVersion): boolean {
    return this.#retained.has(version);
  }

  get retained(): StoredVersion[] {
    return [...this.#retained.keys()];
  }

  openReservation(): Reservation {
    const reservation: Reservation = new Map();
    this.#reservations.add(reservation);
    return reservation;
  }

  /** Returns a free slot, preferably in one of `homes` (see `FreeSlots.takeInHomes`), or a new one at the end of the file. */
  take(reservation: Reservation, placement: SlotPlacement = 'lowest', homes: number[] = []): number {
    const free = this.isShrinking
      ? this.#free.take('lowest', this.count)
      : (this.#free.takeInHomes(homes) ?? this.#free.take(placement, this.count));
    const slot = free ?? this.#takeNew();
    reservation.set(slot >>> 5, (reservation.get(slot >>> 5) ?? 0) | (1 << (slot & 31)));
    return slot;
  }

  #takeNew(): number {
    const batch = this.#batch;
    if (batch === undefined) return Atomics.add(this.#slotCount, 0, 1);
    if (batch.next === batch.end) {
      const { all } = batch;
      let [at, taken] = [0, 0];
      for (; all[at] !== 0; at += 2) taken += all[at + 1]!;
      const size = Math.max(1, taken >>> 3);
      Atomics.store(all, at + 1, size);
      Atomics.store(all, at, BATCH_PENDING);
      batch.next = Atomics.add(this.#slotCount, 0, size);
      batch.end = batch.next + size;
      Atomics.store(all, at, batch.next);
    }
    return batch.next++;
  }

  /** Closes a reservation. Its slots become garbage, unless a retained version refers to them. */
  closeReservation(reservation: Reservation): void {
    this.#reservations.delete(reservation);
    if (reservation.size > 0) this.hasGarbage = true;
  }

  openClaim(): SharedSlotState {
    const free = this.#free.memory;
    const batches = allocateSharedWords(2 * MAX_BATCHES);
    const claim = { free, end: this.#slotCount, freeCount: this.freeCount, firstNew: this.count, batches };
    this.#claims.set(claim, this.#freeAfterSweep);
    return claim;
  }

  /**
   * Ends another thread's right to allocate slots. Call it after that thread has stopped allocating. The slots that no
   * retained version uses become garbage.
   */
  closeClaim(claim: SharedSlotState): void {
    this.#claims.delete(claim);
    if (Atomics.load(claim.free.count, 0) < claim.freeCount || this.count > claim.firstNew) this.hasGarbage = true;
  }

  /**
   * Finds the free slots. Yields the locations of the page tables in use, a few at a time; the caller resumes it with their
   * contents, with undefined for an unreadable one. No other sweep and no `trim` may run meanwhile.
   */
  *sweep(observer?: SweepObserver): Generator<Int32Array, void, readonly (Int32Array | undefined)[]> {
    // A version created during the sweep can use only slots that this sweep marks or that these claims can take.
    const versions = this.retained;
    const own = this.openClaim();
    this.#claims.set(own, own.free.bits.slice());
    const claims = [...this.#claims];
    this.#claims.delete(own);
    this.hasGarbage = false;
    const used = new PageSet();
    used.add(0);
    const reservations = [...this.#reservations];
    const unreadable = new Map<number, number>();
    const homes = new PageSet();
    this.isFragmented = false;
    for (const locations of tableRunsOf(versions)) {
      const tables = yield locations;
      for (let i = 0; 2 * i < locations.length; i++) {
        const [slot, table] = [locations[2 * i]!, tables[i]];
        used.add(slot);
        if (table === undefined) unreadable.set(slot, this.#unreadableTables.get(slot) ?? own.firstNew);
        else this.#markPages(table, used, homes);
      }
    }
    used.deleteAbove(own.firstNew - 1);
    observer?.marked(used, own.firstNew);
    for (const reservation of reservations) for (const [group, bits] of reservation) used.addWord(group, bits);
    this.#protectUnreadable(used, unreadable);
    this.#finishSweep(used, homes, claims, own.firstNew, observer);
  }

  #markPages(table: Int32Array, used: PageSet, homes: PageSet): void {
    for (let entry = 0; entry < table.length; entry += 2) used.add(table[entry]!);
    const locality = localityOf(table);
    for (const zone of locality.homes) homes.add(zone);
    this.isFragmented ||= locality.isFragmented;
  }

  /**
   * Marks as used all slots that existed when a page table first became unreadable. Any of them may hold its pages, and the
   * table may become readable again.
   */
  #protectUnreadable(used: PageSet, unreadable: Map<number, number>): void {
    let end = 0;
    for (const [table, count] of unreadable) {
      end = Math.max(end, count);
      if (!this.#unreadableTables.has(table)) this.hasGarbage = true;
    }
    for (let slot = 1; slot < end; slot++) used.add(slot);
    this.#unreadableTables = unreadable;
  }

  #finishSweep(
    used: PageSet,
    homes: PageSet,
    claims: readonly ClaimedSlots[],
    countAtStart: number,
    observer: SweepObserver | undefined,
  ): void {
    const { count } = this;
    const stillClaimed = new Set([...this.#claims.keys()].map(({ free }) => free));
    let firstNew = countAtStart;
    for (const [claim, wereFree] of claims) {
      markTakenSlots(wereFree, stillClaimed.has(claim.free) ? undefined : claim.free.bits, used);
      if (!markBatchesUsed(claim, used)) firstNew = Math.min(firstNew, claim.firstNew);
    }
    used.deleteAbove(firstNew - 1);
    for (const slot of observer?.withhold(each => each < firstNew && !used.has(each)) ?? []) used.add(slot);
    this.#free = FreeSlots.below(firstNew, used, homes);
    this.#freeAfterSweep = this.#free.memory.bits.slice();
    this.#usedSlotsAfterSweep = count - 1 - this.freeCount;
    // This sweep skipped the slots of open claims, so a later sweep may find garbage among them.
    if (claims.length > 1 || this.#claims.size > 0) this.hasGarbage = true;
  }

  /** Removes up to `maxSlots` free slots from the end of the file. Returns whether there were any. If `truncate` throws, they stay. */
  trim(maxSlots: number, truncate: (count: number) => void): boolean {
    if (this.#claims.size > 0) return false;
    const { count } = this;
    let trimmed = 0;
    while (trimmed < maxSlots && this.#free.has(count - 1 - trimmed)) trimmed++;
    if (trimmed > 0) truncate(count - trimmed);
    for (let slot = count - trimmed; slot < count; slot++) this.#free.takeSlot(slot);
    Atomics.sub(this.#slotCount, 0, trimmed);
    return trimmed > 0;
  }
}

/** Adds the slots of the bitmap `wereFree` to `used`, except those of `stayFree`. */
function markTakenSlots(wereFree: Int32Array, stayFree: Int32Array | undefined, used: PageSet): void {
  for (let word = 0; word < wereFree.length; word++) used.addWord(word, wereFree[word]! & ~(stayFree?.[word] ?? 0));
}

/** Adds the batches of a claim to `used`. Returns false if the claim's thread is in the middle of taking a batch. */
function markBatchesUsed({ batches }: SharedSlotState, used: PageSet): boolean {
  for (let at = 0; ; at += 2) {
    const first = Atomics.load(batches, at);
    if (first <= 0) return first !== BATCH_PENDING;
    const end = first + Atomics.load(batches, at + 1);
    for (let slot = first; slot < end; slot++) used.add(slot);
  }
}
