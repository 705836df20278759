/** The options of `serve` for the HTTP endpoint. */

import { fileText } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { valueLines, withoutQuotes } from '../base/lib/user-text.ts';
import type { NodeOptions } from '../node/index.ts';
import { addressOption } from './connection-options.ts';
import { UsageError, type Values } from './usage.ts';

export const HTTP_OPTIONS = {
  http: { type: 'string' },
  'http-token-file': { type: 'string' },
  'http-cert': { type: 'string' },
  'http-key': { type: 'string' },
  'http-client-ca': { type: 'string' },
  'http-url': { type: 'string' },
} as const;

export const HTTP_USAGE = `HTTP (see docs/reference/http-api.md):
  --http HOST:PORT         serve the HTTP API (JSON and libSQL), the web console, health checks and metrics
  --http-token-file FILE   accepted bearer tokens, one per line, at least 16 characters each. Without authentication,
                           --http must be a loopback address
  --http-cert, --http-key FILE
                           serve HTTPS with this PEM certificate and key
  --http-client-ca FILE    accept client certificates issued by this CA instead of a token
  --http-url URL           public URL of this node, which clients use to stay on it during a transaction`;

type HttpValues = Values<typeof HTTP_OPTIONS>;

/** Reads the files specified in the options. Throws UsageError or DqliteError CONFIGURATION. */
export function httpOf(values: HttpValues): NodeOptions['http'] {
  const { http } = values;
  if (http === undefined) {
    const stray = Object.keys(HTTP_OPTIONS).find(name => values[name as keyof HttpValues] !== undefined);
    if (stray !== undefined) throw new UsageError(`--${stray} requires --http`);
    return undefined;
  }
  const textOf = (name: keyof HttpValues): string | undefined => {
    const file = values[name];
    return file === undefined ? undefined : fileText(file);
  };
  const tokenFile = values['http-token-file'];
  const cert = textOf('http-cert');
  return {
    address: addressOption(http, '--http'),
    tokens: tokenFile === undefined ? undefined : tokensIn(tokenFile),
    cert,
    key: textOf('http-key'),
    clientCa: textOf('http-client-ca'),
    url: values['http-url'],
  };
}

/** Shorter tokens could be guessed. */
const MIN_TOKEN_LENGTH = 16;

/** Reads one token per line. Throws DqliteError CONFIGURATION with the line number, but never the token. */
function tokensIn(file: string): string[] {
  const lines = valueLines(fileText(file));
  if (lines.length === 0) throw new DqliteError('CONFIGURATION', `${file} contains no tokens`);
  return lines.flatMap(({ text, line }) => {
    const token = withoutQuotes(text);
    if (token.length >= MIN_TOKEN_LENGTH && /^\S+$/.test(token)) {
      // Also accept the quoted form, because scripts that read the same file send the line verbatim.
      return token === text ? [token] : [token, text];
    }
    throw new DqliteError(
      'CONFIGURATION',
      `${file}, line ${line}: a token must have at least ${MIN_TOKEN_LENGTH} characters and no spaces`,
    );
  });
}
