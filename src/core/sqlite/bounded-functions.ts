/**
 * Limits SQL functions whose run time grows with the product of two sizes: LIKE and GLOB with a long pattern and a long
 * text, JSON functions with many paths or members, and the full-text `snippet` function. SQLite cannot interrupt a
 * function. Expensive LIKE and GLOB calls therefore run here, under the statement's time limit, and expensive JSON
 * calls are rejected.
 */

import { SQLITE_INTERRUPT } from '../../base/lib/sqlite-codes.ts';
import { hookFts5Deadline, replaceBuiltIn, readWildcards, type SqlFunction } from './internals/built-ins.ts';
import { TYPE_BLOB, TYPE_TEXT } from './constants.ts';
import type { Heap } from './internals/heap.ts';
import { matches, MatchInterrupted, type PatternRules } from './pattern.ts';
import { characterEnd, codePoint } from './string-search.ts';
import type { WasmInstance } from './internals/instance.ts';
import type { Exports, Pointer } from './internals/wasm.ts';

/** SQLite's built-in LIKE is used while pattern bytes times text bytes is at most this: up to a millisecond of work. */
const MAX_COMPARISONS = 2 ** 18;
/** The maximum product of argument size and path count in one call: about two seconds of work. */
const MAX_JSON_SCAN_BYTES = 2 ** 30;
/** Calls with at most this many paths are always allowed. */
const ALWAYS_ALLOWED_PATHS = 8;
/** The maximum number of member comparisons in one json_patch() call: about two seconds of work. */
const MAX_MEMBER_PAIRS = 2 ** 26;
/** The smallest size of a member in JSONB: one byte for the key and one for the value. */
const MIN_MEMBER_BYTES = 2;
const COLON = 0x3a;

export interface BoundedFunctionsOptions {
  /** The longest pattern that SQLite accepts, in bytes. */
  readonly maxPatternLength: number;
  /** Returns whether the statement may continue. */
  readonly mayContinue: () => boolean;
  /** Called with unexpected errors, which indicate a bug. */
  readonly onInternalError: (error: unknown) => void;
}

export class BoundedFunctions {
  readonly #instance: WasmInstance;
  readonly #exports: Exports;
  readonly #heap: Heap;
  readonly #options: BoundedFunctionsOptions;

  constructor(instance: WasmInstance, options: BoundedFunctionsOptions) {
    this.#instance = instance;
    this.#exports = instance.exports;
    this.#heap = instance.heap;
    this.#options = options;
  }

  /** Replaces the functions for all connections of the instance. */
  install(): void {
    const replace = (names: readonly string[], call: (original: SqlFunction) => SqlFunction): void =>
      replaceBuiltIn(this.#instance, this.#heap, names, call);
    hookFts5Deadline(this.#instance, this.#heap, SQLITE_INTERRUPT, this.#options.mayContinue);
    replace(['like', 'glob'], original => this.#wrapLike(original));
    replace(['json_patch', 'jsonb_patch'], original => this.#wrapJsonPatch(original));
    replace(['json_extract', 'jsonb_extract', '->', '->>'], original => this.#wrapPathFunction(original, 1));
    replace(['json_remove', 'jsonb_remove'], original => this.#wrapPathFunction(original, 1));
    replace(['json_replace', 'jsonb_replace'], original => this.#wrapPathFunction(original, 2));
    replace(
      ['json_set', 'jsonb_set', 'json_insert', 'jsonb_insert', 'json_array_insert', 'jsonb_array_insert'],
      original => this.#wrapPathFunction(original, 2),
    );
  }

  #wrapLike(original: SqlFunction): SqlFunction {
    const { sqlite3_value_bytes: size } = this.#exports;
    return (context, count, values) => {
      const pattern = this.#heap.uint32(values);
      const patternSize = size(pattern);
      const isShort = patternSize * size(this.#heap.uint32(values + 4)) <= MAX_COMPARISONS;
      if (isShort || patternSize > this.#options.maxPatternLength) return original(context, count, values);
      try {
        const rules = this.#patternRules(context, count === 3 ? this.#heap.uint32(values + 8) : undefined);
        // For an invalid ESCAPE argument, let SQLite's built-in function report the error.
        if (rules === undefined) return original(context, count, values);
        this.#match(context, pattern, this.#heap.uint32(values + 4), rules);
      } catch (error) {
        if (!(error instanceof MatchInterrupted)) this.#options.onInternalError(error);
        this.#exports.sqlite3_result_error_code(context, SQLITE_INTERRUPT);
      }
    };
  }

  #match(context: Pointer, pattern: Pointer, text: Pointer, rules: PatternRules): void {
    const [patternBytes, textBytes] = this.#readTexts([pattern, text]);
    if (patternBytes === undefined || textBytes === undefined) return this.#exports.sqlite3_result_error_nomem(context);
    const isMatch = matches(textBytes, patternBytes, rules, this.#options.mayContinue);
    this.#exports.sqlite3_result_int(context, isMatch ? 1 : 0);
  }

  /** Returns the pattern's special characters, or undefined if the ESCAPE value is not exactly one character. */
  #patternRules(context: Pointer, escape: Pointer | undefined): PatternRules | undefined {
    const rules = readWildcards(this.#heap, this.#exports.sqlite3_user_data(context));
    if (escape === undefined) return { ...rules, escape: 0 };
    const [text] = this.#readTexts([escape]);
    if (text === undefined || text.length === 0 || text[0] === 0) return undefined;
    const end = characterEnd(text, 0);
    if (end < text.length && text[end] !== 0) return undefined;
    const code = codePoint(text, 0, end);
    return {
      ...rules,
      escape: code,
      matchAll: code === rules.matchAll ? 0 : rules.matchAll,
      matchOne: code === rules.matchOne ? 0 : rules.matchOne,
    };
  }

  /** Returns views of the values as text. A conversion can grow the heap and invalidate views, so all are converted first. */
  #readTexts(values: readonly Pointer[]): (Uint8Array | undefined)[] {
    const { sqlite3_value_text: text, sqlite3_value_bytes: size } = this.#exports;
    const places = values.map(value => [text(value), size(value)] as const);
    return places.map(([pointer, length]) =>
      pointer === 0 ? undefined : this.#heap.bytes.subarray(pointer, pointer + length),
    );
  }

  /** Wraps a function that has `argumentsPerPath` arguments for each path. SQLite searches the whole JSON for each path. */
  #wrapPathFunction(original: SqlFunction, argumentsPerPath: number): SqlFunction {
    return (context, count, values) => {
      const paths = (count - 1) / argumentsPerPath;
      if (paths > ALWAYS_ALLOWED_PATHS && this.#argumentBytes(count, values) * paths > MAX_JSON_SCAN_BYTES) {
        return this.#instance.failCall(
          context,
          'too many paths for a JSON value of this size: evaluating them would take too long',
        );
      }
      return original(context, count, values);
    };
  }

  /** Returns the total size of the text and blob arguments, in bytes. */
  #argumentBytes(count: number, values: Pointer): number {
    let size = 0;
    for (let i = 0; i < count; i++) {
      const value = this.#heap.uint32(values + 4 * i);
      const type = this.#exports.sqlite3_value_type(value);
      if (type === TYPE_TEXT || type === TYPE_BLOB) size += this.#exports.sqlite3_value_bytes(value);
    }
    return size;
  }

  /** Wraps `json_patch`, which compares each member of the patch with each member of the target. */
  #wrapJsonPatch(original: SqlFunction): SqlFunction {
    return (context, count, values) => {
      const [target, patch] = [this.#heap.uint32(values), this.#heap.uint32(values + 4)];
      const { sqlite3_value_bytes: size } = this.#exports;
      const isLarge = size(target) * size(patch) > MAX_MEMBER_PAIRS;
      if (isLarge && this.#maxMemberCount(target) * this.#maxMemberCount(patch) > MAX_MEMBER_PAIRS) {
        return this.#instance.failCall(context, 'too many JSON members: merging them would take too long');
      }
      return original(context, count, values);
    };
  }

  /** Returns an upper bound on the number of members in a JSON value. */
  #maxMemberCount(value: Pointer): number {
    const { sqlite3_value_bytes: size, sqlite3_value_type: type, sqlite3_value_text: text } = this.#exports;
    if (type(value) !== TYPE_TEXT) return size(value) / MIN_MEMBER_BYTES;
    const pointer = text(value);
    let count = 0;
    const bytes = this.#heap.bytes.subarray(pointer, pointer + size(value));
    for (let i = 0; i < bytes.length; i++) if (bytes[i] === COLON) count++;
    return count;
  }
}
