/** The tokens of a CREATE statement, nested by parentheses. */

import { fold, unquoted } from '../lib/sql/quote.ts';
import { tokensOf, type TokenKind } from '../lib/sql/tokens.ts';

export type Term = { readonly kind: TokenKind; readonly text: string } | Term[];

export function termsOf(sql: string): Term[] {
  const open: Term[][] = [[]];
  for (const { kind, start, end } of tokensOf(sql)) {
    const text = sql.slice(start, end);
    if (text === '(') {
      const group: Term[] = [];
      open.at(-1)!.push(group);
      open.push(group);
    } else if (text === ')' && open.length > 1) open.pop();
    else open.at(-1)!.push({ kind, text });
  }
  return open[0]!;
}

export const nameOf = (term: Term | undefined): string =>
  Array.isArray(term) ? nameOf(term[0]) : unquoted(term?.text ?? '');

export const isKeyword = (term: Term | undefined, ...keywords: string[]): boolean =>
  term !== undefined && !Array.isArray(term) && term.kind === 'word' && keywords.includes(fold(term.text));

export function splitAtCommas(terms: readonly Term[]): Term[][] {
  const items: Term[][] = [[]];
  for (const term of terms) {
    if (!Array.isArray(term) && term.text === ',') items.push([]);
    else items.at(-1)!.push(term);
  }
  return items;
}
