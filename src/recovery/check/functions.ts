/** Finds the functions and collations that stored values depend on. The cluster does not know which ones an application defines. */

import { foldCase } from '../../base/sql/quote.ts';
import { namedCollations, SEARCH_FUNCTION_NAMES } from '../../base/sql/search-names.ts';
import { wordsOf, type Word } from '../../base/sql/words.ts';
import type { CheckedTable, CheckQuery } from './table.ts';

/** The operators that call a function of the same name. */
const FUNCTION_OPERATORS: ReadonlySet<string> = new Set(['like', 'glob', 'match', 'regexp', '->', '->>']);
const BUILT_IN_COLLATIONS: ReadonlySet<string> = new Set(['binary', 'nocase', 'rtrim']);

/** Returns the words of an expression, and of the generated columns that it reads. */
function wordsBehind({ columns }: CheckedTable, sql: string): Word[] {
  const unread = new Map(columns.map(({ name, expression }) => [foldCase(name), expression]));
  const words = wordsOf(sql);
  for (const { name } of words) {
    words.push(...wordsOf(unread.get(name) ?? ''));
    unread.delete(name);
  }
  return words;
}

const calledNames = (words: readonly Word[]): string[] =>
  words.filter((word, i) => words[i + 1]?.keyword === '(' || FUNCTION_OPERATORS.has(word.keyword)).map(w => w.name);

/**
 * Returns a name that a schema can use only if the application defines it. A query would not fail on that name, but use
 * the server's search function or locale instead.
 */
export function applicationNameIn(table: CheckedTable, sql: string): string | undefined {
  const words = wordsBehind(table, sql);
  return (
    calledNames(words).find(name => SEARCH_FUNCTION_NAMES.has(name)) ??
    namedCollations(words).find(name => !BUILT_IN_COLLATIONS.has(name))
  );
}

/** Returns the warning for a repair that would store wrong values if the application overrides a built-in function. */
export async function overrideWarnings(query: CheckQuery, table: CheckedTable, sql: string): Promise<string[]> {
  const called = new Set(calledNames(wordsBehind(table, sql)));
  const builtIns = await query<{ name: string }>('SELECT DISTINCT name FROM pragma_function_list ORDER BY name');
  const names = builtIns.filter(({ name }) => called.has(name)).map(({ name }) => `${name}()`);
  if (names.length === 0) return [];
  return [
    `If your application overrides ${names.join(' or ')}, run the next statement only in that application: elsewhere it stores wrong values.`,
  ];
}
