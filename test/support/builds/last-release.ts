/** The last release of this package, compiled from the history of the repository. */

import { execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { ROOT } from '../paths.ts';

export const LAST_RELEASE = { version: '1.0.0-rc.5', commit: '0d36146e' } as const;

/** The steps after the compiler. The bundle reads the CommonJS entry points. */
const BUILD_SCRIPTS = ['console', 'require', 'bundle'];
/** Inside the checkout, so that a release finds its optional peer dependencies in the checkout's `node_modules`. */
const COMPILED = path.join(ROOT, 'dist/earlier-versions');
/** Increment this when the contents of a build change, so that cached builds are not reused. */
const CACHE_VERSION = 2;
const INSTALL_DEADLINE_MS = 120_000;

interface LockFile {
  /** The keys are directories, such as `node_modules/ws`. The empty key is the package itself. */
  readonly packages: Readonly<Record<string, { readonly version: string; readonly dev?: boolean }>>;
}

export const mainOf = (folder: string): string => path.join(folder, 'dist/src/cli/main.js');

/** Returns the directory of the compiled release, including its documentation. It is cached for later runs. */
export function lastReleaseDirectory(): string {
  const { version, commit } = LAST_RELEASE;
  const folder = path.join(COMPILED, `${commit}-v${CACHE_VERSION}`);
  if (existsSync(folder)) return folder;
  // Several test files may do this concurrently.
  const unfinished = `${folder}-${process.pid}`;
  mkdirSync(unfinished, { recursive: true });
  try {
    const archive = path.join(unfinished, 'source.tar');
    try {
      const args = ['archive', '--output', archive, commit];
      execFileSync('git', args, { cwd: ROOT, stdio: 'ignore' });
    } catch (cause) {
      throw new Error(`commit ${commit} (version ${version}) is missing from this clone: run git fetch --unshallow`, {
        cause,
      });
    }
    execFileSync('tar', ['-xf', archive], { cwd: unfinished });
    // Only the build uses the checkout's development dependencies.
    const modules = path.join(unfinished, 'node_modules');
    symlinkSync(path.join(ROOT, 'node_modules'), modules);
    compile(unfinished);
    unlinkSync(modules);
    installDependencies(unfinished);
    if (!existsSync(folder)) renameSync(unfinished, folder);
    return folder;
  } finally {
    rmSync(unfinished, { recursive: true, force: true });
  }
}

function compile(folder: string): void {
  const project = path.join(folder, 'tsconfig.src.json');
  const compilerOptions = {
    declaration: false,
    declarationMap: false,
    isolatedDeclarations: false,
    incremental: false,
    tsBuildInfoFile: null,
  };
  writeFileSync(
    project,
    JSON.stringify({
      extends: './tsconfig.json',
      compilerOptions,
      include: ['src', ...BUILD_SCRIPTS.map(name => `scripts/${name}.ts`)],
      exclude: ['src/**/*.test.*'],
    }),
  );
  const compiler = path.join(ROOT, 'node_modules/typescript/bin/tsc');
  execFileSync(process.execPath, [compiler, '-p', project, '--noCheck'], { cwd: folder });
  for (const name of BUILD_SCRIPTS) execFileSync(process.execPath, [`dist/scripts/${name}.js`], { cwd: folder });
}

/**
 * Installs the runtime dependencies in a package's lock file, because each release starts only with its exact SQLite version.
 * If the checkout has the same versions, they are copied, which needs no network.
 */
export function installDependencies(folder: string): void {
  const { packages } = JSON.parse(readFileSync(path.join(folder, 'package-lock.json'), 'utf8')) as LockFile;
  const needed = Object.entries(packages).filter(([directory, { dev }]) => directory !== '' && dev !== true);
  if (needed.every(([directory, { version }]) => installedVersion(path.join(ROOT, directory)) === version)) {
    for (const [directory] of needed) {
      cpSync(realpathSync(path.join(ROOT, directory)), path.join(folder, directory), { recursive: true });
    }
    return;
  }
  const args = ['ci', '--omit=dev', '--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'];
  // `npm run -s` passes its log level on, which would hide the reason for a failure.
  execFileSync('npm', [...args, '--loglevel=error'], { cwd: folder, stdio: 'pipe', timeout: INSTALL_DEADLINE_MS });
}

function installedVersion(directory: string): string | undefined {
  const file = path.join(directory, 'package.json');
  return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as { version: string }).version : undefined;
}
