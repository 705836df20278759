/** Builds Go programs against Debian's go-dqlite. */

import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import { ROOT } from '../paths.ts';

const BUILD_MS = 150_000;

/** `source` is relative to the project's root. */
export async function buildGo(source: string, program: string): Promise<void> {
  // Debian's package uses a linker flag that Go does not recognize.
  const env = { ...process.env, GO111MODULE: 'off', GOPATH: '/usr/share/gocode', CGO_LDFLAGS_ALLOW: '-Wl,-z,now' };
  await promisify(execFile)('go', ['build', '-o', program, path.join(ROOT, source)], { env, timeout: BUILD_MS });
}
