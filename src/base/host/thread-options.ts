/**
 * The options of Node.js with which threads start. By default a thread inherits those of the process, and runs again
 * what the program loads with `--import`. That fails if it listens on a port, and doubles whatever else it does.
 */

import { messageOf } from '../lib/errors.ts';
import { codeOf } from './system-text.ts';

/** How Node.js was started: `process.execArgv` and `process.env`. */
export interface NodeProcessOptions {
  readonly execArgv: readonly string[];
  readonly env: NodeJS.ProcessEnv;
}

/** Options that load modules, or name a file that may do so. */
const LOADS =
  /^(?:--(?:import|require|loader|experimental-loader|experimental-config-file|experimental-default-config-file)|-r)$/;
/** With this option the program is a text. A thread, which starts with a file, refuses it. */
const IS_TEXT = '--input-type';
/** Yarn's Plug'n'Play finds packages only with these modules, in threads too. */
const RESOLVES_PACKAGES = /(?:^|[/\\])\.pnp\.(?:c?js|loader\.mjs)$/;

/**
 * Returns the options for a thread, as words of NODE_OPTIONS: those of the process that load no modules. Undefined: there
 * are no others, and the thread can inherit them. The command line of a thread refuses options of V8, which hold for the
 * whole process anyway.
 */
export function threadOptions({ execArgv, env }: NodeProcessOptions): string[] | undefined {
  const given = [...optionsIn(wordsOf(env['NODE_OPTIONS'] ?? '')), ...optionsIn(execArgv)];
  const kept = given.filter(({ name, value }) => name !== IS_TEXT && (!LOADS.test(name) || findsPackages(value)));
  if (kept.length === given.length) return undefined;
  return kept.filter(({ name }) => process.allowedNodeEnvironmentFlags.has(name)).map(quoted);
}

/**
 * Returns the options without the one that a thread has refused, because it holds for the whole process. Undefined: the
 * error has another cause.
 */
export function withoutRefused(options: readonly string[], refusal: unknown): string[] | undefined {
  if (codeOf(refusal) !== 'ERR_WORKER_INVALID_EXEC_ARGV') return undefined;
  const named = new Set(messageOf(refusal).match(/--?[\w-]+/g));
  const others = options.filter(option => !named.has(/^[\w-]+/.exec(option)![0]));
  return others.length < options.length ? others : undefined;
}

interface Option {
  /** Without a value, and with `-` for `_`, which Node.js takes too. */
  readonly name: string;
  readonly value: string | undefined;
}

/** A word that does not begin with `-` is the value of the option before it. */
function optionsIn(words: readonly string[]): Option[] {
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

const findsPackages = (value: string | undefined): boolean => value !== undefined && RESOLVES_PACKAGES.test(value);

/** The words of NODE_OPTIONS: blanks separate them, except in double quotes, where `\` stands before `"` and `\`. */
function wordsOf(text: string): string[] {
  const words = text.match(/(?:[^ "]|"(?:[^"\\]|\\.)*"?)+/gs) ?? [];
  return words.map(word =>
    word.replaceAll(/"((?:[^"\\]|\\.)*)"?/gs, (_, inner: string) => inner.replaceAll(/\\(.)/gs, '$1')),
  );
}

function quoted({ name, value }: Option): string {
  if (value === undefined) return name;
  // Only long names take `=`.
  const text = `"${value.replaceAll(/["\\]/g, '\\$&')}"`;
  return name.startsWith('--') ? `${name}=${text}` : `${name} ${text}`;
}
