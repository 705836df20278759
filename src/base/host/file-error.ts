/** Converts the errors of `node:fs` to `FileError`. */

import { errorCodeOf, systemErrorText } from './system-text.ts';
import { FileError, type FileErrorCode } from './types.ts';

/** An exhausted quota is handled like a full disk. */
const CODE_ALIASES: Readonly<Record<string, FileErrorCode>> = { EDQUOT: 'ENOSPC', ENFILE: 'EMFILE' };
const KNOWN_CODES: ReadonlySet<string> = new Set(['ENOENT', 'EEXIST', 'ENOSPC', 'EMFILE', 'EIO', 'EACCES']);

export function fileError(error: Error & { readonly code?: string | undefined }, target: string): FileError {
  const errno = CODE_ALIASES[errorCodeOf(error)] ?? errorCodeOf(error);
  const code = KNOWN_CODES.has(errno) ? (errno as FileErrorCode) : 'OTHER';
  return new FileError(code, target, `${target}: ${systemErrorText(error)}`, error);
}
