/** Commands of sqlite3 that scripts may have, although there is nothing to do for them here, or another way. */

import { DqliteError } from '../../lib/errors.ts';

/** They change how sqlite3 waits, or what it prints beside results. */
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
  parameter: 'put the values directly in the SQL',
};

/** Returns whether a word is a command of sqlite3 that has no effect here. Throws DqliteError if there is another way. */
export function isWithoutEffect(command: string): boolean {
  if (Object.hasOwn(OTHER_WAYS, command)) {
    throw new DqliteError('USAGE', `.${command} is not supported`, { hint: OTHER_WAYS[command] });
  }
  return WITHOUT_EFFECT.has(command);
}
