/** The tokens of a CREATE statement, nested by parentheses. */

import { unquote } from '../../base/sql/quote.ts';
import { wordsOf, type Word } from '../../base/sql/words.ts';

export type WordTree = Word | WordTree[];

export function parseWordTrees(sql: string): WordTree[] {
  const open: WordTree[][] = [[]];
  for (const word of wordsOf(sql)) {
    const { text } = word;
    if (text === '(') {
      const group: WordTree[] = [];
      open.at(-1)!.push(group);
      open.push(group);
    } else if (text === ')' && open.length > 1) open.pop();
    else open.at(-1)!.push(word);
  }
  return open[0]!;
}

export const nameOf = (term: WordTree | undefined): string =>
  Array.isArray(term) ? nameOf(term[0]) : unquote(term?.text ?? '');

export const isKeyword = (term: WordTree | undefined, ...keywords: string[]): boolean =>
  term !== undefined && !Array.isArray(term) && keywords.includes(term.keyword);

export function splitAtCommas(terms: readonly WordTree[]): WordTree[][] {
  const items: WordTree[][] = [[]];
  for (const term of terms) {
    if (!Array.isArray(term) && term.text === ',') items.push([]);
    else items.at(-1)!.push(term);
  }
  return items;
}
