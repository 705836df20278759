/**
 * The free slots that one sweep has found, and the choice among them (design rules, "Locality"). The choice affects only speed.
 * Safety rests on one step: a thread owns a slot if its atomic operation has cleared the slot's bit. No bit is ever set again.
 *
 * A *zone* is 64 aligned slots, which one read can fetch. It is a *home* of each page table that has at least `MIN_HOME_PAGES`
 * pages in it. The free slots of a home are kept for those tables.
 */

import { countBits, listBits, lowestBit, type PageSet } from './page-set.ts';

const ZONE_SHIFT = 6;
const ZONE_SLOTS = 1 << ZONE_SHIFT;
export const MIN_HOME_PAGES = 12;
/** A group of pages starts in a zone only if that has this many free slots. */
const MIN_GROUP_ROOM = 24;
/** Above this fraction of free slots in the file, space takes precedence over locality. */
const MAX_FREE_FRACTION = 1 / 4;
/** A page table is fragmented if its pages are in more than this multiple of the zones that they would fill. */
const MAX_ZONE_RATIO = 5;
/** A smaller table would lose a new home after a few updates. */
const MIN_FRAGMENTED_PAGES = 32;

/**
 * Where a page goes if its homes are full.
 *
 * - `lowest`: to the lowest free slot.
 * - `single`: to the lowest free slot outside all homes.
 * - `group`: to a zone with enough room to become a home, because more pages of its table follow.
 * - `defragment`: like `group`, but the file always grows if there is no such zone.
 */
export type SlotPlacement = 'lowest' | 'single' | 'group' | 'defragment';

/** Shared by all threads that allocate. */
export interface FreeSlotMemory {
  /** A bitmap of the free slots, with two words per zone. */
  readonly bits: Int32Array;
  /** A bitmap of the zones that are homes. */
  readonly homes: Int32Array;
  /** `count[0]` is the number of free slots. It is decremented after a bit is cleared, so it is never too low. */
  readonly count: Int32Array;
}

/** One pass over the zones. It never needs to go back, because zones only fill up. */
interface ZoneSearch {
  readonly minFree: number;
  readonly skipsHomes: boolean;
  zone: number;
}

export const allocateSharedWords = (count: number): Int32Array => new Int32Array(new SharedArrayBuffer(4 * count));

export class FreeSlots {
  readonly memory: FreeSlotMemory;
  readonly #anySlot: ZoneSearch = { minFree: 1, skipsHomes: false, zone: -1 };
  readonly #slotOutsideHomes: ZoneSearch = { minFree: 1, skipsHomes: true, zone: -1 };
  readonly #anyRoom: ZoneSearch = { minFree: MIN_GROUP_ROOM, skipsHomes: false, zone: -1 };
  readonly #roomOutsideHomes: ZoneSearch = { minFree: MIN_GROUP_ROOM, skipsHomes: true, zone: -1 };

  /** Returns the slots below `end` that are not in `used`, which must have no slot from `end` on. */
  static below(end: number, used: PageSet, homeZones: PageSet): FreeSlots {
    const zones = Math.ceil(end / ZONE_SLOTS);
    const bits = allocateSharedWords(2 * zones);
    for (let word = 0; 32 * word < end; word++) bits[word] = ~used.word(word) & maskBelow(end, word);
    const homes = allocateSharedWords(Math.ceil(zones / 32));
    for (let word = 0; word < homes.length; word++) homes[word] = homeZones.word(word);
    return new FreeSlots({ bits, homes, count: allocateSharedWords(1).fill(end - used.size) });
  }

  constructor(memory: FreeSlotMemory) {
    this.memory = memory;
  }

  get count(): number {
    return Atomics.load(this.memory.count, 0);
  }

  has(slot: number): boolean {
    return ((this.memory.bits[slot >>> 5] ?? 0) & (1 << (slot & 31))) !== 0;
  }

  toArray(): Int32Array {
    return listBits(this.memory.bits, this.count);
  }

  countBelow(limit: number): number {
    const { bits } = this.memory;
    let count = 0;
    for (let word = 0; word < bits.length && 32 * word < limit; word++)
      count += countBits(bits[word]! & maskBelow(limit, word));
    return count;
  }

  /** Takes a particular slot. Returns false if another thread was faster. */
  takeSlot(slot: number): boolean {
    const bit = 1 << (slot & 31);
    if ((Atomics.and(this.memory.bits, slot >>> 5, ~bit) & bit) === 0) return false;
    Atomics.sub(this.memory.count, 0, 1);
    return true;
  }

  /** Takes a slot in the last of these zones that has one, and removes the full zones after it from the array. */
  takeInHomes(homes: number[]): number | undefined {
    for (; homes.length > 0; homes.pop()) {
      const slot = this.#takeInZone(homes.at(-1)!);
      if (slot !== undefined) return slot;
    }
    return undefined;
  }

  /** Takes a slot, or returns undefined if the file should grow beyond its `fileSlots` instead. */
  take(placement: SlotPlacement, fileSlots: number): number | undefined {
    if (placement === 'lowest') return this.#takeNext(this.#anySlot);
    const preferred = this.#takeNext(placement === 'single' ? this.#slotOutsideHomes : this.#roomOutsideHomes);
    if (preferred !== undefined || this.count <= MAX_FREE_FRACTION * fileSlots) return preferred;
    return this.#takeNext(this.#anyRoom) ?? (placement === 'defragment' ? undefined : this.#takeNext(this.#anySlot));
  }

  #takeNext(search: ZoneSearch): number | undefined {
    const zones = this.memory.bits.length / 2;
    let slot = search.zone < 0 ? undefined : this.#takeInZone(search.zone);
    while (slot === undefined && search.zone < zones) {
      if (++search.zone < zones && this.#isMatch(search)) slot = this.#takeInZone(search.zone);
    }
    return slot;
  }

  #isMatch({ zone, minFree, skipsHomes }: ZoneSearch): boolean {
    const { bits, homes } = this.memory;
    if (skipsHomes && (homes[zone >>> 5]! & (1 << (zone & 31))) !== 0) return false;
    return countBits(bits[2 * zone]!) + countBits(bits[2 * zone + 1]!) >= minFree;
  }

  #takeInZone(zone: number): number | undefined {
    const { bits } = this.memory;
    for (let word = 2 * zone; word < 2 * zone + 2 && word < bits.length; word++) {
      for (let free = bits[word]!; free !== 0; free &= free - 1) {
        const slot = 32 * word + lowestBit(free);
        if (this.takeSlot(slot)) return slot;
      }
    }
    return undefined;
  }
}

/** Returns the bits of a word that stand for slots below `end`. The word must begin below `end`. */
const maskBelow = (end: number, word: number): number => (word < end >>> 5 ? -1 : ~(-1 << (end & 31)));

/** All zeros between calls of `localityOf`. It is not a Map, because a sweep counts every page of the file. */
let pagesByZone = new Uint16Array(0);

/** Returns the homes of a page table, with the fullest last, and whether the table is fragmented. */
export function localityOf(table: Int32Array): { readonly homes: number[]; readonly isFragmented: boolean } {
  const zones: number[] = [];
  let counts = pagesByZone;
  let pages = 0;
  for (let entry = 0; entry < table.length; entry += 2) {
    if (table[entry] === 0) continue;
    const zone = table[entry]! >>> ZONE_SHIFT;
    if (zone >= counts.length) {
      pagesByZone = new Uint16Array(2 * zone + 1);
      pagesByZone.set(counts);
      counts = pagesByZone;
    }
    if (counts[zone]!++ === 0) zones.push(zone);
    pages++;
  }
  const homes = zones
    .filter(zone => pagesByZone[zone]! >= MIN_HOME_PAGES)
    .toSorted((a, b) => pagesByZone[a]! - pagesByZone[b]!);
  for (const zone of zones) counts[zone] = 0;
  const isFragmented = pages >= MIN_FRAGMENTED_PAGES && zones.length > MAX_ZONE_RATIO * Math.ceil(pages / ZONE_SLOTS);
  return { homes, isFragmented };
}
