/** Formats operating system errors for users, and converts them to `FileError`. */

import { getSystemErrorMap } from 'node:util';
import { isError } from '../lib/errors.ts';
import { FileError, type FileErrorCode } from './types.ts';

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

/** An exhausted quota is handled like a full disk. */
const CODE_ALIASES: Readonly<Record<string, FileErrorCode>> = { EDQUOT: 'ENOSPC', ENFILE: 'EMFILE' };
const KNOWN_CODES: ReadonlySet<string> = new Set(['ENOENT', 'EEXIST', 'ENOSPC', 'EMFILE', 'EIO', 'EACCES']);

/** Converts the errors of `node:fs` to `FileError`. */
export function fileError(error: Error & { readonly code?: string | undefined }, target: string): FileError {
  const errno = CODE_ALIASES[errorCodeOf(error)] ?? errorCodeOf(error);
  const code = KNOWN_CODES.has(errno) ? (errno as FileErrorCode) : 'OTHER';
  return new FileError(code, target, `${target}: ${systemErrorText(error)}`, error);
}
