/**
 * A user sets the same thing with a flag, a variable or an option, depending on the entry point. A hint names it by a key, and this
 * module returns the name that the user of the current thread's entry point knows.
 */

/** `api` is `Node.start` and the client. `driver` includes the hook. */
export type EntryPoint = 'api' | 'command' | 'embed' | 'driver';

interface Names {
  readonly option: string;
  /** The variables, where an entry point reads one. */
  readonly embed?: string;
  readonly driver?: string;
}

const withVariable = (option: string, variable: string): Names => ({ option, embed: variable, driver: variable });

/** The keys are the flags of `serve`. */
export type SettingKey =
  | 'address'
  | 'join'
  | 'secret-file'
  | 'archive'
  | 'insecure'
  | 'http'
  | 'http-token-file'
  | 'bind'
  | 'id'
  | 'new'
  | 'plain-text-until'
  | 'archive-days'
  | 'archive-ignore'
  | 'max-database-bytes';

const SETTINGS: Readonly<Record<SettingKey, Names>> = {
  address: withVariable('address', 'DQLITE_ADDRESS'),
  join: withVariable('join', 'DQLITE_JOIN'),
  'secret-file': withVariable('secretFile', 'DQLITE_SECRET_FILE'),
  archive: withVariable('archive', 'DQLITE_ARCHIVE'),
  insecure: { option: 'insecure', driver: 'DQLITE_INSECURE=1' },
  http: { option: 'http.address', embed: 'DQLITE_HTTP' },
  'http-token-file': { option: 'http.tokens', embed: 'DQLITE_HTTP_TOKEN_FILE' },
  bind: { option: 'bind' },
  id: { option: 'id' },
  new: { option: 'new' },
  'plain-text-until': { option: 'plainTextUntil' },
  'archive-days': { option: 'archive.days' },
  'archive-ignore': { option: 'archive.ignore' },
  'max-database-bytes': { option: 'engine.maxDatabaseBytes' },
};

let current: EntryPoint = 'api';

export const currentEntryPoint = (): EntryPoint => current;

/** Call this only on a thread that the entry point owns. The threads that it starts afterwards inherit the choice. */
export function useEntryPoint(entryPoint: EntryPoint): void {
  current = entryPoint;
}

/** Returns a setting's name, with its value if one is given. The result is a whole noun phrase, so no article may precede it. */
export function setting(key: SettingKey, value?: string): string {
  if (current === 'command') return value === undefined ? `--${key}` : `--${key} ${value}`;
  const names = SETTINGS[key];
  const variable = current === 'api' ? undefined : names[current];
  if (variable !== undefined) return value === undefined ? variable : `${variable}=${value}`;
  const option = current === 'embed' ? `node.${names.option}` : `the option ${names.option}`;
  return value === undefined ? option : `${option} set to ${value}`;
}

/** Advises raising these options of the client. A drop-in driver has only `timeout` in their place. */
export const longerTimeoutAdvice = (options: string): string =>
  current === 'driver' ? 'open the database with a longer timeout' : `raise ${options}`;
