/** Earlier versions of this package, compiled from the history of the repository. */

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

/** The releases, oldest first. One with a new format also gets a file in test/stress/compatibility-data. */
export const RELEASES = [
  { version: '0.1.0', commit: 'adc27ab' },
  { version: '0.2.0', commit: '8b4047f' },
  { version: '0.3.0', commit: 'df62f85' },
  { version: '0.4.0', commit: '4270cb84' },
  { version: '0.5.0', commit: 'f79e0fcb' },
  { version: '0.6.0', commit: 'a1a1ef68' },
  { version: '0.7.0', commit: 'f01433e9' },
  { version: '0.8.0', commit: 'bca6b291' },
  { version: '0.9.1', commit: 'ffe4da09' },
  { version: '0.9.2', commit: 'acede9bc' },
  { version: '0.10.0', commit: '2ac1f4c5' },
  { version: '0.11.0', commit: 'ea496260' },
  { version: '0.11.1', commit: '2342f8d1' },
  { version: '0.12.0', commit: '9c5d536d' },
  { version: '0.13.0', commit: '389b8619' },
  { version: '0.14.0', commit: '5f4b17cd' },
  { version: '0.14.1', commit: 'bcfcd91d' },
  { version: '0.15.0', commit: 'bf9c87ad' },
  { version: '1.0.0-rc.1', commit: '49004621' },
  { version: '1.0.0-rc.2', commit: '5ab66f68' },
  { version: '1.0.0-rc.3', commit: '9a4fcd6b' },
  { version: '1.0.0-rc.4', commit: '028cf586' },
] as const;

export type Release = (typeof RELEASES)[number];

export const LAST_RELEASE: Release = RELEASES.at(-1)!;

export function releaseOf(version: Release['version']): Release {
  return RELEASES.find(release => release.version === version)!;
}

/** Returns this release and the later ones. Versions cannot be compared as strings: "0.10.0" sorts before "0.9.1". */
export function releasesSince(version: Release['version']): readonly Release[] {
  return RELEASES.slice(RELEASES.indexOf(releaseOf(version)));
}

/** The last commit without client permissions. */
const WITHOUT_RIGHTS = 'cb29a02';
/** The steps after the compiler: since 0.5.0 the web console, and since 1.0.0-rc.2 the bundle, which reads the CommonJS entry points. */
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

export const version010 = (): string | undefined => versionAt(releaseOf('0.1.0').commit);
export const versionWithoutRights = (): string | undefined => versionAt(WITHOUT_RIGHTS);

/** Returns the directory of a compiled release, including its documentation. */
export function releaseFolder({ version, commit }: { readonly version: string; readonly commit: string }): string {
  const folder = versionAt(commit);
  if (folder !== undefined) return folder;
  throw new Error(`this copy of the repository lacks commit ${commit}, version ${version}: run git fetch --unshallow`);
}

/** Returns the CLI entry point that every version has. */
export const mainOf = (folder: string): string => path.join(folder, 'dist/src/cli/main.js');

/**
 * Returns the directory of the compiled package, which is cached for later runs. Returns undefined if this clone does not have
 * the commit.
 */
function versionAt(commit: string): string | undefined {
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
    } catch {
      return undefined;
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
  const hasScript = (name: string): boolean => existsSync(path.join(folder, `scripts/${name}.ts`));
  const scripts = hasScript('bundle') ? BUILD_SCRIPTS : ['console'].filter(hasScript);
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
      include: ['src', ...scripts.map(name => `scripts/${name}.ts`)],
      exclude: ['src/**/*.test.*'],
    }),
  );
  const compiler = path.join(ROOT, 'node_modules/typescript/bin/tsc');
  execFileSync(process.execPath, [compiler, '-p', project, '--noCheck'], { cwd: folder });
  for (const name of scripts) execFileSync(process.execPath, [`dist/scripts/${name}.js`], { cwd: folder });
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
