/** The environment variables of the hook. */

import { fileURLToPath } from 'node:url';
import { optional, type Environment } from '../lib/environment.ts';

const DEFAULT_AGE_S = 60;
const MAX_AGE_S = 7 * 24 * 3600;

/** Returns the maximum age of published files in milliseconds, or undefined if they are off. Throws TypeError. */
export function fileAgeOf(env: Environment): number | undefined {
  const text = optional(env, 'DQLITE_FILE_AGE') ?? String(DEFAULT_AGE_S);
  if (text === 'off') return undefined;
  if (/^[1-9]\d*$/.test(text) && Number(text) <= MAX_AGE_S) return 1000 * Number(text);
  throw new TypeError(`DQLITE_FILE_AGE must be "off" or a number of seconds from 1 to ${MAX_AGE_S}, not "${text}"`);
}

/** Returns the option for NODE_OPTIONS that loads the hook. Unlike `--import`, it reaches every worker thread. */
export const hookOption = (): string =>
  `--require ${JSON.stringify(fileURLToPath(new URL('./hook/index.js', import.meta.url)))}`;

/** Returns the comma-separated entries of a variable. */
export const listOf = (env: Environment, name: string): string[] =>
  (optional(env, name) ?? '')
    .split(',')
    .map(entry => entry.trim())
    .filter(entry => entry !== '');
