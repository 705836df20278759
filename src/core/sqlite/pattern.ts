/**
 * An interruptible LIKE and GLOB with the same results as SQLite's `patternCompare` (func.c), which can run for hours on large
 * inputs. Invalid UTF-8 is allowed, and a NUL terminates the text or pattern.
 */

import { characterEnd, codePoint } from './string-search.ts';

export interface PatternRules {
  /** The character that matches any text: `%` or `*`; 0 if there is none. */
  readonly matchAll: number;
  /** The character that matches one character: `_` or `?`; 0 if there is none. */
  readonly matchOne: number;
  /** The character that begins a set: `[` for GLOB; 0 for LIKE. */
  readonly matchSet: number;
  /** The ESCAPE character, which makes the next character literal; 0 if there is none. */
  readonly escape: number;
  /** Whether upper and lower case are equal for the letters A to Z. */
  readonly ignoresCase: boolean;
}

/** A pattern element that matches one character: a code point, a character set, or `ANY_CHARACTER`. */
type Token = number | CharacterSet;

interface CharacterSet {
  readonly ranges: readonly (readonly [from: number, to: number])[];
  readonly inverted: boolean;
}

const ANY_CHARACTER = -1;

/** The number of steps between calls of `mayContinue`: about a millisecond of work. */
const STEPS_PER_CHECK = 2 ** 18;
/** Searching this many bytes for the first character of a segment takes as long as one step. */
const BYTES_PER_STEP = 8;

/** Maps each byte to itself, except that A to Z map to lower case. */
const LOWER_CASE_TABLE = Uint8Array.from({ length: 256 }, (_, byte) =>
  byte >= 0x41 && byte <= 0x5a ? byte + 0x20 : byte,
);
const IDENTITY_TABLE = Uint8Array.from({ length: 256 }, (_, byte) => byte);

/** Thrown when `mayContinue` returns false. */
export class MatchInterrupted extends Error {}

/** Returns whether a text matches a pattern. Throws `MatchInterrupted` as soon as `mayContinue` returns false. */
// oxlint-disable-next-line max-lines-per-function -- one loop, whose speed decides that of LIKE
export function matches(
  text: Uint8Array,
  pattern: Uint8Array,
  rules: PatternRules,
  mayContinue: () => boolean,
): boolean {
  const segments = parseSegments(pattern, rules);
  if (segments === undefined) return false;
  const end = lengthBeforeNul(text);
  const folded = rules.ignoresCase ? LOWER_CASE_TABLE : IDENTITY_TABLE;
  let steps = 0;

  const count = (done: number): void => {
    steps += done;
    if (steps < STEPS_PER_CHECK) return;
    steps = 0;
    if (!mayContinue()) throw new MatchInterrupted();
  };

  /** Matches the segment at `start`. Returns the offset where the match ends, or -1. */
  const endAt = (segment: readonly Token[], start: number): number => {
    let offset = start;
    for (let i = 0; i < segment.length; i++) {
      const token = segment[i]!;
      if (offset < end && isAscii(token)) {
        if (folded[text[offset++]!] === folded[token]) continue;
        offset = -1;
      } else {
        offset = offset < end ? matchEnd(text, offset, token) : -1;
      }
      if (offset >= 0) continue;
      count(i + 1);
      return -1;
    }
    count(segment.length + 1);
    return offset;
  };

  /** Returns the next offset where a segment may begin; the end of the text if there is none. */
  const candidate = (first: Token, start: number): number => {
    if (!isAscii(first)) return start;
    // The bytes of ASCII characters do not occur in other characters, so search for the byte.
    const wanted = folded[first];
    let offset = start;
    while (offset < end && folded[text[offset]!] !== wanted) offset++;
    count((offset - start) / BYTES_PER_STEP);
    return offset;
  };

  const last = segments.length - 1;
  let offset = endAt(segments[0]!, 0);
  if (last === 0 || offset < 0) return offset === end;
  // After a wildcard, use the first match of each segment. Only the last segment must match at the end of the text.
  for (let i = 1; i <= last; i++) {
    const segment = segments[i]!;
    if (segment.length === 0) continue;
    let found = -1;
    for (let start = candidate(segment[0]!, offset); start < end;) {
      found = endAt(segment, start);
      if (found >= 0 && (i < last || found === end)) break;
      found = -1;
      start = candidate(segment[0]!, characterEnd(text, start));
    }
    if (found < 0) return false;
    offset = found;
  }
  return true;
}

function isAscii(token: Token): token is number {
  return typeof token === 'number' && token >= 0 && token < 0x80;
}

/** Returns the end of the character at `offset` if the token matches it, otherwise -1. */
function matchEnd(text: Uint8Array, offset: number, token: Token): number {
  const end = characterEnd(text, offset);
  if (token === ANY_CHARACTER) return end;
  const code = codePoint(text, offset, end);
  if (typeof token === 'number') return code === token ? end : -1;
  return token.ranges.some(([from, to]) => code >= from && code <= to) === token.inverted ? -1 : end;
}

function lengthBeforeNul(text: Uint8Array): number {
  const end = text.indexOf(0);
  return end < 0 ? text.length : end;
}

/** Splits the pattern into segments at each `%` or `*`. Returns undefined if the pattern can never match. */
function parseSegments(pattern: Uint8Array, rules: PatternRules): readonly (readonly Token[])[] | undefined {
  const codes: number[] = [];
  const length = lengthBeforeNul(pattern);
  for (let i = 0, end = 0; i < length; i = end) {
    end = characterEnd(pattern, i);
    codes.push(codePoint(pattern, i, end));
  }
  let segment: Token[] = [];
  const segments = [segment];
  for (let i = 0; i < codes.length; i++) {
    const code = codes[i]!;
    if (code === rules.matchAll) {
      segment = [];
      segments.push(segment);
    } else if (code === rules.escape) {
      if (++i === codes.length) return undefined;
      segment.push(codes[i]!);
    } else if (code === rules.matchSet) {
      const found = parseCharacterSet(codes, i + 1);
      if (found === undefined) return undefined;
      segment.push(found.set);
      i = found.end;
    } else {
      segment.push(code === rules.matchOne ? ANY_CHARACTER : code);
    }
  }
  return segments;
}

const CARET = 0x5e;
const CLOSING_BRACKET = 0x5d;
const HYPHEN = 0x2d;

/** Parses the character set that begins at `start`. `end` is its closing bracket. Returns undefined if it is unterminated. */
function parseCharacterSet(codes: readonly number[], start: number): { set: CharacterSet; end: number } | undefined {
  const ranges: [number, number][] = [];
  let i = start;
  const inverted = codes[i] === CARET;
  if (inverted) i++;
  if (codes[i] === CLOSING_BRACKET) {
    ranges.push([CLOSING_BRACKET, CLOSING_BRACKET]);
    i++;
  }
  // The previous character, which starts a range if a hyphen follows. 0 if no range can start here.
  let prior = 0;
  for (; i < codes.length && codes[i] !== CLOSING_BRACKET; i++) {
    const code = codes[i]!;
    const next = codes[i + 1];
    if (code === HYPHEN && next !== undefined && next !== CLOSING_BRACKET && prior > 0) {
      ranges.push([prior, next]);
      prior = 0;
      i++;
    } else {
      ranges.push([code, code]);
      prior = code;
    }
  }
  return i < codes.length ? { set: { ranges, inverted }, end: i } : undefined;
}
