/** Validates the options objects that applications pass to the better-sqlite3 API. */

export type RawOptions = Readonly<Record<string, unknown>>;

export function checkedOptions(options: unknown): RawOptions {
  if (options === null || options === undefined) return {};
  if (typeof options !== 'object') throw new TypeError('options must be an object');
  return options as RawOptions;
}

/** Returns the `attached` option, which names the database to copy. */
export function attachedOption(options: unknown): string {
  const { attached = 'main' } = checkedOptions(options);
  if (typeof attached === 'string' && attached !== '') return attached;
  throw new TypeError('the "attached" option must be a database name');
}

/** Returns false if the option is omitted. */
export function booleanOption(options: RawOptions, name: string): boolean {
  if (!(name in options)) return false;
  const value = options[name];
  if (typeof value !== 'boolean') throw new TypeError(`the "${name}" option must be a boolean`);
  return value;
}
