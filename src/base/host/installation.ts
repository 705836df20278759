/** Keeps a running process from loading the code of a release that was installed over it (design rules, "Installations"). */

import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { DqliteError } from '../lib/errors.ts';
import { VERSION } from '../lib/version.ts';
import { CachedInodes } from './cached-inodes.ts';
import { queueFileCheck } from './file-checks.ts';
import { errorCodeOf } from './system-text.ts';

/** A periodic check covers one in this many modules. */
const ROUNDS_PER_PASS = 10;

type ModuleSize = readonly [file: string, bytes: number];

/** The code that a process runs. Later releases read `version`, so it must keep its name. */
export interface RunningRelease {
  readonly version: string;
  /** Empty until a node has started. Sizes survive a reinstallation of the same release, unlike times and inodes. */
  readonly modules: readonly ModuleSize[];
}

/** The directory of the modules. Undefined in an application's bundle. */
const ROOT = findRoot();
/** Running processes of other releases read this file, so it must keep its path. */
const VERSION_FILE = ROOT && path.join(ROOT, '../src/base/lib/version.js');

/** In an application's bundle, `import.meta.url` may be missing or name a file of the build machine. */
function findRoot(): string | undefined {
  if (!/^file:.*\/dist\/(?:src|lib)\/base\/host\/installation\.js$/.test(import.meta.url)) return undefined;
  const root = path.resolve(fileURLToPath(import.meta.url), '../../..');
  return fs.existsSync(path.join(root, 'base/host')) ? root : undefined;
}

let modules: readonly ModuleSize[] = [];
let hasReadVersion = false;

export const runningRelease = (): RunningRelease => ({ version: VERSION, modules });

/** Makes a new thread check against the release of its parent. Throws DqliteError CONFIGURATION. */
export function adoptRelease(parent: RunningRelease | undefined): void {
  if (parent?.version !== VERSION) throw replacedError(VERSION, parent?.version ?? 'older release');
  modules = parent.modules;
}

/** Throws DqliteError CONFIGURATION if another version is installed, or none. */
export function checkInstalledVersion(): void {
  if (VERSION_FILE === undefined) return;
  try {
    compareVersion(fs.readFileSync(VERSION_FILE, 'utf8'));
    hasReadVersion = true;
  } catch (error) {
    if (!hasReadVersion && modules.length === 0 && errorCodeOf(error) === 'ENOENT')
      throw missingFileError(VERSION_FILE);
    rethrowIfChanged(VERSION_FILE, error);
  }
}

/** Like `checkInstalledVersion`, but also detects an unfinished installation. It blocks for a few milliseconds. */
export function checkInstallation(): void {
  checkInstalledVersion();
  for (const [file, bytes] of modules) {
    try {
      if (fs.statSync(file).size !== bytes) throw changedError(file, 'replaced');
    } catch (error) {
      rethrowIfChanged(file, error);
    }
  }
}

/** Wraps an `import()` that may first run long after the start. The result rejects like `checkInstallation`, until it has succeeded. */
export function lazyImport<Module>(load: () => Promise<Module>): () => Promise<Module> {
  let loaded: Module | undefined;
  return async () => {
    if (loaded === undefined) checkInstallation();
    return (loaded ??= await load());
  };
}

/** Records the installed modules. Returns a periodic check that rejects like `checkInstallation`, and does not block on a hung mount. */
export function watchInstallation(): () => Promise<void> {
  if (ROOT === undefined || VERSION_FILE === undefined) return async () => {};
  try {
    if (modules.length === 0) modules = listModules(ROOT);
  } catch {
    // A process can load modules from a directory that it may not list. The version is still checked.
  }
  const cachedInodes = queueFileCheck(() => CachedInodes.of(ROOT));
  const readVersion = (): Promise<void> =>
    queueFileCheck(() => fs.promises.readFile(VERSION_FILE, 'utf8')).then(compareVersion);
  let round = 0;
  return async () => {
    const inodes = await cachedInodes;
    const versionCheck = inodes?.checkIfChanged(VERSION_FILE, fs.constants.R_OK, readVersion) ?? readVersion();
    await versionCheck.catch((error: unknown) => rethrowIfChanged(VERSION_FILE, error));
    for (const [file, bytes] of modules.filter((_, position) => position % ROUNDS_PER_PASS === round)) {
      try {
        const { size } = inodes?.stat(file) ?? (await queueFileCheck(() => fs.promises.stat(file)));
        if (Number(size) !== bytes) throw changedError(file, 'replaced');
      } catch (error) {
        rethrowIfChanged(file, error);
      }
    }
    // A failed round is repeated, so that its finding lasts.
    round = (round + 1) % ROUNDS_PER_PASS;
  };
}

function listModules(directory: string): ModuleSize[] {
  return fs.readdirSync(directory, { withFileTypes: true }).flatMap((entry): ModuleSize[] => {
    const file = directory + path.sep + entry.name;
    if (entry.isDirectory()) return listModules(file);
    return /^[^.]+\.m?js$/.test(entry.name) ? [[file, fs.statSync(file).size]] : [];
  });
}

function compareVersion(source: string): void {
  const installed = /VERSION = '([^']+)';/.exec(source)?.[1];
  if (installed !== undefined && installed !== VERSION) throw replacedError(installed, VERSION);
}

/** Ignores errors that are no evidence of a change, such as a lack of file descriptors. */
function rethrowIfChanged(file: string, error: unknown): void {
  if (error instanceof DqliteError) throw error;
  if (errorCodeOf(error) === 'ENOENT') throw changedError(file, 'removed');
}

// These messages include the remedy, because a statement's error has no hint.
function replacedError(installed: string, running: string): DqliteError {
  const message = `dqlite-node ${installed} was installed over the running ${running}: restart the process`;
  return new DqliteError('CONFIGURATION', message);
}

function missingFileError(file: string): DqliteError {
  const message = `${file} is missing: complete the installation, or include all of dqlite-node/dist in the build, then restart the process`;
  return new DqliteError('CONFIGURATION', message);
}

function changedError(file: string, change: 'removed' | 'replaced'): DqliteError {
  const message = `${file} was ${change} while dqlite-node was running: complete the installation, then restart the process`;
  return new DqliteError('CONFIGURATION', message);
}
