/** Formats operating system errors for users. */

import { getSystemErrorMap } from 'node:util';
import { isError } from '../lib/errors.ts';

export function errorCodeOf(error: unknown): string {
  return isError(error) && 'code' in error && typeof error.code === 'string' ? error.code : '';
}

/** Returns the operating system's error text and code, without the system call and paths that Node adds to the message. */
export function systemErrorText(error: unknown): string {
  if (!isError(error)) return String(error);
  // Node throws AggregateError if connecting failed for every IP address of a host name.
  if (error instanceof AggregateError) return [...new Set(error.errors.map(systemErrorText))].join(', ');
  const code = errorCodeOf(error);
  if (code === 'EAI_AGAIN') return `temporary failure in name resolution (${code})`;
  if (code === 'ENOTFOUND') return `host not found (${code})`;
  const errno = 'errno' in error && typeof error.errno === 'number' ? error.errno : 0;
  const words = getSystemErrorMap().get(errno)?.[1];
  return words === undefined ? error.message : `${words} (${code})`;
}
