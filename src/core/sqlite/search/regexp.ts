/** The `REGEXP` operator, with RE2's syntax. A match takes time proportional to the sizes of the pattern and the text. */

import { messageOf } from '../../../base/lib/errors.ts';
import { loadRe2, observedInput, type CompiledPattern } from '../internals/re2.ts';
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
/** The automaton of each pattern can grow to 8 MiB. */
const MAX_CACHED_PATTERNS = 8;
/** The clock is checked after this many instructions times characters, which take a few milliseconds at worst. */
const WORK_PER_CHECK = 50_000;

/** Matches quoted text, an escape, a character class, a repetition with its counts, or any other character. */
const PATTERN_TOKEN =
  /\\Q.*?(?:\\E|$)|\\[pPx]\{.*?\}|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*\]?|\{(\d+)(?:,(\d*))?\}|./gs;

const cache = new Map<string, CompiledPattern>();
let uncheckedWork = 0;

export const regexpFunction: SearchFunction = javaScriptFunction(2, (host, context, values) => {
  const { instance } = host;
  const pattern = textArgument(instance, values, 0);
  const text = textArgument(instance, values, 1);
  if (pattern === undefined || text === undefined) return;
  const compiled = cache.get(pattern) ?? compile(host, pattern);
  const size = compiled.programSize();
  const isShort = size * text.length <= WORK_PER_CHECK;
  addWork(host, size * text.length);
  try {
    instance.exports.sqlite3_result_int(
      context,
      Number(compiled.test(isShort ? text : observedInput(text, count => addWork(host, count * size)))),
    );
  } catch (error) {
    // An interrupted match may have left the automaton inconsistent.
    cache.delete(pattern);
    throw error;
  }
});

function compile(host: FunctionHost, pattern: string): CompiledPattern {
  if (pattern.length > MAX_LENGTH) throw new Error(`a REGEXP pattern can have at most ${MAX_LENGTH} characters`);
  if (expandedSize(pattern) > MAX_EXPANDED_SIZE)
    throw new Error(
      `the REGEXP pattern expands to more than ${MAX_EXPANDED_SIZE} elements: use smaller counts in {n,m}`,
    );
  checkDeadline(host);
  const { RE2JS } = loadRe2();
  if (cache.size === MAX_CACHED_PATTERNS) cache.delete(cache.keys().next().value!);
  try {
    cache.set(pattern, RE2JS.compile(pattern));
  } catch (cause) {
    throw new Error(`${messageOf(cause)} (REGEXP has the syntax of RE2, without backreferences or lookaround)`, {
      cause,
    });
  }
  return cache.get(pattern)!;
}

/** Returns the approximate number of elements that a pattern has once its counted repetitions are written out. */
function expandedSize(pattern: string): number {
  const groupStarts: number[] = [];
  let size = 0;
  let operandStart = 0;
  for (const [token, min, max] of pattern.matchAll(PATTERN_TOKEN)) {
    if (token === '(') groupStarts.push(size);
    else if (token === ')') operandStart = groupStarts.pop() ?? 0;
    else if (min !== undefined) size += (size - operandStart) * Math.max(0, Number(max || min) - 1);
    else if (token !== '\\Q\\E') {
      operandStart = size;
      size += token.startsWith('\\Q') ? token.length : 1;
    }
  }
  return size;
}

function addWork(host: FunctionHost, work: number): void {
  uncheckedWork += work;
  if (uncheckedWork < WORK_PER_CHECK) return;
  uncheckedWork = 0;
  checkDeadline(host);
}
