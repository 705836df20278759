/** The search functions by name, and the hints for statements that cannot use them. */

import { foldCase } from '../../../base/sql/quote.ts';
import { casefold, foldingFunction, unaccent } from './folding.ts';
import { localeOf } from './locales.ts';
import { regexpFunction } from './regexp.ts';
import type { SearchFunction } from './sql-function.ts';
import { distanceFunction, extractFunction, vectorFunction } from './vectors.ts';

export const SEARCH_FUNCTIONS: ReadonlyMap<string, SearchFunction> = new Map([
  ['casefold', foldingFunction(casefold)],
  ['unaccent', foldingFunction(unaccent)],
  ['regexp', regexpFunction],
  ['vector', vectorFunction],
  ['vector32', vectorFunction],
  ['vector_extract', extractFunction],
  ['vector_distance_cos', distanceFunction('cos')],
  ['vector_distance_l2', distanceFunction('l2')],
]);

const MISSING_NAME_ERROR =
  /(?:no such function: (\w+)|(?:unknown function:|unsafe use of) (\w+)\(\)|no such collation sequence: ([\w-]+))$/;
const SCHEMA_OBJECTS = 'an index, constraint, column definition, view or trigger';
const FUNCTION_HINT = `${SCHEMA_OBJECTS} cannot use the built-in function: call it in the statement itself, or store its result in a column`;
const COLLATION_HINT = `${SCHEMA_OBJECTS} cannot use a locale collation: put COLLATE in the query itself`;
/** Other names are more likely the application's own collations. */
const LOCALE_LIKE_NAME = /^[a-z]{2,3}(?:-|_[a-z]{2}$|$)/i;
const LOCALE_HINT =
  'a locale is a quoted BCP 47 tag such as "de" or "pt-BR", and its only extensions are co, kf and kn';
const VECTOR_INDEX_ERROR = /no such (?:function: libsql_vector_idx|module: vec0|table: (?:main\.)?vector_top_k)$/i;
const VECTOR_INDEX_HINT =
  'vector indexes are not supported: use an exact search, as in SELECT id FROM t ORDER BY vector_distance_cos(embedding, ?) LIMIT 10';
const VECTOR_FORMAT_ERROR = /no such function: vector(?:64|b?16|8|1bit)$/i;

/** Returns one of SQLite's error messages, with a hint in parentheses if it concerns a search function or a locale collation. */
export function withSearchHint(message: string): string {
  const [, inStatement, inSchema, collation] = MISSING_NAME_ERROR.exec(message) ?? [];
  if (SEARCH_FUNCTIONS.has(foldCase(inStatement ?? inSchema ?? ''))) return `${message} (${FUNCTION_HINT})`;
  if (collation !== undefined && localeOf(foldCase(collation)) !== undefined) return `${message} (${COLLATION_HINT})`;
  if (LOCALE_LIKE_NAME.test(collation ?? '')) return `${message} (${LOCALE_HINT})`;
  if (VECTOR_INDEX_ERROR.test(message)) return `${message} (${VECTOR_INDEX_HINT})`;
  if (VECTOR_FORMAT_ERROR.test(message)) return `${message} (only float32 vectors are supported: use vector32)`;
  return message;
}
