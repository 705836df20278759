/** Checks that this machine could start the application, without running it. A standby would find out only at a failover. */

import fs from 'node:fs/promises';
import path from 'node:path';
import {
  checkReadable,
  checkWorkingDirectory,
  checkWritableDirectory,
  hostOf,
  isLoopback,
  queueFileCheck,
  watchReadable,
  type MonitoredTask,
} from '../../base/host/index.ts';
import { messageOf } from '../../base/lib/errors.ts';
import type { MachineSetup } from '../../protocol/lease/index.ts';
import { checkPortFree, type Endpoint } from './endpoint.ts';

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

/**
 * Returns a check that rejects if the command's directory, program, scripts or packages are missing, or if a start could not
 * write to one of `outputDirectories`.
 */
export function watchCommand(
  command: readonly string[],
  cwd: string,
  { PATH = DEFAULT_PATH }: NodeJS.ProcessEnv,
  outputDirectories: readonly string[],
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
  const checkPackages = watchPackages(cwd);
  return async () => {
    await checkInputs();
    await checkPackages();
    for (const directory of outputDirectories) await checkWritableDirectory(directory);
    // A deployment may replace the directory. Enter the new one, because no thread can start in a deleted directory.
    await checkWorkingDirectory().catch(() => process.chdir(cwd));
    if (isNodeScript) await checkReadable(path.resolve(cwd, firstArgument));
    for (const file of candidates) if (await queueFileCheck(() => isExecutable(file))) return;
    throw new Error(`${program} was not found, or is not executable`);
  };
}

/** Rejects if an unrelated process listens at `--to`. `address` identifies this machine among `machines`. */
export async function checkStandbyPort(
  to: Endpoint,
  address: string,
  machines: readonly { readonly address: string; readonly setup?: Pick<MachineSetup, 'port'> | undefined }[],
): Promise<void> {
  const isOnThisHost = (other: string): boolean => isLoopback(other) || hostOf(other) === hostOf(address);
  // Supervisors on one host can share the port, because only one runs the application at a time.
  const isShared = machines.some(
    other => other.address !== address && isOnThisHost(other.address) && (other.setup?.port ?? to.port) === to.port,
  );
  if (!isShared) await checkPortFree(to);
}

/** Returns a check of package.json and its dependencies. A package that is missing now may be bundled, so it is ignored. */
function watchPackages(cwd: string): () => Promise<void> {
  const atStart = readDependencies(cwd).catch(() => undefined);
  return async () => {
    const initial = await atStart;
    if (initial === undefined) return;
    for (const [name, isInstalled] of await readDependencies(cwd)) {
      if (!isInstalled && initial.get(name) === true)
        throw new Error(`the package "${name}" is missing or unreadable: install the dependencies in ${cwd}`);
    }
  };
}

/** Returns whether each dependency in package.json is installed. */
async function readDependencies(cwd: string): Promise<Map<string, boolean>> {
  const file = path.join(cwd, 'package.json');
  const text = await queueFileCheck(() => fs.readFile(file, 'utf8'));
  let names: string[];
  try {
    // `trim` also removes a byte order mark, which Node.js accepts.
    names = Object.keys((JSON.parse(text.trim()) as { dependencies?: object }).dependencies ?? {});
  } catch (error) {
    throw new Error(`${file} is invalid: ${messageOf(error)}`, { cause: error });
  }
  const dependencies = new Map<string, boolean>();
  for (const name of names) dependencies.set(name, await hasPackage(cwd, name));
  return dependencies;
}

/** Searches the parent directories too, as Node.js does. */
function hasPackage(directory: string, name: string): Promise<boolean> {
  const parent = path.dirname(directory);
  return checkReadable(path.join(directory, 'node_modules', name)).then(
    () => true,
    () => parent !== directory && hasPackage(parent, name),
  );
}

async function isExecutable(file: string): Promise<boolean> {
  try {
    await fs.access(file, fs.constants.X_OK);
    return (await fs.stat(file)).isFile();
  } catch {
    return false;
  }
}
