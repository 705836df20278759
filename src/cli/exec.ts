/** `dqlite-node exec`: runs an application's administration tool on its replicated databases. */

import { spawn } from 'node:child_process';
import fs from 'node:fs';
import { constants } from 'node:os';
import path from 'node:path';
import { createTemporaryDirectory, type Logger } from '../base/host/index.ts';
import { readEnvStrict, readEnvOptional } from '../base/lib/environment.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import { pathWithShim, envWithHook, repairFiles } from '../supervisor/index.ts';
import { DEFAULT_DIRECTORY } from '../node/startup/default-directory.ts';
import { flag, text, optionsHelp, parseArguments } from './options.ts';
import { printErrorText } from './print.ts';
import { parseEndpoint, probeEndpoint, spawnFailure } from '../supervisor/process/index.ts';
import { withUsageErrors, UsageError } from './usage.ts';

const OPTIONS = {
  dir: text('PATH')`data directory of "dqlite-node run" (or DQLITE_DIRECTORY; default: dqlite-data)`,
  repair: flag`update the replicated files, delay the application's start, and commit the command's changes`,
};

export const USAGE: string = `dqlite-node exec [--dir <path>] [--repair] -- <command...>

Runs a command, such as an application's administration tool, with the databases and settings of the "dqlite-node run"
on this machine. The application can keep running. The exit code is the command's.

Databases work on any machine. Run a tool that uses files of --replicate-files on the active machine: on a standby, it
cannot change them or read outdated ones. If a broken file keeps the application from starting, use --repair on any machine.

    dqlite-node exec -- npm run reset-password
    dqlite-node exec --repair -- vi data/settings.json

${optionsHelp(OPTIONS)}

Set the application's environment variables here too, and DQLITE_SECRET if the supervisor has its secret there.`;

interface ExecSettings {
  /** The supervisor's DQLITE_* variables for the application, without the secret. */
  readonly env: Readonly<Record<string, string>>;
  readonly needsSecret: boolean;
}

/** Variables that `exec` always takes from the supervisor. `exec.json` omits unlisted ones: they may be secret. */
const SUPERVISOR_VARIABLES = /^DQLITE_(?:SUPERVISED|ADDRESS|JOIN|SECRET_FILE|REPLICATE\w*|LOCAL|FILE_AGE)$/;
/** The variables that come from the supervisor unless the caller's environment sets them. */
const OVERRIDABLE_VARIABLES = /^DQLITE_(?:ALLOW_DELETE|READS|SQLITE3_PACKAGES|WRITABLE_SCHEMA)$/;

const settingsFile = (directory: string): string => path.join(directory, 'exec.json');

/** Writes the settings file that `dqlite-node exec` reads. If `env` is undefined, removes the file. */
export function writeExecSettings(directory: string, env: NodeJS.ProcessEnv | undefined, logger: Logger): void {
  const file = settingsFile(directory);
  try {
    if (env === undefined) return fs.rmSync(file, { force: true });
    const shared = Object.entries(env).filter(
      ([name]) => SUPERVISOR_VARIABLES.test(name) || OVERRIDABLE_VARIABLES.test(name),
    );
    const settings = { env: Object.fromEntries(shared), needsSecret: env['DQLITE_SECRET'] !== undefined };
    fs.writeFileSync(`${file}.new`, JSON.stringify(settings), { mode: 0o600 });
    fs.renameSync(`${file}.new`, file);
  } catch (error) {
    // Only warn: exiting because of a full disk would cost the cluster a voter.
    logger.warn({ reason: messageOf(error) }, '"dqlite-node exec" will not work until this supervisor restarts');
  }
}

/** Returns the environment for the command. Rejects with DqliteError unless a supervisor is ready in `directory`. */
async function loadEnvironment(directory: string): Promise<NodeJS.ProcessEnv> {
  const fail = (reason: string, hint: string): DqliteError =>
    new DqliteError('CONFIGURATION', `cannot use the data directory ${directory}: ${reason}`, { hint });
  const notReady = 'start "dqlite-node run" and wait for its first import, or name its data directory with --dir';
  let settings: ExecSettings;
  try {
    settings = JSON.parse(fs.readFileSync(settingsFile(directory), 'utf8')) as ExecSettings;
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (code === 'EACCES') throw fail(message, 'run this command as the user of "dqlite-node run"');
    throw fail(code === 'ENOENT' ? 'no supervisor is ready there' : message, notReady);
  }
  const address = settings.env['DQLITE_ADDRESS'] ?? '';
  const endpoint = parseEndpoint(address);
  if (endpoint !== undefined && !(await probeEndpoint(endpoint))) throw fail(`its node ${address} is down`, notReady);
  const secret = settings.needsSecret ? readEnvOptional(process.env, 'DQLITE_SECRET') : undefined;
  if (settings.needsSecret && secret === undefined)
    throw fail('DQLITE_SECRET is not set', 'set it to the value that "dqlite-node run" has');
  const own = Object.entries(process.env).filter(([name]) => !SUPERVISOR_VARIABLES.test(name));
  return envWithHook({
    ...settings.env,
    ...Object.fromEntries(own),
    DQLITE_DIRECTORY: directory,
    DQLITE_SECRET: secret,
  });
}

export async function run(args: string[]): Promise<number> {
  const end = args.includes('--') ? args.indexOf('--') : args.length;
  const { values, positionals } = parseArguments(args.slice(0, end), OPTIONS);
  const [program, ...words] = args.slice(end + 1);
  if (positionals.length > 0)
    throw new UsageError(`unexpected argument "${positionals[0]}": put -- before the command`);
  if (!program) throw new UsageError('missing the command, such as: -- npm run reset-password');
  const directory =
    values.dir ?? withUsageErrors(() => readEnvStrict(process.env, 'DQLITE_DIRECTORY')) ?? DEFAULT_DIRECTORY;
  const env = await loadEnvironment(path.resolve(directory));
  if (values.repair !== true) return runCommand(program, words, env);
  const service = env['DQLITE_REPLICATE_SERVICE'];
  if (service === undefined) throw new UsageError('--repair requires a supervisor with --replicate-files');
  return repairFiles(service, () => runCommand(program, words, env));
}

async function runCommand(program: string, words: readonly string[], env: NodeJS.ProcessEnv): Promise<number> {
  const shims = createTemporaryDirectory('dqlite-node-exec-');
  try {
    const PATH = pathWithShim(shims, env) ?? env['PATH'];
    const child = spawn(program, words, { env: { ...env, PATH }, stdio: 'inherit' });
    for (const signal of ['SIGTERM', 'SIGHUP', 'SIGINT'] as const) {
      // Forward signals, except SIGINT on a terminal, which sends Ctrl-C to the command itself.
      process.on(signal, () => (signal === 'SIGINT' && process.stdin.isTTY) || child.kill(signal));
    }
    return await new Promise(resolve => {
      child.once('exit', (code, signal) => resolve(code ?? 128 + constants.signals[signal!]));
      child.once('error', error => {
        const { code, text } = spawnFailure(program, error);
        printErrorText(`dqlite-node: the command ${text}`);
        resolve(code);
      });
    });
  } finally {
    fs.rmSync(shims, { recursive: true, force: true });
  }
}
