/** Finds the version of an application, so that `status` can compare the machines. */

import fs from 'node:fs';
import path from 'node:path';

/** These start the application, and their version is not its version. */
const LAUNCHERS = /^(?:npm|npx|pnpm|yarn|corepack|node|nodejs)$/;
const MAX_LENGTH = 200;

/** Returns `name@version` from the package.json in a directory. */
function packageIn(directory: string): string | undefined {
  try {
    const text = fs.readFileSync(path.join(directory, 'package.json'), 'utf8');
    const { name, version } = JSON.parse(text) as Record<string, unknown>;
    if (typeof version !== 'string') return undefined;
    return typeof name === 'string' ? `${name}@${version}` : version;
  } catch {
    return undefined;
  }
}

/** Returns the package of the first of these files that exists. */
function packageOf(candidates: readonly string[]): string | undefined {
  const file = candidates.find(one => fs.existsSync(one));
  try {
    if (file === undefined || !fs.statSync(file).isFile()) return undefined;
    for (let at = path.dirname(fs.realpathSync(file)); at !== path.dirname(at); at = path.dirname(at)) {
      const found = packageIn(at);
      if (found !== undefined) return found;
    }
  } catch {
    // An upgrade is replacing the files.
  }
  return undefined;
}

/** Returns the packages of the working directory and of the files that the command names, or undefined if there is none. */
export function versionOf(
  command: readonly string[],
  cwd: string,
  { PATH = '' }: NodeJS.ProcessEnv,
): string | undefined {
  // A word can be a shell script.
  const words = command.flatMap(word => word.split(/\s+/)).filter(word => !LAUNCHERS.test(path.basename(word)));
  const packages = words.map(word => {
    const isProgram = word === command[0] && !word.includes('/');
    return packageOf((isProgram ? PATH.split(':') : ['']).map(directory => path.resolve(cwd, directory, word)));
  });
  const text = [...new Set([packageIn(cwd), ...packages])].filter(Boolean).join(' with ');
  return text.slice(0, MAX_LENGTH) || undefined;
}
