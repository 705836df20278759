/** Parses command lines. */

import { parseArgs, type ParseArgsConfig } from 'node:util';
import { parseTime } from '../base/host/index.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';

export class UsageError extends Error {
  override readonly name = 'UsageError';
}

/** Thrown if nothing names a cluster, so that the message can point to a development node. */
export class MissingServerError extends UsageError {}

/** Thrown if the command line contains `--help`, so that the usage is printed instead of running the command. */
export class HelpRequest extends Error {}

type Options = NonNullable<ParseArgsConfig['options']>;

type Values<O extends Options> = ReturnType<typeof parseArgs<{ options: O; strict: true }>>['values'];

/** Parses options and positional arguments. Throws UsageError or HelpRequest. */
export function readArguments<O extends Options>(
  args: string[],
  options: O,
  allowPositionals = true,
): { readonly values: Values<O>; readonly positionals: readonly string[] } {
  const all: O = { ...options, help: { type: 'boolean', short: 'h' } };
  let parsed;
  try {
    parsed = parseArgs({ args, options: all, strict: true, allowPositionals });
  } catch (error) {
    throw new UsageError(shortenParserError(messageOf(error), Object.keys(all)));
  }
  if ('help' in parsed.values) throw new HelpRequest();
  return parsed;
}

function shortenParserError(message: string, names: readonly string[]): string {
  const [, unknown] = /^Unknown option '(.*?)'/s.exec(message) ?? [];
  const long = names.map(name => `--${name}`);
  if (unknown !== undefined) return `unknown option ${unknown}${didYouMean(unknown, long)}`;
  const [, word] = /^Unexpected argument '(.*?)'\. /s.exec(message) ?? [];
  if (word !== undefined) return `unexpected argument "${word}"`;
  const [, option] = /^Option '(?:-\w, )?(-[-\w]+)/.exec(message) ?? [];
  if (option === undefined) return message;
  if (message.includes('does not take an argument')) return `${option} does not take a value`;
  return `${option} requires a value${message.includes('ambiguous') && long.includes(option) ? `; if it starts with a dash, write ${option}=VALUE` : ''}`;
}

/** Returns `: did you mean X?` if a name is similar, or else an empty string. */
export function didYouMean(word: string, names: readonly string[]): string {
  const [closest] = names
    .map(name => ({ name, distance: editDistance(word, name) }))
    .filter(({ name, distance }) => distance <= Math.max(1, Math.floor(name.length / 3)))
    .toSorted((a, b) => a.distance - b.distance);
  return closest === undefined ? '' : `: did you mean ${closest.name}?`;
}

/** The edit distance between two words, counting insertions, deletions, substitutions and transpositions. */
function editDistance(a: string, b: string): number {
  const rows = [Array.from({ length: b.length + 1 }, (_, j) => j)];
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j <= b.length; j++) {
      const isSame = a[i - 1] === b[j - 1];
      let least = Math.min(rows[i - 1]![j]! + 1, row[j - 1]! + 1, rows[i - 1]![j - 1]! + (isSame ? 0 : 1));
      const isSwap = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      if (isSwap) least = Math.min(least, rows[i - 2]![j - 2]! + 1);
      row.push(least);
    }
    rows.push(row);
  }
  return rows[a.length]![b.length]!;
}

/** Returns a whole number in a range; undefined if the option is missing. Throws UsageError. */
export function numberOption(
  name: string,
  text: string | undefined,
  [min, max]: readonly [min: number, max: number],
): number | undefined {
  if (text === undefined) return undefined;
  const value = Number(text);
  if (!/^\d+$/.test(text) || value < min || value > max) {
    throw new UsageError(`--${name} must be an integer from ${min} to ${max}, not "${text}"`);
  }
  return value;
}

/** Calls `parse`, and converts any DqliteError that it throws to a UsageError. */
export function withUsageErrors<T>(parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    throw error instanceof DqliteError ? new UsageError(error.message) : error;
  }
}

/** Throws UsageError if the option is missing or empty. */
export function requiredOption(name: string, text: string | undefined): string {
  if (text === undefined || text === '') throw new UsageError(`--${name} is required`);
  return text;
}

/** Throws UsageError unless the value is one of the choices. */
export function choiceOption<T extends string>(name: string, text: string, choices: readonly T[]): T {
  if (choices.includes(text as T)) return text as T;
  throw new UsageError(`--${name} must be one of ${choices.join(', ')}, not "${text}"`);
}

/** Parses a time. Throws UsageError. */
export function timeOption(name: string, text: string): Date {
  return withUsageErrors(() => parseTime(text, `--${name}`));
}

/** Returns a 64-bit id. Throws UsageError. */
export function idOption(name: string, text: string, min: bigint): bigint {
  const value = /^(\d+|0x[0-9a-fA-F]+)$/.test(text) ? BigInt(text) : -1n;
  if (value < min || value >= 1n << 64n) {
    throw new UsageError(`--${name} must be a number from ${min} to 2^64 - 1, not "${text}"`);
  }
  return value;
}

/** Returns one positional argument for each name. Throws UsageError if there are too few or too many. */
export function positionalArguments<const Names extends readonly string[]>(
  words: readonly string[],
  names: Names,
): { [Position in keyof Names]: string } {
  const missing = names.slice(words.length);
  if (missing.length > 0) throw new UsageError(`missing ${missing.map(name => `<${name}>`).join(' ')}`);
  if (words.length > names.length) throw new UsageError(`unexpected argument "${words[names.length]}"`);
  const empty = words.indexOf('');
  if (empty >= 0) throw new UsageError(`<${names[empty]}> is empty`);
  return words as { [Position in keyof Names]: string };
}
