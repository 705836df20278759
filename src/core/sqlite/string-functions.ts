/**
 * Replacements for `instr`, `replace`, `trim`, `ltrim`, `rtrim` and `unhex`, with the same results as SQLite's. On megabyte
 * values, SQLite's versions can run for hours and cannot be interrupted. These run in linear time, except `trim`, which
 * rejects calls that would take too long. `randomblob` is replaced too, because SQLite needs seconds to generate the largest
 * value.
 */

import { SQLITE_INTERRUPT } from '../../base/lib/sqlite-codes.ts';
import type { Heap } from './internals/heap.ts';
import { characterEnd, codePoint, isContinuationByte, indexOf, replaceAll } from './string-search.ts';
import { FUNCTION_FLAGS, TRANSIENT, TYPE_BLOB, TYPE_NULL } from './constants.ts';
import type { SqliteEnvironment } from './vfs.ts';
import type { WasmInstance } from './internals/instance.ts';
import type { Exports, Pointer } from './internals/wasm.ts';

const DETERMINISTIC = 0x800;
/** The maximum number of comparisons in one trim() call: about half a second of work. */
const MAX_TRIM_COMPARISONS = 2 ** 25;
/** The number of comparisons between clock checks: about a millisecond of work. */
const COMPARISONS_PER_CHECK = 2 ** 16;

type FunctionBody = (context: Pointer, values: readonly Pointer[]) => void;

export class StringFunctions {
  readonly #instance: WasmInstance;
  readonly #exports: Exports;
  readonly #heap: Heap;
  readonly #maxValueBytes: number;
  readonly #mayContinue: () => boolean;
  readonly #functions: readonly (readonly [name: Pointer, argumentCount: number, callback: Pointer, flags: number])[];

  /** `onInternalError` is called with unexpected errors, which indicate a bug. */
  constructor(
    instance: WasmInstance,
    maxValueBytes: number,
    environment: SqliteEnvironment,
    onInternalError: (error: unknown) => void,
    mayContinue: () => boolean,
    isReplayable: () => boolean,
  ) {
    this.#instance = instance;
    this.#exports = instance.exports;
    this.#heap = instance.heap;
    this.#maxValueBytes = maxValueBytes;
    this.#mayContinue = mayContinue;
    const define = (
      name: string,
      argumentCount: number,
      call: FunctionBody,
    ): readonly [Pointer, number, Pointer, number] => {
      const callback = instance.installCallback((context: Pointer, count: number, values: Pointer) => {
        try {
          call(
            context,
            Array.from({ length: count }, (_, index) => this.#heap.uint32(values + 4 * index)),
          );
        } catch (error) {
          onInternalError(error);
          this.#exports.sqlite3_result_error_nomem(context);
        }
      }, 'v(pip)');
      const flags = name === 'randomblob' ? FUNCTION_FLAGS : FUNCTION_FLAGS | DETERMINISTIC;
      return [instance.allocateText(name), argumentCount, callback, flags];
    };
    this.#functions = [
      define('instr', 2, (context, values) => this.#instr(context, values)),
      define('replace', 3, (context, values) => this.#replace(context, values)),
      define('trim', 2, (context, values) => this.#trim(context, values, true, true)),
      define('ltrim', 2, (context, values) => this.#trim(context, values, true, false)),
      define('rtrim', 2, (context, values) => this.#trim(context, values, false, true)),
      define('unhex', 2, (context, values) => this.#unhex(context, values)),
      define('randomblob', 1, (context, [value]) => {
        const size = Math.max(1, Number(this.#exports.sqlite3_value_int64(value!)));
        this.#setResult(context, size, false, bytes => {
          // SQLite's generator is slow, so use it only for small values and for seeded replays (`TimeAndSeed`).
          if (size <= MAX_SQLITE_RANDOM_BYTES || isReplayable())
            this.#exports.sqlite3_randomness(size, bytes.byteOffset);
          else environment.fillRandom(bytes);
        });
      }),
    ];
  }

  register(db: Pointer): void {
    for (const [name, argumentCount, callback, flags] of this.#functions) {
      this.#exports.sqlite3_create_function_v2(db, name, argumentCount, flags, 0, callback, 0, 0, 0);
    }
  }

  #isNull(value: Pointer): boolean {
    return this.#exports.sqlite3_value_type(value) === TYPE_NULL;
  }

  /**
   * Returns views of the values as text, or undefined if SQLite is out of memory. A conversion can grow the heap and
   * invalidate views, so all values are converted first.
   */
  #readTexts(context: Pointer, values: readonly Pointer[]): Uint8Array[] | undefined {
    const { sqlite3_value_text: text, sqlite3_value_bytes: size } = this.#exports;
    const places = values.map(value => [text(value), size(value)] as const);
    if (places.some(([pointer]) => pointer === 0)) {
      this.#exports.sqlite3_result_error_nomem(context);
      return undefined;
    }
    return places.map(([pointer, length]) => this.#heap.bytes.subarray(pointer, pointer + length));
  }

  /** Sets the function's result to a text or blob of `size` bytes, whose content `fill` writes. */
  #setResult(context: Pointer, size: number, isText: boolean, fill: (bytes: Uint8Array) => void): void {
    const exports = this.#exports;
    if (size > this.#maxValueBytes) return exports.sqlite3_result_error_toobig(context);
    const pointer = exports.sqlite3_malloc(size + 1);
    if (pointer === 0) return exports.sqlite3_result_error_nomem(context);
    fill(this.#heap.bytes.subarray(pointer, pointer + size));
    if (isText) exports.sqlite3_result_text(context, pointer, size, TRANSIENT);
    else exports.sqlite3_result_blob(context, pointer, size, TRANSIENT);
    exports.sqlite3_free(pointer);
  }

  #instr(context: Pointer, values: readonly Pointer[]): void {
    if (values.some(value => this.#isNull(value))) return;
    const exports = this.#exports;
    const isText = values.some(value => exports.sqlite3_value_type(value) !== TYPE_BLOB);
    const texts = this.#readTexts(
      context,
      // SQLite returns a null pointer for an empty blob.
      values.filter(value => isText || exports.sqlite3_value_bytes(value) > 0),
    );
    if (texts === undefined) return;
    const [haystack, needle] = isText || texts.length === 2 ? texts : [undefined, undefined];
    if (haystack === undefined || needle === undefined || needle.length === 0) {
      const isFound = needle !== undefined || exports.sqlite3_value_bytes(values[1]!) === 0;
      return exports.sqlite3_result_int(context, isFound ? 1 : 0);
    }
    const offset = indexOf(haystack, needle, isText);
    let position = offset + 1;
    // For texts, the position counts characters.
    if (isText) for (let i = 1; i <= offset; i++) if (isContinuationByte(haystack[i])) position--;
    exports.sqlite3_result_int(context, position);
  }

  #replace(context: Pointer, values: readonly Pointer[]): void {
    if (this.#isNull(values[0]!) || this.#isNull(values[1]!)) return;
    const both = this.#readTexts(context, values.slice(0, 2));
    if (both === undefined) return;
    const [text, pattern] = both as [Uint8Array, Uint8Array];
    if (pattern.length === 0 || pattern[0] === 0) {
      return this.#exports.sqlite3_result_text(context, text.byteOffset, text.length, TRANSIENT);
    }
    if (this.#isNull(values[2]!)) return;
    const texts = this.#readTexts(context, values);
    if (texts === undefined) return;
    const [whole, from, to] = texts as [Uint8Array, Uint8Array, Uint8Array];
    const count = replaceAll(whole, from, to, undefined);
    const size = whole.length + count * (to.length - from.length);
    this.#setResult(context, size, true, result => {
      // The allocation may have moved the memory, so make the views again.
      const [again, what, by] = this.#readTexts(context, values) as [Uint8Array, Uint8Array, Uint8Array];
      replaceAll(again, what, by, result);
    });
  }

  #trim(context: Pointer, values: readonly Pointer[], left: boolean, right: boolean): void {
    if (values.some(value => this.#isNull(value))) return;
    const texts = this.#readTexts(context, values);
    if (texts === undefined) return;
    const [text, set] = texts as [Uint8Array, Uint8Array];
    const characters = distinctCharacters(set);
    let from = 0;
    let to = text.length;
    let comparisons = 0;
    let nextCheck = COMPARISONS_PER_CHECK;
    const isAt = (character: Uint8Array, offset: number): boolean => {
      for (let i = 0; i < character.length; i++) if (text[offset + i] !== character[i]) return false;
      return true;
    };
    /** Returns the first entry of `characters` that matches at the start or the end of the remaining text. */
    const find = (atStart: boolean): Uint8Array | undefined => {
      for (const character of characters) {
        comparisons++;
        const { length } = character;
        if (length <= to - from && isAt(character, atStart ? from : to - length)) return character;
      }
      return undefined;
    };
    for (const atStart of [...(left ? [true] : []), ...(right ? [false] : [])]) {
      while (from < to) {
        const found = find(atStart);
        if (comparisons >= nextCheck) {
          if (!this.#mayContinue()) return this.#exports.sqlite3_result_error_code(context, SQLITE_INTERRUPT);
          nextCheck = comparisons + COMPARISONS_PER_CHECK;
        }
        if (comparisons > MAX_TRIM_COMPARISONS) {
          return this.#instance.failCall(
            context,
            'too many characters to trim from a string of this size: it would take too long',
          );
        }
        if (found === undefined) break;
        if (atStart) from += found.length;
        else to -= found.length;
      }
    }
    this.#exports.sqlite3_result_text(context, text.byteOffset + from, to - from, TRANSIENT);
  }

  #unhex(context: Pointer, values: readonly Pointer[]): void {
    if (values.some(value => this.#isNull(value))) return;
    const texts = this.#readTexts(context, values);
    if (texts === undefined) return;
    const [text, ignored] = texts as [Uint8Array, Uint8Array];
    const ignoredCodes = new Set<number>();
    for (let i = 0, end = 0; i < ignored.length; i = end) {
      end = characterEnd(ignored, i);
      ignoredCodes.add(codePoint(ignored, i, end));
    }
    const digits = new Uint8Array(text.length);
    let count = 0;
    for (let i = 0, end = 0; i < text.length && text[i] !== 0; i = end) {
      end = characterEnd(text, i);
      const digit = hexDigitValue(text[i]!);
      if (digit >= 0) digits[count++] = digit;
      // No other characters are allowed between the two digits of a byte.
      else if (count % 2 === 1 || !ignoredCodes.has(codePoint(text, i, end))) return;
    }
    if (count % 2 === 1) return;
    this.#setResult(context, count / 2, false, result => {
      for (let i = 0; i < result.length; i++) result[i] = (digits[2 * i]! << 4) | digits[2 * i + 1]!;
    });
  }
}

const MAX_SQLITE_RANDOM_BYTES = 64 * 1024;

/** The maximum size of a character in bytes. `distinctCharacters` does not deduplicate longer, invalid sequences. */
const MAX_CHARACTER_SIZE = 6;

/** Returns the distinct characters of a text up to its first NUL, in order of their first occurrence. */
function distinctCharacters(text: Uint8Array): Uint8Array[] {
  const characters: Uint8Array[] = [];
  const seen = new Set<string>();
  for (let i = 0, end = 0; i < text.length && text[i] !== 0; i = end) {
    end = characterEnd(text, i);
    const character = text.subarray(i, end);
    if (character.length <= MAX_CHARACTER_SIZE) {
      const key = String.fromCharCode(...character);
      if (seen.has(key)) continue;
      seen.add(key);
    }
    characters.push(character);
  }
  return characters;
}

/** Returns the value of a hexadecimal digit, or -1. */
function hexDigitValue(byte: number): number {
  if (byte >= 0x30 && byte <= 0x39) return byte - 0x30;
  const letter = byte | 0x20;
  return letter >= 0x61 && letter <= 0x66 ? letter - 0x57 : -1;
}
