/**
 * The Node.js options with which threads start. By default a thread inherits the process's options, and so reruns the
 * modules loaded with `--import`. That fails if one listens on a port, and repeats any other side effects.
 */

import { messageOf } from '../lib/errors.ts';
import { errorCodeOf } from './system-text.ts';

/** How Node.js was started: `process.execArgv` and `process.env`. */
export interface NodejsOptions {
  readonly execArgv: readonly string[];
  readonly env: NodeJS.ProcessEnv;
}

/** Options that load modules, or name a file that may do so. */
const MODULE_LOADING_OPTIONS =
  /^(?:--(?:import|require|loader|experimental-loader|experimental-config-file|experimental-default-config-file)|-r)$/;
/** An option that applies only to source code passed as a string. A worker thread starts from a file and rejects it. */
const INPUT_TYPE_OPTION = '--input-type';
/** Matches the loaders of Yarn Plug'n'Play, which threads must keep in order to resolve packages. */
const PNP_LOADER = /(?:^|[/\\])\.pnp\.(?:c?js|loader\.mjs)$/;

/**
 * Returns the NODE_OPTIONS words for a thread: the process's options without those that load modules. Returns undefined if
 * there are none to remove, so that the thread can inherit them all. It uses NODE_OPTIONS because a thread's `execArgv`
 * rejects V8 options, which are process-wide anyway.
 */
export function threadOptions({ execArgv, env }: NodejsOptions): string[] | undefined {
  const given = [...parseOptions(splitWords(env['NODE_OPTIONS'] ?? '')), ...parseOptions(execArgv)];
  const kept = given.filter(
    ({ name, value }) => name !== INPUT_TYPE_OPTION && (!MODULE_LOADING_OPTIONS.test(name) || isPnpLoader(value)),
  );
  if (kept.length === given.length) return undefined;
  return kept.filter(({ name }) => process.allowedNodeEnvironmentFlags.has(name)).map(formatOption);
}

/** Removes the process-wide option that made a worker fail to start. Returns undefined if the error has another cause. */
export function withoutRejectedOption(options: readonly string[], error: unknown): string[] | undefined {
  if (errorCodeOf(error) !== 'ERR_WORKER_INVALID_EXEC_ARGV') return undefined;
  const named = new Set(messageOf(error).match(/--?[\w-]+/g));
  const others = options.filter(option => !named.has(/^[\w-]+/.exec(option)![0]));
  return others.length < options.length ? others : undefined;
}

interface Option {
  /** The name alone, normalized to use `-`. Node.js also accepts `_`. */
  readonly name: string;
  readonly value: string | undefined;
}

/** Groups words into options. A word that does not begin with `-` is the value of the preceding option. */
function parseOptions(words: readonly string[]): Option[] {
  const options: Option[] = [];
  for (const word of words) {
    const last = options.at(-1);
    if (!word.startsWith('-')) {
      if (last !== undefined) options[options.length - 1] = { ...last, value: word };
      continue;
    }
    const [, name, value] = /^([^=]*)(?:=(.*))?$/s.exec(word)!;
    options.push({ name: name!.replaceAll('_', '-'), value });
  }
  return options;
}

const isPnpLoader = (value: string | undefined): boolean => value !== undefined && PNP_LOADER.test(value);

/** Splits NODE_OPTIONS at spaces outside double quotes. Inside them, a backslash escapes `"` and `\`. */
function splitWords(text: string): string[] {
  const words = text.match(/(?:[^ "]|"(?:[^"\\]|\\.)*"?)+/gs) ?? [];
  return words.map(word =>
    word.replaceAll(/"((?:[^"\\]|\\.)*)"?/gs, (_, inner: string) => inner.replaceAll(/\\(.)/gs, '$1')),
  );
}

function formatOption({ name, value }: Option): string {
  if (value === undefined) return name;
  // Only long options accept the `name=value` form.
  const text = `"${value.replaceAll(/["\\]/g, '\\$&')}"`;
  return name.startsWith('--') ? `${name}=${text}` : `${name} ${text}`;
}
