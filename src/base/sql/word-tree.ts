/** Nests the words of a statement by parentheses, and splits its lists. */

import { unquote } from './quote.ts';
import { statementWords, type Word } from './words.ts';

/** The terms between a pair of parentheses. The offsets include the parentheses. */
export interface WordGroup extends Array<WordTree> {
  start: number;
  end: number;
}

export type WordTree = Word | WordGroup;

/** The comma-separated items of a list. */
export type WordList = readonly (readonly WordTree[])[];

export const parseWordTrees = (statement: string): WordTree[] => nestWords(statementWords(statement));

/** An unclosed group extends to the last word. */
export function nestWords(words: readonly Word[]): WordTree[] {
  const top: WordTree[] = [];
  const open: WordGroup[] = [];
  for (const word of words) {
    const terms = open.at(-1) ?? top;
    if (word.keyword === '(') {
      const group = Object.assign([], { start: word.start, end: words.at(-1)!.end });
      terms.push(group);
      open.push(group);
    } else if (word.keyword === ')' && open.length > 0) open.pop()!.end = word.end;
    else terms.push(word);
  }
  return top;
}

/** Returns the SQL of one or more consecutive terms, as written. */
export const sourceOf = (sql: string, terms: readonly WordTree[]): string =>
  sql.slice(terms[0]!.start, terms.at(-1)!.end);

/** Returns a term's first word, unquoted and in its original case. */
export const nameOf = (term: WordTree | undefined): string =>
  Array.isArray(term) ? nameOf(term[0]) : unquote(term?.text ?? '');

export const isKeyword = (term: WordTree | undefined, ...keywords: string[]): boolean =>
  term !== undefined && !Array.isArray(term) && keywords.includes(term.keyword);

export function splitAtCommas(terms: readonly WordTree[]): WordTree[][] {
  const items: WordTree[][] = [[]];
  for (const term of terms) {
    if (isKeyword(term, ',')) items.push([]);
    else items.at(-1)!.push(term);
  }
  return items;
}
