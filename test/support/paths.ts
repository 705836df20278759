/** Project paths, resolved from the compiled tests. */

import path from 'node:path';
import { fileURLToPath } from 'node:url';

/** The repository. This file runs as `dist/test/support/paths.js`. */
export const ROOT: string = fileURLToPath(new URL('../../..', import.meta.url));

/** The executable that users run. */
export const MAIN: string = path.join(ROOT, 'dist/src/cli/start.cjs');

/** The files that the package needs to run, relative to its root. */
export const RUNTIME_PARTS: readonly string[] = [
  'package.json',
  'dist/lib',
  'dist/require',
  'dist/src/base/lib/version.js',
  'dist/src/cli/main.js',
  'dist/src/cli/optional-hook.cjs',
  'dist/src/cli/start.cjs',
];

/** Data directories that C dqlite wrote. The README there explains how. */
export const C_DIRECTORIES: string = path.join(ROOT, 'test/fixtures/c-dqlite-1.11.1');
