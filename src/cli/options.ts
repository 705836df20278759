/**
 * Option tables. One row defines an option's name, value, valid range and help text:
 *
 *     'min-rows': integer(0)`show only the commits that changed at least N rows`,
 *
 * The help text is a template so that it can span lines. `optionsHelp` wraps it.
 */

import { durationOption, sizeOption, type DurationName } from './units.ts';
import { choiceOption, numberOption, readArguments, UsageError } from './usage.ts';

export interface Option<Value> {
  readonly type: 'string' | 'boolean';
  readonly short?: string;
  readonly multiple?: boolean;
  /** The name of the value in the help text, such as FILE. */
  readonly placeholder?: string;
  /** The help text. If it is empty, the option is accepted but not listed. */
  readonly help: string;
  readonly section?: string;
  /** Parses the option's value. Throws UsageError. */
  readonly parse?: (name: string, text: string) => Value;
}

type AnyOptionTable = Readonly<Record<string, Option<unknown>>>;

/** The parsed option values. An option that is not on the command line is undefined. */
export type OptionValues<T extends AnyOptionTable> = {
  readonly [Name in keyof T]?: (T[Name] extends Option<infer Value> ? Value : never) | undefined;
};

/** The type of an option table that parses to `V`. Exported tables need this explicit annotation. */
export type OptionTable<V> = { readonly [Name in keyof V]-?: Option<Exclude<V[Name], undefined>> };

type OptionBuilder<Value> = (help: TemplateStringsArray, ...inserted: readonly (string | number)[]) => Option<Value>;

function optionBuilder<Value>(option: Omit<Option<Value>, 'help'>): OptionBuilder<Value> {
  return (help, ...inserted) => ({ ...option, help: String.raw(help, ...inserted) });
}

export function customOption<Value>(
  placeholder: string,
  parse: (name: string, text: string) => Value,
): OptionBuilder<Value> {
  return optionBuilder({ type: 'string', placeholder, parse });
}

export const flag: OptionBuilder<boolean> = optionBuilder({ type: 'boolean' });

export const text = (placeholder: string): OptionBuilder<string> => optionBuilder({ type: 'string', placeholder });

export const repeated = (placeholder: string): OptionBuilder<string[]> =>
  optionBuilder({ type: 'string', placeholder, multiple: true });

export const integer = (min: number, max: number = Number.MAX_SAFE_INTEGER): OptionBuilder<number> =>
  customOption('N', (name, value) => numberOption(name, value, [min, max])!);

/** A duration option. Its value, `min` and `max` use the unit in the option's name, such as seconds for `--hold-seconds`. */
export const duration = (min: number, max: number): OptionBuilder<number> =>
  customOption('DURATION', (name, value) => durationOption(name as DurationName, value, [min, max])!);

export const size: OptionBuilder<number> = customOption('SIZE', sizeOption);

export const choice = <Word extends string>(placeholder: string, words: readonly Word[]): OptionBuilder<Word> =>
  customOption(placeholder, (name, value) => choiceOption(name, value, words));

/** Returns the table with its options placed under `heading` in the help. */
export function section<T extends AnyOptionTable>(heading: string, table: T): T {
  return Object.fromEntries(
    Object.entries(table).map(([name, option]) => [name, { section: heading, ...option }]),
  ) as T;
}

/** Parses options and positional arguments. Throws UsageError or HelpRequest. */
export function parseArguments<T extends AnyOptionTable>(
  args: string[],
  table: T,
  allowPositionals = true,
): { readonly values: OptionValues<T>; readonly positionals: readonly string[] } {
  const { values, positionals } = readArguments<AnyOptionTable>(args, table, allowPositionals);
  const entries = Object.entries(values).map(([name, value]) => {
    const { parse } = table[name]!;
    return [name, parse === undefined ? value : parse(name, value as string)];
  });
  return { values: Object.fromEntries(entries) as OptionValues<T>, positionals };
}

/** Parses a command line that takes only options. Throws UsageError or HelpRequest. */
export const parseOptions = <T extends AnyOptionTable>(args: string[], table: T): OptionValues<T> =>
  parseArguments(args, table, false).values;

/** Throws UsageError if one of the `dependent` options is given without `required`. */
export function checkDependentOptions<V extends object>(
  values: V,
  required: keyof V & string,
  dependent: string[],
): void {
  const given = dependent.find(name => values[name as keyof V] !== undefined);
  if (given !== undefined && values[required] === undefined) throw new UsageError(`--${given} requires --${required}`);
}

const HELP_COLUMN = 27;
/** Matches as many words as fit between `HELP_COLUMN` and column 120. */
const HELP_LINE = /\S.{0,92}(?= |$)/g;

/** Returns the list of options for `--help`. */
export function optionsHelp(table: AnyOptionTable): string {
  const lines: string[] = [];
  let heading: string | undefined;
  for (const [name, { short, placeholder = '', help, section }] of Object.entries(table)) {
    if (help === '') continue;
    if (section !== heading) lines.push('', `${section}:`);
    heading = section;
    let label = `  ${short === undefined ? '' : `-${short}, `}--${name} ${placeholder}`.trimEnd();
    for (const line of help.replaceAll(/\s+/g, ' ').match(HELP_LINE)!) {
      if (label.length >= HELP_COLUMN) lines.push(label);
      lines.push((label.length >= HELP_COLUMN ? '' : label).padEnd(HELP_COLUMN) + line);
      label = '';
    }
  }
  return lines.join('\n').replace(/^\n/, '');
}
