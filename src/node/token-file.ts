/** Reads the file of HTTP tokens. */

import type { CredentialReader } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { parseValueLines, withoutQuotes } from '../base/lib/user-text.ts';
import { isHttpToken } from './options.ts';

/** Reads one token per line. Throws DqliteError CONFIGURATION with the line number, but never the token. */
export function readTokens(file: string, read: CredentialReader): string[] {
  const lines = parseValueLines(read(file));
  if (lines.length === 0) throw new DqliteError('CONFIGURATION', `${file} contains no tokens`);
  return lines.flatMap(({ text, line }) => {
    const token = withoutQuotes(text);
    // Also accept the quoted form, because scripts that read the same file send the line verbatim.
    if (isHttpToken(token)) return token === text ? [token] : [token, text];
    const message = `${file}, line ${line}: a token must have at least 16 characters and no spaces`;
    throw new DqliteError('CONFIGURATION', message);
  });
}
