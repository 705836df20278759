/**
 * `dqlite-node/register`: redirects an application's SQLite drivers to the cluster, for the files in DQLITE_REPLICATE
 * (docs/guides/register.md). Package managers and other tools inherit the hook, so it starts no node and loads no driver
 * until the process uses a replicated path.
 */

import { realpathSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { isMainThread, parentPort } from 'node:worker_threads';
import { checkNodeVersion } from '../../base/host/runtime.ts';
import { readEnvOptional, readEnvStrict } from '../../base/lib/environment.ts';
import { DEFAULT_DIRECTORY, newDirectoryRisk } from '../../node/startup/default-directory.ts';
import { threadNodes } from '../../node/startup/thread-nodes.ts';
import { maxFileAgeOf, envList, isDeleteAllowed, envWithHook } from '../environment.ts';
import { HookReports } from '../evidence.ts';
import { ReplicatedFiles } from '../patterns.ts';
import { onChildExit } from './child-exits.ts';
import { keepHookInChildren } from './children.ts';
import { installFileCommitter } from './file-commits.ts';
import { guardFiles } from './file-guard.ts';
import { DatabaseFileManager } from './file-manager.ts';
import { redirectDrivers } from './loader.ts';
import { guardAddons } from './native-guard.ts';

/** Whether this process is the dqlite-node CLI, which runs without the hook so that it can import files that the hook rejects. */
function isDqliteCli(): boolean {
  try {
    const program = realpathSync(process.argv[1] ?? '');
    return ['start.cjs', 'main.js'].some(
      name => program === fileURLToPath(new URL(`../../../src/cli/${name}`, import.meta.url)),
    );
  } catch {
    return false;
  }
}

/** Whether this process is a package manager. Loading the hook here does not prove that the application will load it too. */
const isPackageManager = (): boolean =>
  /^(?:npm|npx|pnpm|yarn|corepack)(?:-cli|-[\d.]+)?(?:\.[cm]?js)?$/.test(path.basename(process.argv[1] ?? ''));

function install(env: NodeJS.ProcessEnv): void {
  checkNodeVersion();
  if (!process.features.require_module) {
    throw new Error('dqlite-node/register must be able to require() ES modules: remove --no-require-module');
  }
  const files = new ReplicatedFiles(envList(env, 'DQLITE_REPLICATE'), process.cwd(), envList(env, 'DQLITE_LOCAL'));
  const service = readEnvOptional(env, 'DQLITE_REPLICATE_SERVICE');
  const isSupervised = env['DQLITE_SUPERVISED'] === '1';
  const hasFiles = files.entries.length > 0 || service !== undefined;
  if (!hasFiles && !isSupervised)
    throw new TypeError('no file to replicate: set DQLITE_REPLICATE, for example to data/app.db');
  if (readEnvOptional(env, 'DQLITE_REPLICATE_FILES') !== undefined && service === undefined)
    throw new TypeError('DQLITE_REPLICATE_FILES works only under "dqlite-node run"');
  const instance = readEnvOptional(env, 'DQLITE_INSTANCE');
  const hookReports = instance === undefined ? undefined : new HookReports(instance);
  const configured = readEnvStrict(env, 'DQLITE_DIRECTORY');
  const directory = path.resolve(configured ?? DEFAULT_DIRECTORY);
  // Only the first use fails, because a build tool may have inherited the hook.
  const directoryError = configured === undefined ? newDirectoryRisk(files.roots) : undefined;
  const manager = new DatabaseFileManager({
    files,
    directory,
    hookReports,
    maxAgeMs: maxFileAgeOf(env),
    mayDelete: isDeleteAllowed(env),
    isSupervised,
    directoryError,
    // A command under `exec` does not fail over, and may export a database. A package manager's databases are caches.
    allowsUnlisted: (isSupervised && hookReports === undefined) || isPackageManager(),
  });
  threadNodes().hasHook = true;
  redirectDrivers(manager, envList(env, 'DQLITE_SQLITE3_PACKAGES'));
  guardAddons(manager);
  if (hasFiles) replicateFiles(manager, env, service, directoryError === undefined ? directory : undefined);
  syncBuiltinESMExports();
  if (isMainThread && !isPackageManager()) hookReports?.recordHookLoaded();
}

function replicateFiles(
  manager: DatabaseFileManager,
  env: NodeJS.ProcessEnv,
  service: string | undefined,
  directory: string | undefined,
): void {
  const { files } = manager;
  // Child processes need the hook too, and may run in another directory.
  env['DQLITE_REPLICATE'] = String(files);
  if (files.local.length > 0) env['DQLITE_LOCAL'] = files.local.join();
  if (directory !== undefined) env['DQLITE_DIRECTORY'] = directory;
  const secretFile = readEnvOptional(env, 'DQLITE_SECRET_FILE');
  if (secretFile !== undefined) env['DQLITE_SECRET_FILE'] = path.resolve(secretFile);
  env['NODE_OPTIONS'] = envWithHook(env)['NODE_OPTIONS'];
  keepHookInChildren();
  onChildExit(() => manager.onChildExit());
  guardFiles(manager);
  if (service !== undefined) installFileCommitter(manager, service);
}

// `module.register` runs the hooks of other tools on a thread without a parent port, and loads this module there too.
if ((isMainThread || parentPort !== null) && !isDqliteCli()) install(process.env);
