/** Encodes the difference between two equally long byte strings as moves and runs (docs/internals/archive-format.md, "Deltas"). */

import { DecodeError, type ByteReader, type ByteWriter, viewOf } from '../../../base/lib/bytes.ts';
import { readVarint, writeVarint } from './varint.ts';

/** A run of changed bytes continues across fewer unchanged bytes than this, which is cheaper than starting a new run. */
const MIN_GAP_BYTES = 4;
/**
 * A run of at least this length may include unchanged gaps of up to `LONG_RUN_GAP`. Where SQLite has rearranged cells, some bytes
 * stay equal by chance. Ending runs there would split the cells, and Brotli would not find their earlier copies.
 */
const LONG_RUN_BYTES = 16;
const LONG_RUN_GAP = 32;
/** SQLite shifts a page's array of 2-byte cell pointers whenever it inserts or removes a cell. */
const CELL_POINTER_SHIFTS = [2, -2];
const MIN_MOVE_BYTES = 12;

/** Writes the delta from `image` to `next`, and applies it to `image`. */
export function writeDelta(writer: ByteWriter, image: Uint8Array, next: Uint8Array): void {
  let runs = changedRuns(image, next);
  if (writeMoves(writer, image, next, runs)) runs = changedRuns(image, next);
  let done = 0;
  for (const [start, end] of runs) {
    writeVarint(writer, 2 * (end - start));
    writeVarint(writer, start - done);
    writer.raw(next.subarray(start, end));
    done = end;
  }
  writeVarint(writer, 0);
  image.set(next);
}

type ByteRun = readonly [start: number, end: number];

function changedRuns(image: Uint8Array, next: Uint8Array): ByteRun[] {
  const before = viewOf(image);
  const after = viewOf(next);
  const { length } = next;
  const runs: ByteRun[] = [];
  for (let start = 0; ; start = runs.at(-1)![1]) {
    while (start + 4 <= length && before.getInt32(start, true) === after.getInt32(start, true)) start += 4;
    while (start < length && image[start] === next[start]) start++;
    if (start === length) return runs;
    let end = start + 1;
    for (let i = end; i < length && i - end < (end - start < LONG_RUN_BYTES ? MIN_GAP_BYTES : LONG_RUN_GAP); i++) {
      if (image[i] !== next[i]) end = i + 1;
    }
    runs.push([start, end]);
  }
}

/** Writes a move for each run whose middle is a shifted range of `image`, and applies it. Returns true if it wrote any. */
function writeMoves(writer: ByteWriter, image: Uint8Array, next: Uint8Array, runs: readonly ByteRun[]): boolean {
  const before = writer.offset;
  for (const [start, end] of runs) {
    for (const shift of end - start < MIN_MOVE_BYTES ? [] : CELL_POINTER_SHIFTS) {
      let [from, to] = [(start + end) >> 1, (start + end) >> 1];
      while (from > start && image[from - 1 - shift] === next[from - 1]) from--;
      while (to < end && image[to - shift] === next[to]) to++;
      if (to - from < MIN_MOVE_BYTES) continue;
      for (const value of [2 * (to - from) + 1, from, shift > 0 ? 2 * shift : -2 * shift - 1])
        writeVarint(writer, value);
      image.copyWithin(from, from - shift, to - shift);
      break;
    }
  }
  return writer.offset > before;
}

/** Throws DecodeError. */
export function applyDelta(reader: ByteReader, image: Uint8Array): void {
  const check = (offset: number, size: number): void => {
    if (offset < 0 || offset + size > image.length)
      throw new DecodeError('a delta extends beyond its page', reader.offset);
  };
  for (let done = 0; ;) {
    const header = readVarint(reader, 'delta run length');
    if (header === 0) return;
    const [size, offset] = [Math.floor(header / 2), readVarint(reader, 'delta run offset')];
    if (header % 2 === 0) {
      check(done + offset, size);
      image.set(reader.slice(size, 'run'), done + offset);
      done += offset + size;
      continue;
    }
    const shift = readVarint(reader, 'shift');
    const source = offset - (shift % 2 === 0 ? shift / 2 : -(shift + 1) / 2);
    check(offset, size);
    check(source, size);
    image.copyWithin(offset, source, source + size);
  }
}
