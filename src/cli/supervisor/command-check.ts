/** Checks that this machine could start the application, without running it. A standby would find out only at a failover. */

import fs from 'node:fs/promises';
import path from 'node:path';
import {
  checkReadable,
  checkWorkingDirectory,
  queueFileCheck,
  watchReadable,
  type MonitoredTask,
} from '../../base/host/index.ts';

/** Other files in a command may be outputs, which can disappear. */
const SCRIPT_NAME = /^[^-].*\.(?:[cm]?[jt]s|sh)$/;
const ENV_FILE_OPTION = '--env-file=';
/** The search path of `spawn` if PATH is not set. */
const DEFAULT_PATH = '/usr/bin:/bin';

export const commandTask = (application: string): MonitoredTask => ({
  kind: 'application-cannot-start',
  severity: 'problem',
  failure: `the application "${application}" could not start on this machine`,
});

/** Returns a check that rejects if the command's directory, program, scripts or packages are missing. */
export function watchCommand(
  command: readonly string[],
  cwd: string,
  { PATH = DEFAULT_PATH }: NodeJS.ProcessEnv,
): () => Promise<void> {
  const [program = '', firstArgument = ''] = command;
  // Split the arguments further, because one may be a whole command line, as with `sh -c`.
  const words = command.flatMap(word => word.split(/\s+/));
  const scripts = words.filter(word => SCRIPT_NAME.test(word));
  const envFiles = words
    .filter(word => word.startsWith(ENV_FILE_OPTION))
    .map(word => word.slice(ENV_FILE_OPTION.length));
  const inputs = ['.', 'package.json', 'node_modules', ...scripts, ...envFiles];
  const checkInputs = watchReadable(inputs.map(file => path.resolve(cwd, file)));
  const directories = program.includes('/') ? [''] : PATH.split(':');
  const candidates = directories.map(directory => path.resolve(cwd, directory, program));
  // Only this script is certainly needed. Another command may build its script first, or change the directory.
  const isNodeScript = path.basename(program) === 'node' && SCRIPT_NAME.test(firstArgument);
  return async () => {
    await checkInputs();
    // A deployment may replace the directory. Enter the new one, because no thread can start in a deleted directory.
    await checkWorkingDirectory().catch(() => process.chdir(cwd));
    if (isNodeScript) await checkReadable(path.resolve(cwd, firstArgument));
    for (const file of candidates) if (await queueFileCheck(() => isExecutable(file))) return;
    throw new Error(`${program} was not found, or is not executable`);
  };
}

async function isExecutable(file: string): Promise<boolean> {
  try {
    await fs.access(file, fs.constants.X_OK);
    return (await fs.stat(file)).isFile();
  } catch {
    return false;
  }
}
