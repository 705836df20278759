/** The search functions by name, and the hints for statements that cannot use them. */

import { foldCase } from '../../../base/sql/quote.ts';
import { comparatorFor } from './collations.ts';
import { casefold, foldingFunction, unaccent } from './folding.ts';
import { regexpFunction } from './regexp.ts';
import type { SearchFunction } from './sql-function.ts';

export const SEARCH_FUNCTIONS: ReadonlyMap<string, SearchFunction> = new Map([
  ['casefold', foldingFunction(casefold)],
  ['unaccent', foldingFunction(unaccent)],
  ['regexp', regexpFunction],
]);

const MISSING_NAME_ERROR =
  /(?:no such function: (\w+)|unknown function: (\w+)\(\)|no such collation sequence: ([\w-]+))$/;
const SCHEMA_OBJECTS = 'an index, constraint, column definition, view or trigger';
const FUNCTION_HINT = `${SCHEMA_OBJECTS} cannot use the built-in function: call it in the statement itself, or store its result in a column`;
const COLLATION_HINT = `${SCHEMA_OBJECTS} cannot use a locale collation: put COLLATE in the query itself`;

/** Returns one of SQLite's error messages, with a hint in parentheses if it concerns a search function or a locale collation. */
export function withSearchHint(message: string): string {
  const [, inStatement, inSchema, collation] = MISSING_NAME_ERROR.exec(message) ?? [];
  if (SEARCH_FUNCTIONS.has(foldCase(inStatement ?? inSchema ?? ''))) return `${message} (${FUNCTION_HINT})`;
  if (collation !== undefined && comparatorFor(foldCase(collation)) !== undefined)
    return `${message} (${COLLATION_HINT})`;
  return message;
}
