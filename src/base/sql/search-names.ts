/** Finds the functions and collations that a definition names, and warns of the built-in ones that a schema cannot use. */

import { isKeyword, nestWords } from './word-tree.ts';
import { firstWords, statementWords, type Word } from './words.ts';

export const SEARCH_FUNCTION_NAMES: ReadonlySet<string> = new Set([
  'casefold',
  'unaccent',
  'regexp',
  'vector',
  'vector32',
  'vector_extract',
  'vector_distance_cos',
  'vector_distance_l2',
]);
/** Other names are more likely the application's own collations. */
export const LOCALE_LIKE_NAME: RegExp = /^[a-z]{2,3}(?:-|_[a-z]{2}$|$)/i;
export const FUNCTION_REMEDY =
  'call it in the statement itself, or store its result in a column with each INSERT and UPDATE';
export const LOCALE_REMEDY = 'put COLLATE in the query itself';

/** After these tokens, the word REGEXP can only be the name of a column or table. */
const BEFORE_OPERAND: ReadonlySet<string> = new Set(
  '( , . = where and or case when then else select distinct from join on set update into as'.split(' '),
);
/** After these keywords, parentheses follow the name of a type or table. */
const BEFORE_NON_FUNCTION: ReadonlySet<string> = new Set(['as', 'into', 'exists']);

export function namedCollations(words: readonly Word[]): string[] {
  return words.filter((_, i) => words[i - 1]?.keyword === 'collate').map(({ name }) => name);
}

/** Yields at least the functions in a definition, but no types such as `vector(3)`. In a table, only `clauses` are searched. */
export function* calledFunctions(
  type: string,
  words: readonly Word[],
  clauses: readonly string[] = ['check', 'as', 'default'],
): Iterable<string> {
  if (type !== 'table') {
    const opening = type === 'index' ? '(' : type === 'view' ? 'as' : 'on';
    const start = words.findIndex(({ keyword }) => keyword === opening);
    return yield* words.filter((_, i) => i > start && isCall(words, i)).map(({ name }) => name);
  }
  const top = nestWords(words);
  // ALTER TABLE has its clauses at the top level, and CREATE TABLE in its list of columns.
  const expressions = [top, ...top.filter(term => Array.isArray(term))].flatMap(terms =>
    terms.filter((term, i) => Array.isArray(term) && isKeyword(terms[i - 1], ...clauses)),
  );
  for (const [i, word] of words.entries()) {
    if (isCall(words, i) && expressions.some(({ start, end }) => start < word.start && word.end < end)) yield word.name;
  }
}

function isCall(words: readonly Word[], i: number): boolean {
  const keywordAt = (offset: number): string => words[i + offset]?.keyword ?? '';
  if (keywordAt(1) === '(') return !BEFORE_NON_FUNCTION.has(keywordAt(-1));
  return keywordAt(0) === 'regexp' && !BEFORE_OPERAND.has(keywordAt(keywordAt(-1) === 'not' ? -2 : -1));
}

/** Whether a statement adds its text to a schema. CREATE TABLE ... AS stores only the names and types of its columns. */
export function storesExpressions(sql: string): boolean {
  const keywords = firstWords(sql, 12).map(({ keyword }) => keyword);
  if (keywords[0] !== 'create') return keywords[0] === 'alter';
  return !keywords.includes('table') || keywords.find(keyword => keyword === '(' || keyword === 'as') !== 'as';
}

/** Returns a warning for each search function or locale that a successful statement has added to the schema. */
export function searchNameWarnings(statement: string): string[] {
  if (!storesExpressions(statement)) return [];
  const words = statementWords(statement);
  let position = words.findIndex(({ keyword }) => ['table', 'index', 'view', 'trigger'].includes(keyword));
  const type = words[position++]?.keyword ?? '';
  if (words[position + 1]?.keyword === 'not') position += 3;
  if (words[position + 1]?.keyword === '.') position += 2;
  const warning = (used: string, remedy: string): string =>
    `the ${type} ${words[position]?.text} uses ${used}, but a schema cannot use the built-in one. Statements that need it will fail, unless the application defines its own. Remove that use, and ${remedy}`;
  const functions = [...new Set(calledFunctions(type, words))].filter(name => SEARCH_FUNCTION_NAMES.has(name));
  const locales = [...new Set(namedCollations(words))].filter(name => LOCALE_LIKE_NAME.test(name));
  return [
    ...functions.map(name => warning(`the function ${name}`, FUNCTION_REMEDY)),
    ...locales.map(name => warning(`the collation "${name}"`, LOCALE_REMEDY)),
  ];
}
