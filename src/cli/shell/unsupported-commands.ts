/** sqlite3 commands that can appear in scripts, but are ignored or unsupported here. */

import { DqliteError } from '../../base/lib/errors.ts';

/** Commands that are ignored, because they only affect sqlite3's timeouts and diagnostic output. */
const IGNORED: ReadonlySet<string> = new Set(
  'auth binary changes crlf dbconfig echo eqp explain limit log progress prompt scanstats stats timeout trace width'.split(
    ' ',
  ),
);

const EXPORT_HINT = 'use "dqlite-node export -s SERVER DATABASE FILE" to save a database to a file';
const IMPORT_HINT = 'use "dqlite-node import -s SERVER DATABASE FILE" to load a database file';
const USE_SYSTEM_SHELL = 'use your system shell instead';

const ALTERNATIVES: Readonly<Record<string, string>> = {
  backup: EXPORT_HINT,
  clone: EXPORT_HINT,
  save: EXPORT_HINT,
  restore: IMPORT_HINT,
  connection: 'use .open to switch to another database',
  cd: USE_SYSTEM_SHELL,
  shell: USE_SYSTEM_SHELL,
  system: USE_SYSTEM_SHELL,
  fullschema: 'use .schema for the schema, and .dump for the ANALYZE statistics',
  show: 'use PRAGMA statements to show the database settings',
  load: 'loadable extensions are not supported',
  parameter: 'write the parameter values directly in the SQL',
};

/** Returns whether an sqlite3 command is ignored here. Throws DqliteError if it is unsupported. */
export function isIgnoredCommand(command: string): boolean {
  if (Object.hasOwn(ALTERNATIVES, command)) {
    throw new DqliteError('USAGE', `.${command} is not supported`, { hint: ALTERNATIVES[command] });
  }
  return IGNORED.has(command);
}
