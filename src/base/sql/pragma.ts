/** Parses PRAGMA statements and their values as SQLite does (parse.y and pragma.c). */

import { firstWords, type Word } from './words.ts';

/** A parsed PRAGMA statement. All parts are unquoted and in lower case. */
export interface Pragma {
  readonly schema: string | undefined;
  readonly name: string;
  /** Undefined if the PRAGMA has no argument. */
  readonly value: string | undefined;
}

/** The words of the longest form, `EXPLAIN QUERY PLAN PRAGMA schema . name ( - 1 )`, plus one to detect excess. */
const MAX_WORDS = 12;

/** Matches a valid number. The tokenizer also emits malformed number tokens, such as `1x`. */
const NUMBER = /^(?:0x[\da-f]+|(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?)$/;

const isName = (word: Word | undefined): word is Word =>
  word?.kind === 'word' || word?.kind === 'name' || word?.kind === 'string';

/** Parses the PRAGMA at `words[start]`, if there is one. `next` is the index of the word after it. */
function parsePragma(words: readonly Word[], start: number): { pragma: Pragma; next: number } | undefined {
  if (words[start]?.keyword !== 'pragma') return undefined;
  const isQualified = words[start + 2]?.keyword === '.';
  let next = start + (isQualified ? 3 : 1);
  const name = words[next++];
  if (!isName(name)) return undefined;
  const target = { schema: isQualified ? words[start + 1]!.name : undefined, name: name.name };
  const mark = words[next]?.keyword;
  if (mark !== '=' && mark !== '==' && mark !== '(') return { pragma: { ...target, value: undefined }, next };
  const sign = words[++next]?.keyword;
  const isSigned = sign === '+' || sign === '-';
  if (isSigned) next++;
  const argument = words[next++];
  if (!NUMBER.test(argument?.keyword ?? '') && (isSigned || !isName(argument))) return undefined;
  if (mark === '(' && words[next++]?.keyword !== ')') return undefined;
  return { pragma: { ...target, value: (sign === '-' ? sign : '') + argument!.name }, next };
}

/** Parses the first statement as a PRAGMA. Returns undefined if it is not a well-formed one. */
export function pragmaOf(statement: string): Pragma | undefined {
  const words = firstWords(statement, MAX_WORDS);
  const found = parsePragma(words, 0);
  return found?.next === words.length ? found.pragma : undefined;
}

/**
 * Returns the PRAGMA that takes effect when SQLite compiles the first statement. SQLite applies a setting as soon as
 * it has parsed the value: under EXPLAIN too, and even if a syntax error follows.
 */
export function appliedPragma(statement: string): Pragma | undefined {
  const words = firstWords(statement, MAX_WORDS);
  const isExplained = words[0]?.keyword === 'explain';
  return parsePragma(words, isExplained ? (words[1]?.keyword === 'query' ? 3 : 1) : 0)?.pragma;
}

/**
 * Returns the value of a boolean PRAGMA. SQLite reads the leading digits as a 32-bit integer,
 * so larger numbers and -1 mean off, as does any unknown word.
 */
export function parsePragmaBoolean(value: string): boolean {
  const digits = /^(?:0x[\da-f]+|\d+)/.exec(value)?.[0];
  if (digits === undefined) return value === 'on' || value === 'yes' || value === 'true';
  const number = Number(digits);
  return number < 2 ** 31 && number !== 0;
}

/** Returns true if the first statement turns foreign keys on, false if it turns them off, and otherwise undefined. */
export function foreignKeysSetting(statement: string): boolean | undefined {
  const pragma = appliedPragma(statement);
  return pragma?.name === 'foreign_keys' && pragma.value !== undefined ? parsePragmaBoolean(pragma.value) : undefined;
}
