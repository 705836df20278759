/** Node's compile cache, which saves compiling this package's modules at each start. */

import { statSync } from 'node:fs';
import nodeModule from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

/**
 * Enables the cache for the modules that this thread loads from now on. Node keeps the setting per thread, and does not
 * pass it to child processes. Never call this on an application's thread.
 *
 * Cached code is executed, so Node's default location in the shared temporary directory is not safe. The cache is stored
 * next to the code instead: whoever can write there can change the code anyway, and it is removed with the package. Node
 * gives precedence to NODE_COMPILE_CACHE and NODE_DISABLE_COMPILE_CACHE, and ignores a directory that it cannot write.
 */
export function enableCompileCache(): void {
  // Cached code makes coverage imprecise.
  if (process.env['NODE_V8_COVERAGE']) return;
  // Avoid `new URL` here, because bundlers resolve it at build time.
  const dist = path.resolve(fileURLToPath(import.meta.url), '../../../..');
  try {
    // Skip the cache if another user owns the package. Otherwise a run with sudo would leave files the owner cannot remove.
    if (process.geteuid !== undefined && statSync(dist).uid !== process.geteuid()) return;
    nodeModule.enableCompileCache(path.join(dist, '.compile-cache'));
  } catch {
    // A permission model may deny these calls. The cache is optional.
  }
}

/** Writes this thread's new entries now. Node would write them at exit, which a killed process never reaches. */
export function flushCompileCache(): void {
  nodeModule.flushCompileCache();
}
