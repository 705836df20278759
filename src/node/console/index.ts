/**
 * Serves the static files of the web console. They contain no data: the page fetches it from the node with the user's
 * permissions. The build packs `page/` into one module (`scripts/console.ts`), so bundled applications include it.
 */

import { promisify } from 'node:util';
import { gunzip } from 'node:zlib';
import { lazyImport } from '../../base/host/index.ts';

const loadFiles = lazyImport(() =>
  import('./files.js').then(
    ({ FILES }) => FILES,
    () => undefined,
  ),
);

const NOT_BUILT_PAGE =
  '<!doctype html><html lang="en"><p>This build has no console. Run <code>npm run build</code>.</html>';

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  html: 'text/html; charset=utf-8',
  css: 'text/css; charset=utf-8',
  js: 'text/javascript; charset=utf-8',
  svg: 'image/svg+xml',
};

/** The content security policy: the page may load files only from its own node, and may not run inline scripts. */
const SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ');

const HEADERS = {
  'content-security-policy': SECURITY_POLICY,
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  // File names are the same in every version, so browsers must revalidate them after an upgrade.
  'cache-control': 'no-cache',
} as const;

export interface ConsoleFile {
  readonly body: Buffer;
  readonly headers: Readonly<Record<string, string>>;
}

/** Returns the name of the console file that a request asks for, or undefined. `/` serves the console only to browsers. */
export function consoleFileName(url: string, accept: string | undefined): string | undefined {
  const [path] = url.split('?', 1);
  if (path === '/') return accept?.includes('text/html') === true ? 'index.html' : undefined;
  return /^\/console\/([a-z]+\.(?:js|css|svg))$/.exec(path!)?.[1];
}

/** Returns a console file with its response headers, or undefined if the file does not exist. */
export async function consoleFile(name: string): Promise<ConsoleFile | undefined> {
  const files = await loadFiles();
  if (files === undefined) return name === 'index.html' ? withHeaders(name, Buffer.from(NOT_BUILT_PAGE)) : undefined;
  const packed = files.get(name);
  return packed === undefined ? undefined : withHeaders(name, await promisify(gunzip)(Buffer.from(packed, 'base64')));
}

function withHeaders(name: string, body: Buffer): ConsoleFile {
  const type = CONTENT_TYPES[name.slice(name.lastIndexOf('.') + 1)]!;
  return { body, headers: { ...HEADERS, 'content-type': type, 'content-length': String(body.length) } };
}
