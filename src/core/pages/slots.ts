/**
 * Allocates the slots of the page file, and finds unused slots by mark and sweep (design rules, "The page file"). Nothing about
 * free space is stored on disk.
 *
 * A slot is in use if a *retained* version refers to it, if it is in the *reservation* of a writer on this thread, or if an open
 * *claim* may have taken it. A claim lets another thread take slots through atomic counters: first from the free list that was
 * current when the claim was opened, then in batches from the end of the file. A sweep excludes the free lists and batches of
 * open claims, so it never waits for a writer, and an old free list never overlaps with a newer free list. A reservation protects
 * only its own slots, because a stalled upload can keep it open indefinitely.
 */

import { PageSet } from './page-set.ts';
import type { StoredVersion } from './stored-version.ts';

/** The result of a sweep: free slots in ascending order. `next[0]` is the index of the next one to take. */
export interface FreeList {
  readonly slots: Int32Array;
  readonly next: Int32Array;
}

/** The shared state that lets another thread allocate slots. */
export interface SharedSlotState {
  readonly free: FreeList;
  /** `end[0]` is the number of slots in the file. */
  readonly end: Int32Array;
  /** The values of `free.next[0]` and `end[0]` when the claim was opened. */
  readonly firstFree: number;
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

const allocateSharedWords = (count: number): Int32Array => new Int32Array(new SharedArrayBuffer(4 * count));

export class SlotAllocator {
  #free: FreeList;
  readonly #slotCount: Int32Array;
  /** The current batch, on a thread that has a claim. The slots from `next` to `end` are still unused. */
  readonly #batch: { readonly all: Int32Array; next: number; end: number } | undefined;
  readonly #claims = new Set<SharedSlotState>();
  readonly #reservations = new Set<Reservation>();
  /** The versions in use, with their reference counts. */
  readonly #retained = new Map<StoredVersion, number>();
  /** The page tables that the last sweep could not read, by slot, with the file's slot count at the first failure. */
  #unreadableTables = new Map<number, number>();
  /** The number of slots in use after the last sweep. */
  #usedSlotsAfterSweep = 0;
  /** Whether a version or claim was released since the last sweep began, so that another sweep may free more slots. */
  hasGarbage = true;

  /** `source` is the number of slots in the file, or the claim that the node's thread has opened for this thread. */
  constructor(source: number | SharedSlotState) {
    const isNew = typeof source === 'number';
    this.#free = isNew ? { slots: allocateSharedWords(0), next: allocateSharedWords(1) } : source.free;
    this.#slotCount = isNew ? allocateSharedWords(1).fill(Math.max(1, source)) : source.end;
    this.#batch = isNew ? undefined : { all: source.batches, next: 0, end: 0 };
  }

  /** The size of the file in slots. */
  get count(): number {
    return Atomics.load(this.#slotCount, 0);
  }

  /** The number of slots that are known to be free. */
  get freeCount(): number {
    return Math.max(0, this.#free.slots.length - Atomics.load(this.#free.next, 0));
  }

  /** The slots that are known to be free. */
  get freeSlots(): Int32Array {
    return this.#free.slots.subarray(Atomics.load(this.#free.next, 0));
  }

  /** The number of slots taken since the last sweep. Before the first sweep, all slots count. */
  get takenSinceSweep(): number {
    return this.count - 1 - this.freeCount - this.#usedSlotsAfterSweep;
  }

  /** Returns the number of free slots below `limit`. They are taken first. */
  countFreeBelow(limit: number): number {
    const { slots, next } = this.#free;
    return Math.max(0, slots.findLastIndex(slot => slot < limit) + 1 - Atomics.load(next, 0));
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

  /** Returns the lowest free slot, or a new one at the end of the file. */
  take(reservation: Reservation): number {
    const { slots, next } = this.#free;
    const hasFree = Atomics.load(next, 0) < slots.length;
    const slot = (hasFree ? slots[Atomics.add(next, 0, 1)] : undefined) ?? this.#takeNew();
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
    const free = this.#free;
    const batches = allocateSharedWords(2 * MAX_BATCHES);
    const claim = { free, end: this.#slotCount, firstFree: Atomics.load(free.next, 0), firstNew: this.count, batches };
    this.#claims.add(claim);
    return claim;
  }

  /**
   * Ends another thread's right to allocate slots. Call it after that thread has stopped allocating. The slots that no
   * retained version uses become garbage.
   */
  closeClaim(claim: SharedSlotState): void {
    this.#claims.delete(claim);
    if (Atomics.load(claim.free.next, 0) > claim.firstFree || this.count > claim.firstNew) this.hasGarbage = true;
  }

  /**
   * Finds the free slots. Yields the location of each page table in use; the caller resumes it with the table's content, or
   * with undefined if that is unreadable. No other sweep and no `trim` may run meanwhile.
   */
  *sweep(observer?: SweepObserver): Generator<readonly [slot: number, checksum: number], void, Int32Array | undefined> {
    // A version created during the sweep can use only slots that this sweep marks or that these claims can take.
    const versions = this.retained;
    const own = this.openClaim();
    const claims = [...this.#claims];
    this.#claims.delete(own);
    this.hasGarbage = false;
    const used = new PageSet();
    used.add(0);
    const reservations = [...this.#reservations];
    const unreadable = new Map<number, number>();
    for (const { root } of versions) {
      for (let i = 0; i < root.length; i += 2) {
        // Skip a page table that is already marked: versions share most of their tables.
        if (used.has(root[i]!)) continue;
        used.add(root[i]!);
        const table = yield [root[i]!, root[i + 1]!];
        if (table === undefined) unreadable.set(root[i]!, this.#unreadableTables.get(root[i]!) ?? own.firstNew);
        else for (let entry = 0; entry < table.length; entry += 2) used.add(table[entry]!);
      }
    }
    used.deleteAbove(own.firstNew - 1);
    observer?.marked(used, own.firstNew);
    // Mark reserved slots only after the tables: a reserved slot can be a table, which the loop above must not skip.
    for (const reservation of reservations) {
      for (const [group, bits] of reservation) {
        for (let bit = 0; bit < 32; bit++) if ((bits & (1 << bit)) !== 0) used.add(32 * group + bit);
      }
    }
    this.#protectUnreadable(used, unreadable);
    this.#finishSweep(used, claims, own.firstNew, observer);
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
    claims: readonly SharedSlotState[],
    countAtStart: number,
    observer: SweepObserver | undefined,
  ): void {
    const { count } = this;
    const listsInUse = new Set([...this.#claims].map(({ free }) => free));
    let firstNew = countAtStart;
    for (const claim of claims) {
      const { slots, next } = claim.free;
      const end = listsInUse.has(claim.free) ? slots.length : Atomics.load(next, 0);
      for (const slot of slots.subarray(claim.firstFree, end)) used.add(slot);
      if (!markBatchesUsed(claim, used)) firstNew = Math.min(firstNew, claim.firstNew);
    }
    used.deleteAbove(firstNew - 1);
    for (const slot of observer?.withhold(each => each < firstNew && !used.has(each)) ?? []) used.add(slot);
    const slots = allocateSharedWords(firstNew - used.size);
    used.listMissing(slots);
    this.#free = { slots, next: allocateSharedWords(1) };
    this.#usedSlotsAfterSweep = count - 1 - slots.length;
    // This sweep skipped the slots of open claims, so a later sweep may find garbage among them.
    if (claims.length > 1 || this.#claims.size > 0) this.hasGarbage = true;
  }

  /** Removes up to `maxSlots` free slots from the end of the file. Returns whether there were any. If `truncate` throws, they stay. */
  trim(maxSlots: number, truncate: (count: number) => void): boolean {
    if (this.#claims.size > 0) return false;
    const { slots, next } = this.#free;
    const { count, freeCount } = this;
    let trimmed = 0;
    while (trimmed < Math.min(maxSlots, freeCount) && slots[slots.length - 1 - trimmed] === count - 1 - trimmed)
      trimmed++;
    if (trimmed > 0) truncate(count - trimmed);
    this.#free = { slots: slots.subarray(0, slots.length - trimmed), next };
    Atomics.sub(this.#slotCount, 0, trimmed);
    return trimmed > 0;
  }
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
