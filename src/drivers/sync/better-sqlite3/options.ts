/** Validates options. */

export type Options = Readonly<Record<string, unknown>>;

export function optionsOf(given: unknown): Options {
  if (given === null || given === undefined) return {};
  if (typeof given !== 'object') throw new TypeError('options must be an object');
  return given as Options;
}

/** Returns the `attached` option, which names the database to copy. */
export function attachedName(given: unknown): string {
  const { attached = 'main' } = optionsOf(given);
  if (typeof attached === 'string' && attached !== '') return attached;
  throw new TypeError('the "attached" option must be a database name');
}

/** Returns false if the option is omitted. */
export function booleanOption(options: Options, name: string): boolean {
  if (!(name in options)) return false;
  const value = options[name];
  if (typeof value !== 'boolean') throw new TypeError(`the "${name}" option must be a boolean`);
  return value;
}
