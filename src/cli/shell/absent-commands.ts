/** sqlite3 commands that can appear in scripts, but are ignored or unsupported here. */

import { DqliteError } from '../../base/lib/errors.ts';

/** These only affect sqlite3's timeouts and diagnostic output. */
const WITHOUT_EFFECT: ReadonlySet<string> = new Set(
  'auth binary changes crlf dbconfig echo eqp explain limit log progress prompt scanstats stats timeout trace width'.split(
    ' ',
  ),
);

const EXPORT = 'use "dqlite-node export -s SERVER DATABASE FILE" to save a database to a file';
const IMPORT = 'use "dqlite-node import -s SERVER DATABASE FILE" to load a database file';
const OWN_SHELL = 'use your system shell instead';

const OTHER_WAYS: Readonly<Record<string, string>> = {
  backup: EXPORT,
  clone: EXPORT,
  save: EXPORT,
  restore: IMPORT,
  connection: 'use .open to switch to another database',
  cd: OWN_SHELL,
  shell: OWN_SHELL,
  system: OWN_SHELL,
  fullschema: 'use .schema for the schema, and .dump for the ANALYZE statistics',
  show: 'use PRAGMA statements to show the database settings',
  load: 'loadable extensions are not supported',
  parameter: 'write the parameter values directly in the SQL',
};

/** Returns whether an sqlite3 command is ignored here. Throws DqliteError if it is unsupported. */
export function isWithoutEffect(command: string): boolean {
  if (Object.hasOwn(OTHER_WAYS, command)) {
    throw new DqliteError('USAGE', `.${command} is not supported`, { hint: OTHER_WAYS[command] });
  }
  return WITHOUT_EFFECT.has(command);
}
