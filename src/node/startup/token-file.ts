/** Reads the file of HTTP tokens, and reloads it for a node that an application has started. */

import { readCredentialFile, type CredentialReader, type Logger } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { parseValueLines, withoutQuotes } from '../../base/lib/user-text.ts';
import { runningNodeOf, type Node } from '../node.ts';
import { isHttpToken, type NodeOptions } from '../options.ts';
import { reloadOnChange } from '../rehearsal/reload.ts';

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

/** Calls `start` with the file's tokens in the options, if there is a file. Rejects with DqliteError CONFIGURATION, or like `start`. */
export async function startWithTokenFile<Started extends Node | undefined>(
  options: NodeOptions & { readonly logger: Logger },
  file: string | undefined,
  start: (options: NodeOptions) => Promise<Started>,
): Promise<Started> {
  if (file === undefined) return start(options);
  const load = (read: CredentialReader): NodeOptions['http'] => ({ ...options.http!, tokens: readTokens(file, read) });
  const first = load(readCredentialFile);
  const node = await start({ ...options, http: first });
  if (node !== undefined) {
    const renew = (http: NodeOptions['http']): void => node.renewHttp(http!);
    reloadOnChange(runningNodeOf(node), options.logger, { subject: 'its HTTP tokens', first, load, renew });
  }
  return node;
}
