/**
 * Compares two UTF-8 strings by their first differing letter, in WebAssembly. Almost all comparisons of a sort end that way, without
 * entering JavaScript. The kernel knows no locale: it looks up each pair of adjacent characters in a cache in SQLite's heap.
 *
 * A *character* is a byte with all continuation bytes that follow it, packed into a word. The kernel does not validate it.
 */

import {
  encodeBody,
  encodeFunctionType,
  encodeImport,
  encodeModule,
  encodeName,
  F64,
  FUNCTION_KIND,
  I32,
  MEMORY_KIND,
  type Code,
} from '../../../base/lib/wasm-encoding.ts';
import {
  andThen,
  call,
  f64,
  get,
  i32,
  loopWhile,
  returnWith,
  sequence,
  set,
  when,
} from '../../../base/lib/wasm-instructions.ts';
import { wasm, type Pointer, type WasmMemory } from '../internals/wasm.ts';
import { JOINING } from './letter-order.ts';

/** The signature of SQLite's collation callback. Its first argument identifies the locale, and is never 0. */
export type CollationCallback = (
  locale: number,
  leftSize: number,
  left: Pointer,
  rightSize: number,
  right: Pointer,
) => number;

/** The character at the start or end of a string. */
export const NO_CHARACTER = -1;

/** The offsets in a cache entry, in bytes. The first three words are its key. `low` and `high` rank the contraction, or else the first character. */
export const ENTRY = { first: 0, second: 4, locale: 8, joining: 12, low: 16, high: 24 } as const;
const ENTRY_SIZE = 32;
/** The cache is direct-mapped. Chinese names have tens of thousands of different pairs. */
const CACHE_BITS = 16;
/** For the locale and the two characters. Chosen so that pairs of one small alphabet rarely collide. */
const HASH_FACTORS = [0x27d4eb2f, 0x5a19793b, 0x9e3779b1];
export const CACHE_SIZE: number = ENTRY_SIZE * 2 ** CACHE_BITS;

/** After this many letters that differ only in case and accents, the collator is faster. */
const MAX_ROUNDS = 4;

export interface KernelHost {
  readonly memory: WasmMemory;
  /** Writes a cache entry. It may instead clear the cache, which leaves the entry's joining unknown. */
  readonly fill: (entry: Pointer, locale: number, first: number, second: number) => void;
  /** Compares the strings that the kernel cannot order. */
  readonly fallback: CollationCallback;
}

/** `cache` points to `CACHE_SIZE` bytes of zeros. */
export function createCollationKernel(cache: Pointer, host: KernelHost): CollationCallback {
  const { exports } = new wasm.Instance(new wasm.Module(assembleModule(cache)), { host });
  return (exports as { readonly compare: CollationCallback }).compare;
}

/** The indexes of the functions: the imports in their order, then the module's own. */
const [FILL, FALLBACK, LETTER_AT, COMPARE] = [0, 1, 2, 3];

const ZERO = i32.const(0);
const increase = (local: number, amount: Code): Code => set(local, i32.add(get(local), amount));
const isContinuation = (at: Code): Code => i32.eq(i32.and(i32.load8(at, 0), i32.const(0xc0)), i32.const(0x80));
/** The number of bytes in a valid character. */
const sizeOf = (character: Code): Code => i32.shr(i32.sub(i32.const(39), i32.clz(character)), i32.const(3));

/** Reads the character at `at` into the local `target`, and moves `at` past it. */
function readCharacter(target: number, at: number, end: number): Code {
  const isInside = i32.lt(get(at), get(end));
  const readByte = (before: Code): Code =>
    sequence(set(target, i32.or(before, i32.load8(get(at), 0))), increase(at, i32.const(1)));
  return sequence(
    set(target, i32.const(NO_CHARACTER)),
    when(
      isInside,
      readByte(ZERO),
      loopWhile(andThen(isInside, isContinuation(get(at))), readByte(i32.shl(get(target), i32.const(8)))),
    ),
  );
}

/** Returns the cache entry with the ranks of the letter at a position, or 0 if its neighbors may change them. */
function letterAtBody(cache: Pointer): Code {
  const [LOCALE, AT, END, PREVIOUS, FIRST, SECOND, THIRD, FOUND] = [0, 1, 2, 3, 4, 5, 6, 7];
  const differs = (offset: number, value: Code): Code => i32.ne(i32.load(get(FOUND), offset), value);
  const findPair = (first: number, second: number): Code => {
    const key = [get(LOCALE), get(first), get(second)] as const;
    const hash = key
      .map((word, i) => i32.mul(word, i32.const(HASH_FACTORS[i]!)))
      .reduce((sum, term) => i32.add(sum, term));
    const slot = i32.shr(hash, i32.const(32 - CACHE_BITS));
    const isMiss = i32.or(
      differs(ENTRY.locale, key[0]),
      i32.or(differs(ENTRY.first, key[1]), differs(ENTRY.second, key[2])),
    );
    return sequence(
      set(FOUND, i32.add(i32.const(cache), i32.mul(slot, i32.const(ENTRY_SIZE)))),
      when(isMiss, call(FILL, get(FOUND), ...key)),
    );
  };
  const require = (joining: number): Code => when(differs(ENTRY.joining, i32.const(joining)), returnWith(ZERO));
  return encodeBody(
    [I32, I32, I32, I32],
    sequence(
      readCharacter(FIRST, AT, END),
      findPair(PREVIOUS, FIRST),
      require(JOINING.separate),
      readCharacter(SECOND, AT, END),
      findPair(FIRST, SECOND),
      when(i32.eqz(differs(ENTRY.joining, i32.const(JOINING.separate))), returnWith(get(FOUND))),
      require(JOINING.contraction),
      readCharacter(THIRD, AT, END),
      findPair(SECOND, THIRD),
      require(JOINING.separate),
      // That lookup may have replaced the contraction's entry.
      findPair(FIRST, SECOND),
      require(JOINING.contraction),
      get(FOUND),
    ),
  );
}

/** Skips the common prefix, then compares letter by letter. `LEFT_LAST` and `RIGHT_LAST` hold the character before each position. */
function compareBody(): Code {
  const parameters = [0, 1, 2, 3, 4] as const;
  const [LOCALE, LEFT_SIZE, LEFT, RIGHT_SIZE, RIGHT] = parameters;
  const [LEFT_AT, LEFT_END, LEFT_LAST, RIGHT_AT, RIGHT_END, RIGHT_LAST] = [5, 6, 7, 8, 9, 10];
  const [AT, ROUNDS, FOUND, LOW, HIGH] = [11, 12, 13, 14, 15];
  const fallback = call(FALLBACK, ...parameters.map(get));
  const fallBackIf = (condition: Code): Code => when(condition, returnWith(fallback));
  const isLeftInside = i32.lt(get(LEFT_AT), get(LEFT_END));
  const isRightInside = i32.lt(get(RIGHT_AT), get(RIGHT_END));
  const moveBoth = (bytes: number): Code => [LEFT_AT, RIGHT_AT].flatMap(at => increase(at, i32.const(bytes)));
  const skipEqualBytes = loopWhile(
    andThen(i32.and(isLeftInside, isRightInside), i32.eq(i32.load8(get(LEFT_AT), 0), i32.load8(get(RIGHT_AT), 0))),
    moveBoth(1),
  );
  const isWithinCharacter = (at: number): Code =>
    andThen(i32.and(i32.gt(get(at), get(LEFT)), i32.lt(get(at), get(LEFT_END))), isContinuation(get(at)));
  const readLastEqualCharacter = sequence(
    set(AT, get(LEFT_AT)),
    when(i32.gt(get(AT), get(LEFT)), increase(AT, i32.const(-1))),
    loopWhile(isWithinCharacter(AT), increase(AT, i32.const(-1))),
    readCharacter(LEFT_LAST, AT, LEFT_AT),
    set(RIGHT_LAST, get(LEFT_LAST)),
  );
  const readLetter = (at: number, end: number, last: number): Code =>
    sequence(
      set(FOUND, call(LETTER_AT, get(LOCALE), get(at), get(end), get(last))),
      fallBackIf(i32.eqz(get(FOUND))),
      set(last, i32.load(get(FOUND), ENTRY.first)),
      increase(at, sizeOf(get(last))),
    );
  const [low, high] = [f64.load(get(FOUND), ENTRY.low), f64.load(get(FOUND), ENTRY.high)];
  const compareLetters = sequence(
    readLetter(LEFT_AT, LEFT_END, LEFT_LAST),
    set(LOW, low),
    set(HIGH, high),
    readLetter(RIGHT_AT, RIGHT_END, RIGHT_LAST),
    when(f64.lt(get(HIGH), low), returnWith(i32.const(-1))),
    when(f64.lt(high, get(LOW)), returnWith(i32.const(1))),
    // Continue only after letters that differ at most in case and accents. A contraction advances by one character, so the next
    // round starts inside it and falls back.
    fallBackIf(f64.ne(get(LOW), low)),
    increase(ROUNDS, i32.const(1)),
    fallBackIf(i32.eq(get(ROUNDS), i32.const(MAX_ROUNDS))),
  );
  return encodeBody(
    [I32, I32, I32, I32, I32, I32, I32, I32, I32, F64, F64],
    sequence(
      set(LEFT_AT, get(LEFT)),
      set(LEFT_END, i32.add(get(LEFT), get(LEFT_SIZE))),
      set(RIGHT_AT, get(RIGHT)),
      set(RIGHT_END, i32.add(get(RIGHT), get(RIGHT_SIZE))),
      skipEqualBytes,
      when(i32.eqz(i32.or(isLeftInside, isRightInside)), returnWith(ZERO)),
      loopWhile(isWithinCharacter(LEFT_AT), moveBoth(-1)),
      readLastEqualCharacter,
      loopWhile(i32.or(isLeftInside, isRightInside), compareLetters),
      fallback,
    ),
  );
}

function assembleModule(cache: Pointer): Uint8Array {
  const words = (count: number): Code => Array.from({ length: count }, () => I32);
  const [FILL_TYPE, LETTER_TYPE, COMPARE_TYPE] = [0, 1, 2];
  return encodeModule({
    types: [encodeFunctionType(words(4), []), encodeFunctionType(words(4), [I32]), encodeFunctionType(words(5), [I32])],
    imports: [
      encodeImport('host', 'fill', FUNCTION_KIND, FILL_TYPE),
      encodeImport('host', 'fallback', FUNCTION_KIND, COMPARE_TYPE),
      encodeImport('host', 'memory', MEMORY_KIND, 0, 0),
    ],
    functions: [[LETTER_TYPE], [COMPARE_TYPE]],
    exports: [[...encodeName('compare'), FUNCTION_KIND, COMPARE]],
    bodies: [letterAtBody(cache), compareBody()],
  });
}
