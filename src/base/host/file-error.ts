/** Converts the errors of `node:fs` to `FileError`. */

import { codeOf, systemText } from './system-text.ts';
import { FileError, type FileErrorCode } from './types.ts';

/** An exhausted quota is handled like a full disk. */
const ALIASES: Readonly<Record<string, FileErrorCode>> = { EDQUOT: 'ENOSPC', ENFILE: 'EMFILE' };
const KNOWN_CODES: ReadonlySet<string> = new Set(['ENOENT', 'EEXIST', 'ENOSPC', 'EMFILE', 'EIO', 'EACCES']);

export function fileError(error: Error & { readonly code?: string | undefined }, target: string): FileError {
  const errno = ALIASES[codeOf(error)] ?? codeOf(error);
  const code = KNOWN_CODES.has(errno) ? (errno as FileErrorCode) : 'OTHER';
  return new FileError(code, target, `${target}: ${systemText(error)}`, error);
}
