/** A node's hints name the flags of `serve`. An application has no flags, so this module names its options and variables instead. */

import { createLogger, type Logger } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';

/** How an application sets each flag, without the flag's dashes. */
export type SettingNames = Readonly<Record<string, string>>;

const VARIABLES = { address: 'DQLITE_ADDRESS', join: 'DQLITE_JOIN', 'secret-file': 'DQLITE_SECRET_FILE' };
const OPTIONS = {
  bind: 'bind',
  id: 'id',
  new: 'new',
  insecure: 'insecure',
  'plain-text-until': 'plainTextUntil',
  'tls-ca': 'tls.ca',
  'tls-member-ca': 'tls.memberCa',
  archive: 'archive',
  'archive-days': 'archive.days',
  'archive-ignore': 'archive.ignore',
  http: 'http.address',
  'http-token-file': 'http.tokens',
};

const optionNames = (format: (option: string) => string): SettingNames =>
  Object.fromEntries(Object.entries(OPTIONS).map(([flag, option]) => [flag, format(option)]));

export const EMBED_SETTINGS: SettingNames = {
  ...optionNames(option => `node.${option}`),
  ...VARIABLES,
  http: 'DQLITE_HTTP',
  'http-token-file': 'DQLITE_HTTP_TOKEN_FILE',
};

export const DRIVER_SETTINGS: SettingNames = {
  ...optionNames(option => `the option ${option}`),
  ...VARIABLES,
  insecure: 'DQLITE_INSECURE=1',
};

/** Matches a command, whose flags must stay, or a flag with its alternatives in parentheses. A value may be in between. */
const COMMAND_OR_FLAG = /dqlite-node [a-z][^"]*|--([a-z-]+)(?:( \S+)? \([^()/]*\))?/g;
/** Matches the article of "the option" where the text already had a determiner before the flag. */
const SECOND_ARTICLE = /(?<=\b(?:the|its|own) )the (?=option )/g;
const MANUAL_BOOTSTRAP = /^a new cluster must be bootstrapped: .*/;
const AUTOMATIC_BOOTSTRAP =
  'start the application on every machine in the join list: the cluster is then bootstrapped automatically';

export function renameSettings(text: string, names: SettingNames): string {
  return text
    .replace(MANUAL_BOOTSTRAP, AUTOMATIC_BOOTSTRAP)
    .replaceAll(COMMAND_OR_FLAG, (match, flag = '', value = '') => (flag in names ? `${names[flag]}${value}` : match))
    .replaceAll(SECOND_ARTICLE, '');
}

/** Returns a logger that renames the settings in messages and hints. */
export function loggerWithSettingNames(logger: Logger, names: SettingNames): Logger {
  return createLogger(level => (fields: { readonly hint?: unknown }, message) => {
    const { hint } = fields;
    const renamed = typeof hint === 'string' ? { ...fields, hint: renameSettings(hint, names) } : fields;
    logger[level](renamed, renameSettings(message, names));
  });
}

/** Renames the settings in the hint of a DqliteError. Returns the same error. */
export function errorWithSettingNames(error: unknown, names: SettingNames): unknown {
  if (!(error instanceof DqliteError) || error.hint === undefined) return error;
  return Object.assign(error, { hint: renameSettings(error.hint, names) });
}
