/** Parses and validates script options in the same way as the CLI. */

import type { ParseArgsConfig } from 'node:util';
import { HelpRequest, readArguments, UsageError } from '../src/cli/usage.ts';

type Options = NonNullable<ParseArgsConfig['options']>;

export interface ScriptArguments<O extends Options> {
  readonly values: ReturnType<typeof readArguments<O>>['values'];
  readonly positionals: readonly string[];
}

/** Prints the usage and exits if help is requested (code 0) or the arguments are invalid (code 2). */
export function scriptArguments<O extends Options>(
  options: O,
  usage: string,
  allowPositionals = false,
): ScriptArguments<O> {
  return orUsage(usage, () => readArguments(process.argv.slice(2), options, allowPositionals));
}

/** Returns what `read` returns. After a HelpRequest or a UsageError, prints the usage and exits with 0 or 2. */
export function orUsage<T>(usage: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (error instanceof HelpRequest) {
      console.log(usage);
      process.exit(0);
    }
    if (!(error instanceof UsageError)) throw error;
    console.error(`${error.message}\n\n${usage}`);
    process.exit(2);
  }
}

/** Parses `--seconds`, which may be a fraction. Throws UsageError. */
export function secondsOption(text: string | undefined, byDefault: number): number {
  const value = Number(text ?? byDefault);
  if (value > 0 && value <= 3600) return value;
  throw new UsageError(`--seconds must be a number above 0, up to 3600, not "${text}"`);
}
