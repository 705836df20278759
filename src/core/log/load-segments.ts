/**
 * Reads the segments of a data directory at startup (raft and disk spec sections 5.6 and 5.7). Where C dqlite would drop entries,
 * this node refuses to start (design rules, "One write at a time" and "Damage"). Only a torn write is cut off. A batch is written
 * only after the previous batch is synced, so an invalid batch is a torn write only if no valid batch follows it. A damaged last
 * write looks the same, so the removed bytes are saved in a separate file.
 *
 * `load` checks all segments before `finishRecovery` changes any file, so a refused startup changes nothing.
 */

import {
  findLaterBatch,
  formatFileName,
  parseFileName,
  scanSegment,
  SEGMENT_HEADER_SIZE,
  type SegmentScanResult,
} from '../disk-format/index.ts';
import { readExactly, type File, type Files, type Logger } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { LogIndex, Term } from '../raft/index.ts';
import { damageError } from './damage.ts';
import { lowestFirstIndex } from './segment-preparer.ts';
import { DAMAGED_PREFIX, TORN_PREFIX } from './file-names.ts';
import { runScan } from './segment-reader.ts';
import { SegmentLayout } from './segment-layout.ts';
import { removeNewestFirst } from './truncation.ts';

const COPY_CHUNK_BYTES = 256 * 1024;

/** The file name of a closed segment, and the index range that the name states. */
export interface ClosedSegmentName {
  readonly name: string;
  readonly first: LogIndex;
  readonly last: LogIndex;
}

interface OpenSegment {
  readonly segment: SegmentLayout;
  /** Whether an invalid batch follows the last valid one. */
  readonly isTorn: boolean;
}

export class SegmentLoader {
  readonly #files: Files;
  readonly #directory: string;
  readonly #logger: Logger;
  /** The open segments, which `finishRecovery` closes in this order. */
  readonly #openSegments: OpenSegment[] = [];
  /** The segments that are kept and have entries, in order. */
  readonly segments: SegmentLayout[] = [];
  /** The first open segment that does not start where the previous files end, which means that a segment is missing. */
  #segmentAfterGap: SegmentLayout | undefined = undefined;
  /** Closed segments that an interrupted truncation has not removed yet, in order. */
  #staleSegments: readonly ClosedSegmentName[] = [];
  /** Closed segments that the snapshot covers, and that a gap or damage separates from the segments that are kept. */
  readonly supersededSegments: ClosedSegmentName[] = [];
  /** Damaged closed segments whose entries the snapshot covers. `finishRecovery` moves them aside. */
  readonly #damagedSegments: { readonly name: string; readonly error: string }[] = [];
  /** The end offset of each closed segment that has trailing zeros. `finishRecovery` cuts the zeros off, because C dqlite rejects them. */
  readonly #paddedSegments = new Map<string, number>();
  /** The index of the log's first entry, or of the next entry to append if the log is empty. */
  firstIndex: LogIndex = 1;

  constructor(files: Files, directory: string, logger: Logger) {
    this.#files = files;
    this.#directory = directory;
    this.#logger = logger;
  }

  /**
   * Reads and checks all segments. `snapshotIndex` is the index of the snapshot to start from, or 0 if there is none.
   * `neededIndex` is the highest index of an unfinished or damaged snapshot.
   */
  async load(names: readonly string[], snapshotIndex: LogIndex, neededIndex: LogIndex): Promise<void> {
    const found: ClosedSegmentName[] = [];
    const open: { name: string; counter: number }[] = [];
    for (const name of names) {
      const parsed = parseFileName(name);
      if (parsed?.kind === 'closed') found.push({ name, first: parsed.first, last: parsed.last });
      else if (parsed?.kind === 'open') open.push({ name, counter: parsed.counter });
    }
    found.sort((a, b) => a.first - b.first || a.last - b.last);
    open.sort((a, b) => a.counter - b.counter);
    const closed = await this.#withoutStale(found);

    const kept = this.#contiguousTail(closed, snapshotIndex);
    this.firstIndex = kept[0]?.first ?? snapshotIndex + 1;
    let next = this.firstIndex;
    for (const segment of kept) {
      if (segment.first !== next) {
        const problem =
          segment.first < next ? 'it overlaps with another segment' : `entry ${next} is missing from all segments`;
        throw this.#damageError(segment.name, undefined, problem, next);
      }
      await this.#addClosed(segment, snapshotIndex);
      next = segment.last + 1;
    }
    for (const { name, counter } of open) {
      const segment = await this.#loadOpen(name, next);
      if (segment.isEmpty) continue;
      if (next < lowestFirstIndex(counter)) this.#segmentAfterGap ??= segment;
      if (await this.#isStaleCopy(segment, counter)) {
        const problem = 'it is an old copy of a segment that was closed later, so move it out of the directory';
        throw this.#damageError(name, undefined, problem, next);
      }
      next = segment.lastIndex + 1;
      this.segments.push(segment);
    }
    const stale = this.#staleSegments[0];
    if (stale !== undefined && this.#openSegments.some(({ segment }) => !segment.isEmpty)) {
      // A truncation is always finished before the next append, so no open segment can follow it.
      const problem = 'it overlaps with another segment and is followed by an open segment';
      throw this.#damageError(stale.name, undefined, problem, stale.first);
    }
    this.#checkOpenIndexes(closed[closed.length - 1]?.last ?? 0, snapshotIndex, neededIndex);
  }

  /** Adds a closed segment to the log. If it is damaged and the snapshot covers it, the log begins after it instead. */
  async #addClosed(closed: ClosedSegmentName, snapshotIndex: LogIndex): Promise<void> {
    try {
      this.segments.push(await this.#loadClosed(closed));
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'DAMAGED' || closed.last > snapshotIndex) throw error;
      this.#damagedSegments.push({ name: closed.name, error: error.message });
      for (const { name, firstIndex: first, lastIndex: last } of this.segments.splice(0)) {
        this.supersededSegments.push({ name, first, last });
      }
      this.firstIndex = closed.last + 1;
    }
  }

  /**
   * Returns the closed segments, except those that an interrupted truncation failed to remove. Two segments that begin at the
   * same entry indicate such a truncation (`truncation.ts`): the shorter segment is valid, and all later segments are stale.
   */
  async #withoutStale(closed: readonly ClosedSegmentName[]): Promise<readonly ClosedSegmentName[]> {
    const at = closed.findIndex(({ first }, position) => first === closed[position + 1]?.first);
    if (at === -1) return closed;
    const [short, long] = [closed[at]!, closed[at + 1]!];
    const isLater = ({ first }: ClosedSegmentName): boolean => first === short.first || first > long.last;
    const later = closed.slice(at + 1);
    if (!later.every(isLater) || !(await this.#isPrefix(await this.#loadClosed(short), await this.#loadClosed(long)))) {
      throw this.#damageError(long.name, undefined, `it overlaps with ${short.name}`, short.first, long.last);
    }
    this.#staleSegments = later;
    return closed.slice(0, at + 1);
  }

  /**
   * Returns whether an open segment is a stale copy of a closed segment, as left by a second `rsync` without `--delete`. Its
   * entries would be applied twice. A genuine one follows a segment that starts no later than the log index encoded in its
   * `counter`.
   */
  async #isStaleCopy(open: SegmentLayout, counter: number): Promise<boolean> {
    const previous = this.segments.at(-1);
    const lowest = lowestFirstIndex(counter);
    // Skip segments written by C dqlite. It counts them from 1, so their `counter` encodes no log index.
    if (previous === undefined || lowest === 0 || counter <= open.firstIndex) return false;
    if (previous.firstIndex !== lowest) return previous.firstIndex > lowest;
    return this.#isPrefix(open, previous);
  }

  /** Returns whether the entries of `short` equal the first entries of `long`. */
  async #isPrefix(short: SegmentLayout, long: SegmentLayout): Promise<boolean> {
    const count = short.lastIndex - short.firstIndex + 1;
    if (long.firstIndex + count - 1 > long.lastIndex) return false;
    return this.#withFile(short.name, async shortFile =>
      this.#withFile(long.name, async longFile => {
        for (let i = 0; i < count; i++) {
          const [one, other] = [short.locate(short.firstIndex + i), long.locate(long.firstIndex + i)];
          if (one.term !== other.term || one.type !== other.type || one.size !== other.size) return false;
          const bytes = await readExactly(shortFile, one.offset, one.size);
          const others = await readExactly(longFile, other.offset, other.size);
          if (bytes.some((byte, position) => byte !== others[position])) return false;
        }
        return true;
      }),
    );
  }

  /** Returns the term of an entry; undefined if it is not in the log. */
  termAt(index: LogIndex): Term | undefined {
    const segment = this.segments.find(({ firstIndex, lastIndex }) => firstIndex <= index && index <= lastIndex);
    return segment?.locate(index).term;
  }

  /**
   * Finishes an interrupted truncation and closes the open segments. Saves the bytes of a torn write in a separate file, which is
   * removed at the next startup that finds no torn write.
   */
  async finishRecovery(names: readonly string[]): Promise<void> {
    if (this.#staleSegments.length > 0) {
      const files = this.#staleSegments.map(({ name }) => name);
      this.#logger.warn({ files }, 'completed an interrupted removal of uncommitted entries');
      await removeNewestFirst(this.#files, this.#directory, files);
    }
    for (const { segment, isTorn } of this.#openSegments) {
      if (isTorn) await this.#saveTornBytes(segment);
      await this.#closeSegment(segment);
    }
    await this.#repairClosedSegments();
    if (this.#openSegments.some(({ isTorn }) => isTorn)) return;
    for (const name of names) if (name.startsWith(TORN_PREFIX)) await this.#files.remove(this.#path(name));
  }

  /** Moves damaged segments aside and trims padded ones. Close the open segments first: their indexes derive from these files. */
  async #repairClosedSegments(): Promise<void> {
    for (const { name, error } of this.#damagedSegments) {
      await this.#files.rename(this.#path(name), this.#path(DAMAGED_PREFIX + name));
      await this.#files.syncDirectory(this.#directory);
      const fields = { file: DAMAGED_PREFIX + name, error };
      this.#logger.warn(fields, 'a damaged segment was moved aside; nothing is lost, because a snapshot covers it');
    }
    for (const [name, end] of this.#paddedSegments) {
      if (this.#staleSegments.some(stale => stale.name === name)) continue;
      const file = await this.#files.open(this.#path(name), { mode: 'write' });
      try {
        await file.truncate(end);
        await file.sync();
      } finally {
        await file.close();
      }
      this.#logger.warn({ file: name, offset: end }, 'zeros after the last entry of a closed segment were cut off');
    }
  }

  /** Returns the newest closed segments without a gap between them (raft and disk spec section 5.6, step 5). */
  #contiguousTail(closed: readonly ClosedSegmentName[], snapshotIndex: LogIndex): readonly ClosedSegmentName[] {
    if (snapshotIndex === 0) {
      if (closed[0] !== undefined && closed[0].first !== 1) {
        throw this.#damageError(
          closed[0].name,
          undefined,
          'the log does not begin at entry 1 and there is no snapshot',
          1,
        );
      }
      return closed;
    }
    let start = closed.length;
    const newest = closed[closed.length - 1];
    if (newest !== undefined && newest.last >= snapshotIndex) {
      start = closed.length - 1;
      while (start > 0 && closed[start - 1]!.last + 1 === closed[start]!.first) start--;
      const first = closed[start]!;
      if (first.first > snapshotIndex + 1) {
        const problem = `entries ${snapshotIndex + 1} to ${first.first - 1} are missing`;
        throw this.#damageError(first.name, undefined, problem, snapshotIndex + 1);
      }
    }
    this.supersededSegments.push(...closed.slice(0, start).filter(({ last }) => last <= snapshotIndex));
    return closed.slice(start);
  }

  /**
   * Refuses to start if the entry indexes in open segments are uncertain, since an open segment does not record them. A segment
   * is closed before a snapshot of its entries is written. So an open segment must either follow a closed segment that ends at or
   * after the snapshot, or follow the snapshot directly when there is no closed segment.
   */
  #checkOpenIndexes(lastClosed: LogIndex, snapshotIndex: LogIndex, neededIndex: LogIndex): void {
    const firstOpen = this.#openSegments.find(({ segment }) => !segment.isEmpty)?.segment;
    if (firstOpen !== undefined) {
      const coveredIndex = lastClosed === 0 ? snapshotIndex : lastClosed;
      const needed = Math.max(snapshotIndex, neededIndex);
      if (coveredIndex < needed) {
        const problem = `a snapshot ends at entry ${needed}, but the files before this segment end at entry ${coveredIndex}`;
        throw this.#damageError(firstOpen.name, undefined, problem, coveredIndex + 1);
      }
    }
    const first = this.segments[0];
    if (snapshotIndex === 0 && first !== undefined && first.locate(1).type !== 'change') {
      // Every log begins with the configuration of its cluster.
      const problem = 'it is the first segment but does not start with a configuration: earlier segments are missing';
      throw this.#damageError(first.name, undefined, problem, 1);
    }
    if (this.#segmentAfterGap !== undefined) {
      const { name, firstIndex } = this.#segmentAfterGap;
      const problem = `the preceding files end at entry ${firstIndex - 1}, but this one does not continue from there: a segment is missing`;
      throw this.#damageError(name, undefined, problem, firstIndex);
    }
  }

  async #loadClosed({ name, first, last }: ClosedSegmentName): Promise<SegmentLayout> {
    const segment = new SegmentLayout(name, first);
    const verdict = await this.#scan(segment);
    if (verdict.kind === 'zeroTail' && segment.lastIndex === last) this.#paddedSegments.set(name, verdict.end);
    else if (verdict.kind !== 'complete') {
      const offset = 'end' in verdict ? verdict.end : 0;
      throw this.#damageError(name, offset, describeScanResult(verdict), segment.lastIndex + 1, last);
    }
    if (segment.lastIndex !== last) {
      const problem = `it ends at entry ${segment.lastIndex}, but its name indicates ${last}`;
      const doubtful = Math.min(segment.lastIndex, last) + 1;
      throw this.#damageError(name, verdict.end, problem, doubtful, Math.max(segment.lastIndex, last));
    }
    segment.end = verdict.end;
    return segment;
  }

  async #loadOpen(name: string, first: LogIndex): Promise<SegmentLayout> {
    const segment = new SegmentLayout(name, first);
    const verdict = await this.#scan(segment);
    const tornBefore = this.#openSegments.find(({ isTorn }) => isTorn)?.segment;
    if (tornBefore !== undefined && !segment.isEmpty) {
      const problem = `the batch at this offset is damaged, but ${name} contains later batches`;
      throw this.#damageError(tornBefore.name, tornBefore.end, problem, first);
    }
    segment.end = 'end' in verdict ? verdict.end : 0;
    const resumeOffset = tornWriteEnd(verdict);
    const isTorn = resumeOffset !== undefined;
    if (isTorn) await this.#checkNoLaterBatch(segment, resumeOffset);
    else if (verdict.kind === 'malformed' || verdict.kind === 'wrongFormat') {
      throw this.#damageError(name, segment.end, describeScanResult(verdict), segment.lastIndex + 1);
    }
    this.#openSegments.push({ segment, isTorn });
    return segment;
  }

  /** Throws if a valid batch follows the invalid batch, because the invalid batch is then damage and not a torn write. */
  async #checkNoLaterBatch({ name, end, lastIndex }: SegmentLayout, resumeOffset: number): Promise<void> {
    const found = await this.#withFile(name, async file =>
      runScan(file, findLaterBatch(await file.size(), resumeOffset)),
    );
    if (found === undefined) return;
    const problem = `the batch at this offset is damaged, but a valid one follows at offset ${found}`;
    throw this.#damageError(name, end, problem, lastIndex + 1);
  }

  /** Copies the bytes that will be cut off to a separate file, except zeros at the end. */
  async #saveTornBytes({ name, end, lastIndex }: SegmentLayout): Promise<void> {
    const fields = { file: name, offset: end, after: lastIndex, kept: TORN_PREFIX + name };
    this.#logger.warn(fields, 'the last write in the log was cut off: a crash interrupted it, or it is damaged');
    const path = this.#path(TORN_PREFIX + name);
    if ((await this.#files.list(this.#directory)).includes(TORN_PREFIX + name)) await this.#files.remove(path);
    const copy = await this.#files.open(path, { mode: 'create' });
    try {
      await this.#withFile(name, async file => {
        const size = await file.size();
        for (let offset = end; offset < size; offset += COPY_CHUNK_BYTES) {
          const piece = await readExactly(file, offset, Math.min(COPY_CHUNK_BYTES, size - offset));
          if (piece.some(byte => byte !== 0)) await copy.write([piece], offset - end);
        }
      });
      await copy.sync();
    } finally {
      await copy.close();
    }
    await this.#files.syncDirectory(this.#directory);
  }

  /** Closes an open segment and gives it its final name. Removes it if it is empty. */
  async #closeSegment(segment: SegmentLayout): Promise<void> {
    const path = this.#path(segment.name);
    if (segment.isEmpty) {
      await this.#files.remove(path);
    } else {
      const file = await this.#files.open(path, { mode: 'write' });
      try {
        // Rewrite the last batch, which may never have been synced: the process may have exited first, or the sync may have failed.
        const { offset, end } = segment.batchOf(segment.lastIndex);
        for (let start = offset; start < end; start += COPY_CHUNK_BYTES) {
          await file.write([await readExactly(file, start, Math.min(COPY_CHUNK_BYTES, end - start))], start);
        }
        await file.truncate(segment.end);
        await file.sync();
      } finally {
        await file.close();
      }
      segment.name = formatFileName({ kind: 'closed', first: segment.firstIndex, last: segment.lastIndex });
      await this.#files.rename(path, this.#path(segment.name));
    }
    // Sync before the next rename, so that a later segment never gets its final name before this segment does.
    await this.#files.syncDirectory(this.#directory);
  }

  #scan(segment: SegmentLayout): Promise<SegmentScanResult> {
    return this.#withFile(segment.name, file => scanInto(segment, file));
  }

  async #withFile<Result>(name: string, work: (file: File) => Promise<Result>): Promise<Result> {
    const file = await this.#files.open(this.#path(name), { mode: 'read' });
    try {
      return await work(file);
    } finally {
      await file.close();
    }
  }

  #path(name: string): string {
    return this.#files.join(this.#directory, name);
  }

  #damageError(file: string, offset: number | undefined, problem: string, first: LogIndex, last?: LogIndex): Error {
    const impact =
      last === undefined ? `entries from ${first} onward are affected` : `entries ${first} to ${last} are affected`;
    return damageError({ directory: this.#directory, file, offset, problem, impact });
  }
}

/** Returns the earliest offset where a valid batch could follow a torn write; undefined if the scan found no torn write. */
function tornWriteEnd(verdict: SegmentScanResult): number | undefined {
  switch (verdict.kind) {
    case 'truncated':
    case 'invalid':
      return verdict.resumeOffset;
    case 'wrongFormat':
      // The first write to a segment includes the format header, so a zero format may be the missing sector of a torn write.
      return verdict.format === 0n ? SEGMENT_HEADER_SIZE : undefined;
    case 'unused':
    case 'malformed':
    case 'complete':
    case 'zeroTail':
      return undefined;
  }
}

/** Describes how a segment ends, for error messages. */
export function describeScanResult(verdict: SegmentScanResult): string {
  switch (verdict.kind) {
    case 'unused':
      return 'the segment is empty or contains only zeros';
    case 'wrongFormat':
      return `unknown segment format ${verdict.format}`;
    case 'malformed':
      return verdict.reason;
    case 'invalid':
      return `wrong ${verdict.check}`;
    case 'truncated':
      return 'the file is truncated in the middle of a batch';
    case 'zeroTail':
      return 'the closed segment has unexpected zeros after its last batch';
    case 'complete':
      return 'the segment is complete';
  }
}

async function scanInto(segment: SegmentLayout, file: File): Promise<SegmentScanResult> {
  return runScan(
    file,
    scanSegment(await file.size(), batch => {
      segment.beginBatch(batch.offset);
      for (const entry of batch.entries) segment.add(entry.term, entry.type, entry.dataOffset, entry.dataSize);
    }),
  );
}

/** Returns whether a startup would read the entries of `known` from this closed segment file. Rejects with `FileError`. */
export async function hasSameEntries(known: SegmentLayout, file: File): Promise<boolean> {
  const found = new SegmentLayout(known.name, known.firstIndex);
  const verdict = await scanInto(found, file);
  if (verdict.kind !== 'complete' || found.lastIndex !== known.lastIndex) return false;
  for (let index = known.firstIndex; index <= known.lastIndex; index++) {
    const [a, b] = [known.locate(index), found.locate(index)];
    if (a.term !== b.term || a.offset !== b.offset || a.size !== b.size) return false;
  }
  return true;
}
