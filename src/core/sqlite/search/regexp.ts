/** The `REGEXP` operator, with RE2's syntax. A match takes time proportional to the sizes of the pattern and the text. */

import { MIB } from '../../../base/lib/bytes.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import { SeededRandom } from '../../../base/lib/random.ts';
import { automatonBytes, loadRe2, observedTest, programBytes, type CompiledPattern } from '../internals/re2.ts';
import {
  checkDeadline,
  javaScriptFunction,
  textArgument,
  type FunctionHost,
  type SearchFunction,
} from './sql-function.ts';

/** Compilation cannot be interrupted, so both the length of a pattern and its size with expanded repetitions are limited. */
const MAX_LENGTH = 1000;
const MAX_EXPANDED_SIZE = 2000;
/** Each takes about a millisecond to compile. */
const MAX_UNICODE_CLASSES = 64;
/** To ignore case, the library visits each character of a range, up to the last one that has a case. */
const LAST_CASED_CHARACTER = 0x1e943;
const MAX_FOLDED_CHARACTERS = 4 * LAST_CASED_CHARACTER;
const MAX_CACHE_BYTES = 32 * MIB;
/** The clock is checked after this many instructions times characters, which take a few milliseconds at worst. */
const WORK_PER_CHECK = 50_000;

/** A class must end where RE2 ends it, or the rest of the pattern is not counted. For example, `[A-[:a:]` is a whole class. */
const CLASS_CHARACTER = String.raw`(?:\\x\{[^}]*\}|\\x..|\\[0-7]{1,3}|\\.|[^\]])`;
const RANGE_END = `(?:-${CLASS_CHARACTER})?`;
const NAMED_CLASS = String.raw`\[:\^?[a-z]+:\]|\\[pP](?:\{.*?\}|.)|\\[dswDSW]`;
const CLASS = String.raw`\[\^?(?:\]${RANGE_END})?(?:${NAMED_CLASS}|${CLASS_CHARACTER}${RANGE_END})*\]?`;
/** With a leading zero, RE2 reads the braces as literal text. */
const COUNT = String.raw`0|[1-9]\d*`;
/** Matches quoted text, an escape, a character class, flags, a repetition with its counts, or any other character. */
const PATTERN_TOKEN = new RegExp(
  String.raw`\\Q.*?(?:\\E|$)|\\[pPx]\{.*?\}|\\.|${CLASS}|\(\?[imsU\-]*\)|\{(${COUNT})(?:,(${COUNT})?)?\}|.`,
  'gsu',
);
/** A repetition after such a token applies to the operand before it. */
const NO_OPERAND = /^(?:[*+?]|\(\?.*|\\Q\\E)$/;
const HYPHEN = 0x2d;

interface CachedPattern {
  readonly pattern: string;
  readonly compiled: CompiledPattern;
  readonly programBytes: number;
  /** The memory that the cache has counted for this entry. */
  bytes: number;
}

/** Evicts at random. A query uses its patterns in a cycle, so evicting the oldest would miss every time once they do not all fit. */
class PatternCache {
  readonly #byPattern = new Map<string, CachedPattern>();
  readonly #entries: CachedPattern[] = [];
  readonly #random = new SeededRandom(1);
  #bytes = 0;

  get(pattern: string): CachedPattern | undefined {
    return this.#byPattern.get(pattern);
  }

  add(pattern: string, compiled: CompiledPattern): CachedPattern {
    const entry = { pattern, compiled, programBytes: programBytes(compiled), bytes: 0 };
    this.#byPattern.set(pattern, entry);
    this.#entries.push(entry);
    this.resize(entry);
    return entry;
  }

  /** Counts the memory of a new or grown entry, and evicts others to make room. */
  resize(entry: CachedPattern): void {
    const bytes = entry.programBytes + automatonBytes(entry.compiled);
    this.#bytes += bytes - entry.bytes;
    entry.bytes = bytes;
    while (this.#bytes > MAX_CACHE_BYTES && this.#entries.length > 1) {
      const victim = this.#random.pick(this.#entries);
      if (victim !== entry) this.delete(victim);
    }
  }

  delete(entry: CachedPattern): void {
    this.#byPattern.delete(entry.pattern);
    this.#entries.splice(this.#entries.indexOf(entry), 1);
    this.#bytes -= entry.bytes;
  }
}

const cache = new PatternCache();
let uncheckedWork = 0;

export const regexpFunction: SearchFunction = javaScriptFunction(2, (host, context, values) => {
  const { instance } = host;
  const pattern = textArgument(instance, values, 0);
  const text = textArgument(instance, values, 1);
  if (pattern === undefined || text === undefined) return;
  const entry = cache.get(pattern) ?? cache.add(pattern, compile(host, pattern));
  const { compiled } = entry;
  const size = compiled.programSize();
  const isShort = size * text.length <= WORK_PER_CHECK;
  addWork(host, size * text.length);
  try {
    instance.exports.sqlite3_result_int(
      context,
      Number(isShort ? compiled.test(text) : observedTest(compiled, text, count => addWork(host, count * size))),
    );
  } catch (error) {
    // An interrupted match may have left the automaton inconsistent.
    cache.delete(entry);
    throw error;
  }
  cache.resize(entry);
});

function compile(host: FunctionHost, pattern: string): CompiledPattern {
  if (pattern.length > MAX_LENGTH) throw new Error(`a REGEXP pattern can have at most ${MAX_LENGTH} characters`);
  if (expandedSize(pattern) > MAX_EXPANDED_SIZE)
    throw new Error(
      `the REGEXP pattern expands to more than ${MAX_EXPANDED_SIZE} elements: use smaller counts in {n,m}`,
    );
  if ((pattern.match(/\\p/gi)?.length ?? 0) > MAX_UNICODE_CLASSES)
    throw new Error(`a REGEXP pattern can have at most ${MAX_UNICODE_CLASSES} Unicode classes such as \\pL`);
  if (foldedCharacters(pattern) > MAX_FOLDED_CHARACTERS)
    throw new Error('the REGEXP pattern has too many wide character ranges to ignore case: remove (?i), or use \\pL');
  checkDeadline(host);
  const { RE2JS } = loadRe2();
  try {
    return RE2JS.compile(pattern);
  } catch (cause) {
    throw new Error(
      `${messageOf(cause)} (REGEXP has the syntax of RE2, without backreferences or lookaround; write characters as \\x{4e00} and scripts as \\p{Han})`,
      {
        cause,
      },
    );
  }
}

/** Returns the approximate number of elements that a pattern has once its counted repetitions are written out. */
function expandedSize(pattern: string): number {
  const groupStarts: number[] = [];
  let size = 0;
  let operandStart = 0;
  for (const [token, min, max] of pattern.matchAll(PATTERN_TOKEN)) {
    if (token === '(') groupStarts.push(size++);
    else if (token === ')') operandStart = groupStarts.pop() ?? 0;
    else if (min !== undefined) size += (size - operandStart) * Math.max(0, Number(max || min) - 1);
    else {
      if (!NO_OPERAND.test(token)) operandStart = size;
      size += token.startsWith('\\Q') ? token.length : 1;
    }
  }
  return size;
}

/** Returns the approximate number of characters in the ranges of a pattern that ignores case. */
function foldedCharacters(pattern: string): number {
  if (!/\(\?[msU]*i/.test(pattern)) return 0;
  const classes = pattern.match(PATTERN_TOKEN)!.filter(token => token.startsWith('['));
  let count = 0;
  const codes = Array.from(classes.join('').matchAll(/\\x\{([\da-f]+)\}|\\?(.)/gisu), ([, hex, character]) =>
    Math.min(LAST_CASED_CHARACTER, character?.codePointAt(0) ?? parseInt(hex!, 16)),
  );
  for (let i = 1; i + 1 < codes.length; i++)
    if (codes[i] === HYPHEN) count += Math.max(0, codes[i + 1]! - codes[i - 1]!);
  return count;
}

function addWork(host: FunctionHost, work: number): void {
  uncheckedWork += work;
  if (uncheckedWork < WORK_PER_CHECK) return;
  uncheckedWork = 0;
  checkDeadline(host);
}
