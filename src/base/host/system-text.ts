/** Formats operating system errors for users. */

import { getSystemErrorMap } from 'node:util';
import { isError } from '../lib/errors.ts';

export function codeOf(error: unknown): string {
  return isError(error) && 'code' in error && typeof error.code === 'string' ? error.code : '';
}

/**
 * Returns the system's text and code, without the call and the paths that Node adds. Callers name those where it helps.
 */
export function systemText(error: unknown): string {
  if (!isError(error)) return String(error);
  // A host name with several addresses, none of which could be connected to.
  if (error instanceof AggregateError) return [...new Set(error.errors.map(systemText))].join(', ');
  const code = codeOf(error);
  if (code === 'EAI_AGAIN') return `temporary failure in name resolution (${code})`;
  if (code === 'ENOTFOUND') return `host not found (${code})`;
  const errno = 'errno' in error && typeof error.errno === 'number' ? error.errno : 0;
  const words = getSystemErrorMap().get(errno)?.[1];
  return words === undefined ? error.message : `${words} (${code})`;
}
