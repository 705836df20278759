/** Checks which JavaScript runtimes can run a node. */

import { fsyncSync } from 'node:fs';
import { DqliteError } from '../lib/errors.ts';
import { VERSION } from '../lib/version.ts';
import { errorCodeOf } from './system-text.ts';

/** Names what the result of an SQL statement depends on, apart from the time zone. Each version has one build of SQLite. */
export const SQL_RUNTIME: string = `${VERSION} ${process.versions['icu']} ${process.versions['unicode']}`;

const UNSUPPORTED_RUNTIMES = { bun: 'Bun', deno: 'Deno' };

/** Throws DqliteError UNSUPPORTED on an old Node.js, and on Bun and Deno, whose files and sockets behave differently. */
export function checkRuntime(): void {
  for (const [key, name] of Object.entries(UNSUPPORTED_RUNTIMES)) {
    const version = process.versions[key];
    if (version === undefined) continue;
    throw new DqliteError('UNSUPPORTED', `a node requires Node.js, but this runtime is ${name} ${version}`, {
      hint: 'run "dqlite-node serve" with Node.js, and connect to it with dqlite-node/client, which supports this runtime',
    });
  }
  checkNodeVersion();
}

/** Throws DqliteError UNSUPPORTED on an old Node.js, for which npm only prints a warning. */
export function checkNodeVersion(): void {
  const [major = 0, minor = 0] = process.versions.node.split('.').map(Number);
  if (major < 26 || (major === 26 && minor < 5)) {
    throw new DqliteError(
      'UNSUPPORTED',
      `a node requires Node.js 26.5 or newer, but this is ${process.versions.node}`,
      {
        hint: 'upgrade Node.js (https://nodejs.org)',
      },
    );
  }
}

/** A descriptor that is never open. */
const INVALID_DESCRIPTOR = 2 ** 31 - 1;

/** Throws DqliteError UNSUPPORTED if the permission model disables `fsync`. */
export function checkSyncAllowed(): void {
  try {
    if ('permission' in process) fsyncSync(INVALID_DESCRIPTOR);
  } catch (cause) {
    if (errorCodeOf(cause) !== 'ERR_ACCESS_DENIED') return;
    const message =
      "a node cannot run under Node.js's permission model, which disables fsync, so commits would not be durable";
    throw new DqliteError('UNSUPPORTED', message, {
      cause,
      hint: 'remove --permission, or run "dqlite-node serve" in another process and connect with dqlite-node/client',
    });
  }
}
