/** The search functions by name, and the hints for statements that cannot use them. */

import { foldCase } from '../../../base/sql/quote.ts';
import { FUNCTION_REMEDY, LOCALE_LIKE_NAME, LOCALE_REMEDY } from '../../../base/sql/search-names.ts';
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
const FUNCTION_HINT = `${SCHEMA_OBJECTS} cannot use the built-in function: ${FUNCTION_REMEDY}`;
const COLLATION_HINT = `${SCHEMA_OBJECTS} cannot use a locale collation: ${LOCALE_REMEDY}`;
const MAX_NAMED_OBJECTS = 5;
const LOCALE_HINT =
  'a locale is a quoted BCP 47 tag such as "de" or "pt-BR", and its only extensions are co, kf and kn';
const VECTOR_INDEX_ERROR = /no such (?:function: libsql_vector_idx|module: vec0|table: (?:main\.)?vector_top_k)$/i;
const VECTOR_INDEX_HINT =
  'vector indexes are not supported: use an exact search, as in SELECT id FROM t ORDER BY vector_distance_cos(embedding, ?) LIMIT 10';
const VECTOR_FORMAT_ERROR = /no such function: vector(?:64|b?16|8|1bit)$/i;

/** Returns one of SQLite's error messages, with a hint in parentheses if it concerns a search function or a locale collation. */
export function withSearchHint(
  message: string,
  usersOf: (kind: 'function' | 'collation sequence', name: string) => readonly string[],
): string {
  const [, inStatement, inSchema, collation] = MISSING_NAME_ERROR.exec(message) ?? [];
  const name = foldCase(inStatement ?? inSchema ?? collation ?? '');
  if (collation === undefined && SEARCH_FUNCTIONS.has(name))
    return `${message} (${FUNCTION_HINT}${removalHint(usersOf('function', name))})`;
  if (collation !== undefined && localeOf(name) !== undefined)
    return `${message} (${COLLATION_HINT}${removalHint(usersOf('collation sequence', name))})`;
  if (LOCALE_LIKE_NAME.test(collation ?? '')) return `${message} (${LOCALE_HINT})`;
  if (VECTOR_INDEX_ERROR.test(message)) return `${message} (${VECTOR_INDEX_HINT})`;
  if (name === 'libsql_vector_idx') return `${message} (libSQL's vector indexes are not supported: use DROP INDEX)`;
  if (VECTOR_FORMAT_ERROR.test(message)) return `${message} (only float32 vectors are supported: use vector32)`;
  return message;
}

function removalHint(users: readonly string[]): string {
  if (users.length === 0) return '';
  const more = users.length > MAX_NAMED_OBJECTS ? ` and ${users.length - MAX_NAMED_OBJECTS} more` : '';
  return `. Remove it from ${users.slice(0, MAX_NAMED_OBJECTS).join(', ')}${more}`;
}
