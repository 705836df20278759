/**
 * Converts errors to plain objects and back, for messages between threads. `postMessage` alone would drop an error's class
 * and most of its fields.
 */

import { isError, DqliteError, type ErrorCode } from './errors.ts';

export interface PackedError {
  readonly isDqliteError: boolean;
  readonly message: string;
  readonly stack: string | undefined;
  /** The error's name and its other fields that are strings, numbers or booleans. */
  readonly fields: Readonly<Record<string, unknown>>;
  readonly cause?: PackedError | undefined;
}

/** Converts an error to a plain object. Any other thrown value becomes an error with that value as its message. */
export function packError(error: unknown): PackedError {
  if (!isError(error)) {
    return { isDqliteError: false, message: String(error), stack: undefined, fields: {} };
  }
  const { message, stack, cause, name } = error;
  const fields: Record<string, unknown> = { name };
  for (const [field, value] of Object.entries(error)) if (isPrimitive(value)) fields[field] = value;
  const isDqliteError = error instanceof DqliteError;
  if (isDqliteError) fields['sql'] = error.sql;
  return { isDqliteError, message, stack, fields, ...(cause === undefined ? {} : { cause: packError(cause) }) };
}

/** Reverses `packError`. Any class other than DqliteError becomes a plain Error with the original name. */
export function unpackError({ isDqliteError, message, stack, fields, cause: packed }: PackedError): Error {
  const cause = packed === undefined ? {} : { cause: unpackError(packed) };
  const error = isDqliteError
    ? new DqliteError(fields['code'] as ErrorCode, message, { ...fields, ...cause })
    : Object.assign(new Error(message, cause), fields);
  if (stack !== undefined) error.stack = stack;
  return error;
}

const isPrimitive = (value: unknown): boolean => ['string', 'number', 'boolean'].includes(typeof value);
