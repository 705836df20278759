/** The tokens of a CREATE statement, nested by parentheses. */

import { unquoted } from '../../base/sql/quote.ts';
import { wordsOf, type Word } from '../../base/sql/words.ts';

export type SqlTerm = Word | SqlTerm[];

export function termsOf(sql: string): SqlTerm[] {
  const open: SqlTerm[][] = [[]];
  for (const word of wordsOf(sql)) {
    const { text } = word;
    if (text === '(') {
      const group: SqlTerm[] = [];
      open.at(-1)!.push(group);
      open.push(group);
    } else if (text === ')' && open.length > 1) open.pop();
    else open.at(-1)!.push(word);
  }
  return open[0]!;
}

export const nameOf = (term: SqlTerm | undefined): string =>
  Array.isArray(term) ? nameOf(term[0]) : unquoted(term?.text ?? '');

export const isKeyword = (term: SqlTerm | undefined, ...keywords: string[]): boolean =>
  term !== undefined && !Array.isArray(term) && keywords.includes(term.keyword);

export function splitAtCommas(terms: readonly SqlTerm[]): SqlTerm[][] {
  const items: SqlTerm[][] = [[]];
  for (const term of terms) {
    if (!Array.isArray(term) && term.text === ',') items.push([]);
    else items.at(-1)!.push(term);
  }
  return items;
}
