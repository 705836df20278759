/** Checks which JavaScript runtimes can run a node. */

import { DqliteError } from '../lib/errors.ts';

const UNSUPPORTED_RUNTIMES = { bun: 'Bun', deno: 'Deno' };

/** Throws DqliteError UNSUPPORTED on Bun and Deno, whose files and sockets do not behave like those of Node.js. */
export function checkRuntime(): void {
  for (const [key, name] of Object.entries(UNSUPPORTED_RUNTIMES)) {
    const version = process.versions[key];
    if (version === undefined) continue;
    throw new DqliteError('UNSUPPORTED', `a node requires Node.js, but this runtime is ${name} ${version}`, {
      hint: 'run "dqlite-node serve" with Node.js, and connect to it with dqlite-node/client, which supports this runtime',
    });
  }
}
