/** `dqlite-node watch`: prints the change feed of a database as JSON lines. */

import { Client, type ChangeEvent, type ChangesOptions } from '../client/index.ts';
import { checkDatabaseExists, AS_STORED } from '../client/internal.ts';
import { feedOptionsError } from '../protocol/feed-position.ts';
import { CONNECTION_OPTIONS } from './connection-options.ts';
import { clusterOrDevelopmentTargetOf, DEVELOPMENT_HELP } from './development.ts';
import { flag, repeated, text, optionsHelp, parseArguments } from './options.ts';
import { printNotice } from './print.ts';
import { writeLine } from './shell/io.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  table: repeated('NAME')`show only this table; can be repeated`,
  after: text('POSITION')`continue after the event with this "position" (default: start now)`,
  initial: flag`print all current rows first, unless the feed continues at --after`,
  ...CONNECTION_OPTIONS,
};

export const USAGE: string = `dqlite-node watch [-s <host:port,...>] <database> [--table <name>] [--after <position>] [--initial]

Prints the rows that each commit inserts, updates and deletes, as one line of JSON per event, until it is interrupted.
The first line has the starting position. If its node fails, the command continues on another one without losing changes.
${DEVELOPMENT_HELP}

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [database] = positionalArguments(positionals, ['database']);
  const { table: tables, after, initial } = values;
  if (tables?.includes('') === true) throw new UsageError('--table requires a name');
  const problem = feedOptionsError({ tables, after });
  if (problem !== undefined) throw new UsageError(problem.replace('"after"', '--after'));
  const { servers, host } = await clusterOrDevelopmentTargetOf(values);
  const db = await Client.connect({ servers, database }, host);
  try {
    await warnOfMissingTables(db, database, tables ?? []);
    const options = { tables, after, initial, integers: 'bigint', [AS_STORED]: true } as ChangesOptions;
    for await (const event of db.changes(options)) if (!(await writeLine(formatEvent(event)))) break;
  } finally {
    await db.close();
  }
  return 0;
}

/** Warns of unknown names, because a misspelled table would otherwise look like a table without changes. */
async function warnOfMissingTables(db: Client, database: string, tables: readonly string[]): Promise<void> {
  const absent = await checkDatabaseExists(db.cluster, database);
  if (absent !== undefined) return printNotice(`${absent.message} (${absent.hint}): waiting for it to be created`);
  for (const name of tables) {
    const table = await db.sql<{ root: number }>`
      SELECT rootpage AS root FROM sqlite_schema WHERE type IN ('table', 'view') AND name = ${name} COLLATE NOCASE`.first();
    if (table === undefined) printNotice(`${database} has no table "${name}": waiting for it to be created`);
    else if (table.root === 0) printNotice(`"${name}" is a view or a virtual table, so it has no changes`);
  }
}

/** Formats an event as JSON, in the same format as the server-sent events of the HTTP API. */
function formatEvent({ changes, ...event }: ChangeEvent): string {
  const rows = changes.map(change => ({ ...change, before: change.before ?? null, after: change.after ?? null }));
  return jsonOf({ ...event, changes: rows });
}

function jsonOf(value: unknown): string {
  if (typeof value === 'bigint') return Number.isSafeInteger(Number(value)) ? `${value}` : `{"integer":"${value}"}`;
  if (value === Infinity || value === -Infinity) return value > 0 ? '1e999' : '-1e999';
  if (value instanceof Uint8Array) return `{"base64":"${Buffer.from(value).toString('base64')}"}`;
  if (Array.isArray(value)) return `[${value.map(jsonOf).join()}]`;
  if (typeof value !== 'object' || value === null) return JSON.stringify(value);
  const fields = Object.entries(value).map(([name, field]) => `${JSON.stringify(name)}:${jsonOf(field)}`);
  return `{${fields.join()}}`;
}
