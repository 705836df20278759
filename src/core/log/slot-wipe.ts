/**
 * Overwrites the slots of the page file that no version referred to at the first step (design rules, "Erasure"). A sweep withholds
 * them from the allocator, so no writer can take one meanwhile. A slot that a later version refers to is already overwritten.
 */

import { assertInvariant } from '../../base/lib/assert.ts';
import { PAGE_SIZE, PageSet, type StoredVersion, type SweepObserver } from '../pages/index.ts';
import type { PageStorage } from './page-storage.ts';

/** One step withholds half of the remaining slots, or this many (64 MiB). Writers can use the others. */
const MIN_SLOTS_PER_STEP = 16_384;
/** The slots within this distance are read with one call. */
const WINDOW_SLOTS = 64;
/** The file is synced after this many slots, because one large sync would delay the writes of the log. */
const SLOTS_PER_SYNC = 1024;

const ZEROS = new Uint8Array(PAGE_SIZE);

export class SlotWipe implements SweepObserver {
  readonly #pages: PageStorage;
  readonly #neededVersions: () => Iterable<StoredVersion>;
  readonly #window = new Uint8Array(WINDOW_SLOTS * PAGE_SIZE);
  /** The slots that may still have their old content, in ascending order. Undefined before the first sweep. */
  #remaining: Int32Array | undefined = undefined;
  #withheld = new Int32Array(0);

  /** `neededVersions` asks the snapshots and databases themselves, so that a wrong reference count cannot cost their pages. */
  constructor(pages: PageStorage, neededVersions: () => Iterable<StoredVersion>) {
    this.#pages = pages;
    this.#neededVersions = neededVersions;
  }

  /**
   * Overwrites some of the slots, durably. The result is `blocked` if unfinished writes or unreadable page tables protect all the
   * remaining ones. Must not overlap other maintenance of the file. After a rejection or a cancellation, discard this object.
   */
  async step(isCanceled: () => boolean): Promise<'done' | 'more' | 'blocked'> {
    const pages = this.#pages;
    await pages.sweep(isCanceled, this);
    pages.isSweepWanted = true;
    const slots = this.#withheld;
    if (slots.length > 0 && !isCanceled()) await this.#assertUnused(slots);
    let unsynced = 0;
    for (let first = 0, end = 0; first < slots.length && !isCanceled(); first = end) {
      while ((slots[end] ?? Infinity) < slots[first]! + WINDOW_SLOTS) end++;
      unsynced += await this.#zero(slots.subarray(first, end));
      if (unsynced < SLOTS_PER_SYNC) continue;
      unsynced = 0;
      await pages.sync();
    }
    if (isCanceled()) return 'more';
    await pages.sync();
    if (this.#remaining!.length === 0) return 'done';
    return slots.length === 0 ? 'blocked' : 'more';
  }

  marked(referenced: PageSet, count: number): void {
    if (this.#remaining === undefined) {
      this.#remaining = new Int32Array(count - referenced.size);
      referenced.listMissing(this.#remaining);
    } else {
      this.#remaining = this.#remaining.filter(slot => slot < count && !referenced.has(slot));
    }
  }

  withhold(isFree: (slot: number) => boolean): Int32Array {
    const remaining = this.#remaining!;
    this.#withheld = remaining.filter(isFree).subarray(0, Math.max(MIN_SLOTS_PER_STEP, remaining.length >>> 1));
    const last = this.#withheld.at(-1) ?? 0;
    this.#remaining = remaining.filter(slot => slot > last || !isFree(slot));
    return this.#withheld;
  }

  /** Reads the page tables again, instead of trusting the sweep. */
  async #assertUnused(slots: Int32Array): Promise<void> {
    const { freeSlots, retained } = this.#pages.file.slots;
    const wiped = new PageSet();
    for (const slot of slots) wiped.add(slot);
    const free = freeSlots.find(slot => wiped.has(slot));
    assertInvariant(free === undefined, `an erasure overwrites no slot that a writer can take: slot ${free}`);
    const used = await this.#pages.findUsedSlot(wiped, [...retained, ...this.#neededVersions()]);
    assertInvariant(used === undefined, `an erasure overwrites no slot that is in use: slot ${used}`);
  }

  /** Returns the number of slots written. It skips those that an earlier erasure has zeroed, and holes, which would need disk space. */
  async #zero(slots: Int32Array): Promise<number> {
    const first = slots[0]!;
    const content = this.#window.subarray(0, (slots.at(-1)! - first + 1) * PAGE_SIZE).fill(0);
    // A write can repair an unreadable sector.
    await this.#pages.readUnchecked(content, first).catch(() => content.fill(1));
    const dirty = slots.filter(
      slot => !isZero(new Int32Array(content.buffer, (slot - first) * PAGE_SIZE, PAGE_SIZE / 4)),
    );
    this.#pages.file.write(dirty, () => ZEROS, false);
    return dirty.length;
  }
}

function isZero(words: Int32Array): boolean {
  for (let i = 0; i < words.length; i++) if (words[i] !== 0) return false;
  return true;
}
