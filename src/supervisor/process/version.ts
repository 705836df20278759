/** Finds the version of an application, so that `status` can compare the machines. */

import fs from 'node:fs';
import path from 'node:path';

/** Programs that only launch the application. Their versions are ignored. */
const LAUNCHERS = /^(?:npm|npx|pnpm|yarn|corepack|node|nodejs)$/;
const MAX_VERSION_LENGTH = 200;

/** Returns `name@version` from the package.json in a directory. */
function readPackageVersion(directory: string): string | undefined {
  try {
    const text = fs.readFileSync(path.join(directory, 'package.json'), 'utf8');
    const { name, version } = JSON.parse(text) as Record<string, unknown>;
    if (typeof version !== 'string') return undefined;
    return typeof name === 'string' ? `${name}@${version}` : version;
  } catch {
    return undefined;
  }
}

/** Returns `name@version` of the package that contains the first existing file in `candidates`. */
function findPackageVersion(candidates: readonly string[]): string | undefined {
  const file = candidates.find(candidate => fs.existsSync(candidate));
  try {
    if (file === undefined || !fs.statSync(file).isFile()) return undefined;
    for (let at = path.dirname(fs.realpathSync(file)); at !== path.dirname(at); at = path.dirname(at)) {
      const found = readPackageVersion(at);
      if (found !== undefined) return found;
    }
  } catch {
    // The file has disappeared, probably because an upgrade is in progress.
  }
  return undefined;
}

/** Returns the package versions of the working directory and of the files in the command, or undefined if none is found. */
export function applicationVersionOf(
  command: readonly string[],
  cwd: string,
  { PATH = '' }: NodeJS.ProcessEnv,
): string | undefined {
  // Split the arguments further, because one may be a whole command line, as with `sh -c`.
  const words = command.flatMap(word => word.split(/\s+/)).filter(word => !LAUNCHERS.test(path.basename(word)));
  const packages = words.map(word => {
    const isProgram = word === command[0] && !word.includes('/');
    return findPackageVersion(
      (isProgram ? PATH.split(':') : ['']).map(directory => path.resolve(cwd, directory, word)),
    );
  });
  const text = [...new Set([readPackageVersion(cwd), ...packages])].filter(Boolean).join(' with ');
  return text.slice(0, MAX_VERSION_LENGTH) || undefined;
}
