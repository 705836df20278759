/**
 * The bytes of one simulated file, as the operating system shows them and as the disk stores them.
 *
 * | operation                  | what a power failure can leave                                                        |
 * | -------------------------- | ------------------------------------------------------------------------------------- |
 * | write without sync         | each sector of 512 bytes on its own: the old bytes, the new ones, or those of a write |
 * |                            | between. So writes can be lost, torn or reordered                                     |
 * | write that extends a file  | the same, and the size on its own. A size without its bytes reads as zeros            |
 * | truncate without sync      | all of it or nothing                                                                  |
 * | sync that resolved         | all changes made before its call stay                                                 |
 * | durable write that         | its bytes stay, and a size that covers them. Other bytes are not affected             |
 * | resolved                   |                                                                                       |
 * | sync or durable write that | as without sync. A later sync makes the size durable but not the bytes, because the   |
 * | failed                     | system no longer knows that they are unsynced. Writing them again helps               |
 *
 * A sector is never partly written, not even when the process is killed.
 */

import { assert } from '../lib/assert.ts';
import type { SeededRandom } from '../lib/random.ts';
import { SparseBytes } from './sparse-bytes.ts';

export const SECTOR_SIZE = 512;

/** The bytes of a sector after a change that is not durable yet. */
interface SectorVersion {
  readonly sequence: number;
  bytes: Uint8Array;
  /** The change was a truncation. It becomes durable together with the file size. */
  readonly truncation: boolean;
  /** A sync of this change has failed. Later syncs skip it. */
  syncFailed: boolean;
}

/** A sector whose newest bytes are not durable yet. */
interface Sector {
  durableBytes: Uint8Array;
  /** The unsynced versions, oldest first. There is at least one, and reads return the last. */
  versions: SectorVersion[];
}

/** A change of the sectors from `first` up to, but not including, `end`. */
interface RangeChange {
  readonly sequence: number;
  readonly first: number;
  readonly end: number;
  /** The first sector before the change. It is kept apart because in a log, only zeros follow it, which need no copy. */
  readonly firstBefore: Uint8Array;
  readonly restBefore: Uint8Array;
  readonly truncation: boolean;
}

interface SizeChange {
  readonly sequence: number;
  readonly size: number;
}

/** Which changes of a file survive a power failure. */
type SurvivalMode = 'none' | 'all' | 'prefix' | 'any';
const SURVIVAL_MODES: readonly SurvivalMode[] = ['none', 'all', 'prefix', 'any', 'any'];

let createdCount = 0;

export class FileContent {
  /** Identifies the file, like an inode number. A clone gets a new identity. */
  readonly identity: string = String(++createdCount);
  /** The content that reads see, including unsynced changes. All bytes from `#size` on are 0. */
  #bytes = new SparseBytes();
  #size = 0;
  #durableSize = 0;
  readonly #unsyncedSectors = new Map<number, Sector>();
  /** The unsynced changes after those in `#unsyncedSectors`, oldest first. Most are synced before their sectors matter. */
  #unsplitChanges: RangeChange[] = [];
  #sizeChanges: SizeChange[] = [];
  #sequence = 0;

  get size(): number {
    return this.#size;
  }

  /** The sequence number of the last change. Pass it to `markSynced`. */
  get lastChange(): number {
    return this.#sequence;
  }

  read(target: Uint8Array, offset: number): number {
    const part = target.subarray(0, Math.max(0, this.#size - offset));
    this.#bytes.read(part, offset);
    return part.length;
  }

  /** Writes the buffers consecutively. Returns the sequence number of the change. */
  write(pieces: readonly Uint8Array[], offset: number): number {
    const size = pieces.reduce((sum, piece) => sum + piece.length, 0);
    if (size === 0) return this.#sequence;
    const end = offset + size;
    this.#beginChange(offset, end, false);
    let position = offset;
    for (const piece of pieces) {
      this.#bytes.write(piece, position);
      position += piece.length;
    }
    if (end > this.#size) this.#setSize(end);
    return this.#sequence;
  }

  truncate(size: number): void {
    if (size === this.#size) return;
    this.#beginChange(size, Math.max(size, this.#size), true);
    this.#bytes.clearFrom(size);
    this.#setSize(size);
  }

  /** Makes the changes up to `sequence` durable after a successful sync, except those whose earlier sync failed. */
  markSynced(sequence: number): void {
    this.#settleChanges(sequence, 0, Infinity);
    this.#makeSizeDurable(sequence);
    for (const [number, sector] of this.#unsyncedSectors) this.#makeSectorDurable(number, sector, sequence);
  }

  /** Records a successful durable write. */
  markDurableWrite(sequence: number, offset: number, size: number): void {
    if (size === 0) return;
    const end = offset + size;
    this.#settleChanges(sequence, firstSector(offset), endSector(end));
    const isShort = (change: SizeChange): boolean => change.sequence <= sequence && change.size < end;
    if (this.#durableSize < end || this.#sizeChanges.some(isShort)) this.#makeSizeDurable(sequence);
    if (this.#unsyncedSectors.size === 0) return;
    for (let number = firstSector(offset); number < endSector(end); number++) {
      const sector = this.#unsyncedSectors.get(number);
      if (sector !== undefined) this.#makeSectorDurable(number, sector, sequence);
    }
  }

  /** Records a failed sync or durable write. Later syncs skip the changes up to `sequence`. */
  syncFailed(sequence: number): void {
    this.#splitChanges();
    for (const { versions } of this.#unsyncedSectors.values()) {
      for (const version of versions)
        if (!version.truncation && version.sequence <= sequence) version.syncFailed = true;
    }
  }

  clone(): FileContent {
    const copy = new FileContent();
    copy.#bytes = this.#bytes.clone();
    copy.#unsplitChanges = [...this.#unsplitChanges];
    copy.#size = this.#size;
    copy.#durableSize = this.#durableSize;
    copy.#sequence = this.#sequence;
    copy.#sizeChanges = [...this.#sizeChanges];
    for (const [number, { durableBytes, versions }] of this.#unsyncedSectors) {
      copy.#unsyncedSectors.set(number, { durableBytes, versions: versions.map(version => ({ ...version })) });
    }
    return copy;
  }

  /** Returns one possible state of the file after a power failure. */
  afterPowerFailure(random: SeededRandom): FileContent {
    this.#splitChanges();
    const survival = random.pick(SURVIVAL_MODES);
    const kept = survivingCount(this.#sizeChanges.length, survival, random);
    const sizeChange = this.#sizeChanges[kept - 1];
    const after = new FileContent();
    after.#size = sizeChange?.size ?? this.#durableSize;
    after.#durableSize = after.#size;
    after.#bytes = this.#bytes.clone();
    after.#bytes.clearFrom(after.#size);
    const numbers = [...this.#unsyncedSectors.keys()].sort((a, b) => a - b);
    const prefixEnd = numbers[random.below(numbers.length + 1)] ?? Infinity;
    for (const number of numbers) {
      const offset = number * SECTOR_SIZE;
      if (offset >= after.#size) break;
      const sector = this.#unsyncedSectors.get(number)!;
      const survivalHere = survival === 'prefix' ? (number < prefixEnd ? 'all' : 'none') : survival;
      const bytes = survivingBytes(sector, sizeChange?.sequence ?? 0, survivalHere, random);
      after.#bytes.write(bytes.subarray(0, after.#size - offset), offset);
    }
    return after;
  }

  /** Records the content of the sectors in a range that is about to change. */
  #beginChange(offset: number, endOffset: number, truncation: boolean): void {
    assert(Number.isSafeInteger(endOffset), 'a file size is a safe integer');
    const sequence = ++this.#sequence;
    const first = firstSector(offset);
    const end = endSector(endOffset);
    if (first === end) return;
    const firstBefore = this.#copySectors(first, first + 1);
    const restBefore = this.#copySectors(first + 1, end);
    this.#unsplitChanges.push({ sequence, first, end, firstBefore, restBefore, truncation });
  }

  #copySectors(first: number, end: number): Uint8Array {
    return this.#bytes.snapshot(first * SECTOR_SIZE, (end - first) * SECTOR_SIZE);
  }

  /** Makes the unsplit changes up to `sequence` durable if a sync of these sectors covers them all. Otherwise splits them. */
  #settleChanges(sequence: number, first: number, end: number): void {
    const synced = this.#unsplitChanges.filter(change => change.sequence <= sequence);
    if (synced.some(change => change.first < first || change.end > end)) return this.#splitChanges();
    this.#unsplitChanges.splice(0, synced.length);
    if (this.#unsyncedSectors.size === 0) return;
    for (const change of synced) {
      for (let number = change.first; number < change.end; number++) this.#unsyncedSectors.delete(number);
    }
  }

  /** Adds a version to each sector of each unsplit change. */
  #splitChanges(): void {
    for (const { sequence, first, end, firstBefore, restBefore, truncation } of this.#unsplitChanges.splice(0)) {
      const current = this.#copySectors(first, end);
      for (let number = first; number < end; number++) {
        const start = (number - first) * SECTOR_SIZE;
        const before = number === first ? firstBefore : restBefore.subarray(start - SECTOR_SIZE, start);
        const sector = this.#unsyncedSectors.getOrInsert(number, { durableBytes: before, versions: [] });
        // A version has the current bytes until the next change shows what it really wrote.
        const previous = sector.versions.at(-1);
        if (previous !== undefined) previous.bytes = before;
        const bytes = current.subarray(start, start + SECTOR_SIZE);
        sector.versions.push({ sequence, bytes, truncation, syncFailed: false });
      }
    }
  }

  #setSize(size: number): void {
    this.#size = size;
    this.#sizeChanges.push({ sequence: this.#sequence, size });
  }

  /** Makes the newest size up to this change durable, along with the effect of truncations on the bytes. */
  #makeSizeDurable(sequence: number): void {
    const last = this.#sizeChanges.findLastIndex(change => change.sequence <= sequence);
    const change = this.#sizeChanges[last];
    if (change === undefined) return;
    this.#durableSize = change.size;
    this.#sizeChanges.splice(0, last + 1);
    for (const [number, sector] of this.#unsyncedSectors) {
      const cut = sector.versions.findLastIndex(version => version.truncation && version.sequence <= change.sequence);
      if (cut !== -1) this.#makeVersionDurable(number, sector, cut);
    }
  }

  #makeSectorDurable(number: number, sector: Sector, sequence: number): void {
    const last = sector.versions.findLastIndex(version => version.sequence <= sequence && !version.syncFailed);
    if (last !== -1) this.#makeVersionDurable(number, sector, last);
  }

  /** Makes the version at this position durable, and removes it and all older versions from the unsynced list. */
  #makeVersionDurable(number: number, sector: Sector, position: number): void {
    sector.durableBytes = sector.versions[position]!.bytes;
    sector.versions = sector.versions.slice(position + 1);
    if (sector.versions.length === 0) this.#unsyncedSectors.delete(number);
  }
}

function firstSector(offset: number): number {
  return Math.floor(offset / SECTOR_SIZE);
}

function endSector(end: number): number {
  return Math.ceil(end / SECTOR_SIZE);
}

/** Returns how many of `count` changes survive. The surviving changes are always the earliest. */
function survivingCount(count: number, survival: SurvivalMode, random: SeededRandom): number {
  if (survival === 'none') return 0;
  return survival === 'all' ? count : random.below(count + 1);
}

/** Returns the bytes of a sector after a power failure. `sizeSequence` is the last size change that survived. */
function survivingBytes(
  sector: Sector,
  sizeSequence: number,
  survival: SurvivalMode,
  random: SeededRandom,
): Uint8Array {
  const { durableBytes, versions } = sector;
  const cut = versions.findLastIndex(version => version.truncation && version.sequence <= sizeSequence);
  const later = versions.slice(cut + 1).filter(version => !version.truncation);
  const oldest = versions[cut]?.bytes ?? durableBytes;
  const kept = survivingCount(later.length, survival, random);
  return later[kept - 1]?.bytes ?? oldest;
}
