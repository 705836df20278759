/**
 * `dqlite-node/register`: redirects an application's SQLite drivers to the cluster, for the files in DQLITE_REPLICATE
 * (docs/guides/register.md). Package managers and other tools inherit the hook, so it starts no node and loads no driver
 * until the process uses a replicated path.
 */

import { realpathSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { isMainThread, parentPort } from 'node:worker_threads';
import { optional } from '../../lib/environment.ts';
import { dataDirectoryOf, DEFAULT_DIRECTORY } from '../../sync/cluster/environment.ts';
import { fileAgeOf, hookOption, listOf } from '../environment.ts';
import { ReplicatedFiles } from '../patterns.ts';
import { guardFiles } from './file-guard.ts';
import { Keeper } from './keeper.ts';
import { redirectDrivers } from './loader.ts';
import { guardAddons } from './native-guard.ts';

/** The command line must be able to import a file that the hook rejects. */
function isCommandLine(): boolean {
  try {
    return realpathSync(process.argv[1] ?? '') === fileURLToPath(new URL('../../cli/main.js', import.meta.url));
  } catch {
    return false;
  }
}

function install(env: NodeJS.ProcessEnv): void {
  const files = new ReplicatedFiles(listOf(env, 'DQLITE_REPLICATE'));
  const directory = path.resolve(dataDirectoryOf(env) ?? DEFAULT_DIRECTORY);
  const keeper = new Keeper({
    files,
    directory,
    maxAgeMs: fileAgeOf(env),
    isSupervised: env['DQLITE_SUPERVISED'] === '1',
  });
  // Child processes need the hook too, and may run in another directory.
  env['DQLITE_REPLICATE'] = String(files);
  env['DQLITE_DIRECTORY'] = directory;
  const secretFile = optional(env, 'DQLITE_SECRET_FILE');
  if (secretFile !== undefined) env['DQLITE_SECRET_FILE'] = path.resolve(secretFile);
  const { NODE_OPTIONS: options = '' } = env;
  if (!options.includes(hookOption())) env['NODE_OPTIONS'] = `${options} ${hookOption()}`.trim();
  redirectDrivers(keeper, listOf(env, 'DQLITE_SQLITE3_PACKAGES'));
  guardAddons(keeper);
  guardFiles(keeper);
}

// Node.js 20 runs resolve hooks on a thread without a parent port, and loads this module there too.
if ((isMainThread || parentPort !== null) && !isCommandLine()) install(process.env);
