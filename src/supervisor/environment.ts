/** Reads the environment variables that configure `dqlite-node/register`, and adds the hook to NODE_OPTIONS. */

import { fileURLToPath } from 'node:url';
import { readEnvOptional, type Environment } from '../base/lib/environment.ts';

const DEFAULT_MAX_AGE_SECONDS = 60;
const FILE_AGE_LIMIT_SECONDS = 7 * 24 * 3600;

/** Returns the maximum age of published files in milliseconds, or undefined if publishing is off. Throws TypeError. */
export function maxFileAgeOf(env: Environment): number | undefined {
  const text = readEnvOptional(env, 'DQLITE_FILE_AGE') ?? String(DEFAULT_MAX_AGE_SECONDS);
  if (text === 'off') return undefined;
  if (/^[1-9]\d*$/.test(text) && Number(text) <= FILE_AGE_LIMIT_SECONDS) return 1000 * Number(text);
  throw new TypeError(
    `DQLITE_FILE_AGE must be "off" or a number of seconds from 1 to ${FILE_AGE_LIMIT_SECONDS}, not "${text}"`,
  );
}

/** Whether deleting a replicated file deletes its database. Throws TypeError. */
export function isDeleteAllowed(env: Environment): boolean {
  const text = readEnvOptional(env, 'DQLITE_ALLOW_DELETE') ?? '0';
  if (text === '0' || text === '1') return text === '1';
  throw new TypeError(`DQLITE_ALLOW_DELETE must be 0 or 1, not "${text}"`);
}

/** Returns the option for NODE_OPTIONS that loads the hook. Unlike `--import`, it reaches every worker thread. */
export const hookRequireFlag = (): string =>
  `--require ${JSON.stringify(fileURLToPath(new URL('./hook/index.js', import.meta.url)))}`;

/** Returns `env` with the hook in NODE_OPTIONS. An `env` without the replication variables, as in a sandbox, is left unchanged. */
export function envWithHook(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  const { NODE_OPTIONS: options = '', DQLITE_REPLICATE: databases, DQLITE_REPLICATE_SERVICE: files } = env;
  if (!(databases || files) || options.includes(hookRequireFlag())) return env;
  const all: NodeJS.ProcessEnv = {};
  // oxlint-disable-next-line guard-for-in -- Node.js passes on inherited properties too
  for (const name in env) all[name] = env[name];
  return { ...all, NODE_OPTIONS: `${options} ${hookRequireFlag()}`.trim() };
}

/** Returns the comma-separated entries of a variable. */
export const envList = (env: Environment, name: string): string[] =>
  (readEnvOptional(env, name) ?? '')
    .split(',')
    .map(entry => entry.trim())
    .filter(entry => entry !== '');
