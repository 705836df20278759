/** Splits a statement into tokens, normalized the way SQLite compares them. */

import { unquoted } from '../../lib/sql/quote.ts';
import { tokensOf } from '../../lib/sql/tokens.ts';

/** Returns the tokens of `sql` in lower case and without quotes. SQLite accepts a string where it expects a name. */
export function wordsOf(sql: string): string[] {
  return Array.from(tokensOf(sql), ({ start, end }) => unquoted(sql.slice(start, end).toLowerCase()));
}

export interface Pragma {
  readonly schema: string | undefined;
  readonly name: string;
  /** Undefined if the PRAGMA has no argument. */
  readonly value: string | undefined;
}

/** Returns the parts of a PRAGMA statement in lower case, or undefined for other SQL and for a malformed PRAGMA. */
export function pragmaOf(sql: string): Pragma | undefined {
  const words = wordsOf(sql).filter(word => word !== ';');
  if (words.shift() !== 'pragma') return undefined;
  const schema = words[1] === '.' ? words.splice(0, 2)[0] : undefined;
  const [name, mark, ...rest] = words;
  if (name === undefined) return undefined;
  if (mark === undefined) return { schema, name, value: undefined };
  if (mark === '(' ? rest.pop() !== ')' : mark !== '=' && mark !== '==') return undefined;
  const isSigned = rest[0] === '-' || rest[0] === '+';
  return rest.length === (isSigned ? 2 : 1) ? { schema, name, value: rest.join('') } : undefined;
}
