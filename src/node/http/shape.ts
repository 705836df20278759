/** Reads fields of a client's JSON. Each function throws HttpFailure if the field has the wrong type. */

import { HttpFailure, invalidRequest } from './failure.ts';

/** The maximum array length. Even a tiny invalid item costs memory, because it adds an error to the response. */
const MAX_ITEMS = 1_000_000;

export type JsonFields = Readonly<Record<string, unknown>>;

function invalidFieldError(name: string, wanted: string): HttpFailure {
  return invalidRequest(`"${name}" in the request must be ${wanted}`);
}

export function requireObject(value: unknown, name: string): JsonFields {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) throw invalidFieldError(name, 'an object');
  return value as JsonFields;
}

/** Returns a list. A field that is missing or null counts as an empty list. */
export function listField(fields: JsonFields, name: string): readonly unknown[] {
  const value = fields[name] ?? [];
  if (!Array.isArray(value)) throw invalidFieldError(name, 'an array');
  if (value.length > MAX_ITEMS) throw new HttpFailure('LIMIT', `"${name}" has more than ${MAX_ITEMS} items`, 413);
  return value;
}

export function stringField(fields: JsonFields, name: string): string {
  const value = fields[name];
  if (typeof value !== 'string') throw invalidFieldError(name, 'a string');
  return requireWellFormed(value);
}

/** Returns the string unchanged. Throws HttpFailure if it has an unpaired surrogate, which SQLite would store as U+FFFD. */
export function requireWellFormed(value: string): string {
  if (value.isWellFormed()) return value;
  throw invalidRequest('a string in the request contains an unpaired surrogate, such as "\\ud83d"');
}

export function booleanFieldOrTrue(fields: JsonFields, name: string): boolean {
  const value = fields[name] ?? true;
  if (typeof value !== 'boolean') throw invalidFieldError(name, 'true or false');
  return value;
}

export function integerField(fields: JsonFields, name: string): number {
  const value = fields[name];
  if (!Number.isSafeInteger(value)) throw invalidFieldError(name, 'an integer');
  return value as number;
}
