/** A private copy of the built package, for tests that change its files or its compile cache. */

import { cpSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { ROOT, RUNTIME_PARTS } from './paths.ts';
import { temporaryDirectory, type Scope } from './temporary.ts';

export function install(scope: Scope): { readonly root: string; readonly main: string; readonly cache: string } {
  const root = temporaryDirectory(scope);
  for (const part of RUNTIME_PARTS) cpSync(path.join(ROOT, part), path.join(root, part), { recursive: true });
  symlinkSync(path.join(ROOT, 'node_modules'), path.join(root, 'node_modules'));
  return { root, main: path.join(root, 'dist/src/cli/start.cjs'), cache: path.join(root, 'dist/.compile-cache') };
}
