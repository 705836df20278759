/**
 * Tells users when to run `dqlite-node check`: after loading pages whose values another SQLite may have computed
 * (https://sqlite.org/staleexpridx.html).
 */

import { quoteName } from '../../base/sql/quote.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { realDefaultOf } from './columns.ts';

/** Where the header has the version of the SQLite that last wrote it, such as 3040001 for 3.40.1. */
const LIBRARY_VERSION_OFFSET = 96;
const MAX_LISTED_NAMES = 5;

/** Virtual tables are left out, because their module can be missing. */
const TABLES = "(SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0) AS t";
/** Selects the partial indexes, and those on an expression (column -2) or on a virtual generated column (hidden 2). */
const COMPUTED_INDEXES_SQL = `SELECT DISTINCT i.name FROM ${TABLES}, pragma_index_list(t.name) AS i, pragma_index_xinfo(i.name) AS c
  WHERE i.partial OR c.cid = -2 OR c.cid IN (SELECT cid FROM pragma_table_xinfo(t.name) WHERE hidden = 2) ORDER BY 1`;
const COLUMNS_SQL = `SELECT t.name, c.name, c.type, coalesce(c.dflt_value, 'NULL'), iif(c.hidden = 3, 'stored', '')
  FROM ${TABLES}, pragma_table_xinfo(t.name) AS c WHERE c.hidden = 3 OR c.dflt_value IS NOT NULL`;

/** Returns the notes for a file that is imported with its pages. An import through SQL computes the values again. */
export function importCheckNotes(source: SourceDatabase): string[] {
  const version = olderWriterOf(source);
  return version === undefined ? [] : checkNotes(source, `the file is from SQLite ${version}, which`);
}

/** Returns the notes for a restore point. Its header does not show which releases wrote its rows. */
export const restoreCheckNotes = (source: SourceDatabase): string[] =>
  checkNotes(source, 'if a release with another SQLite wrote this restore point, it');

function checkNotes(source: SourceDatabase, writer: string): string[] {
  const columns = source
    .queryStrings(COLUMNS_SQL)
    .filter(([, , type, defaultSql, stored]) => stored !== '' || realDefaultOf(type!, defaultSql!) !== undefined);
  const names = [
    ...source.queryStrings(COMPUTED_INDEXES_SQL).flat().map(quoteName),
    ...columns.map(([table, column]) => `${quoteName(table!)}.${quoteName(column!)}`),
  ];
  if (names.length === 0) return [];
  const more = names.length > MAX_LISTED_NAMES ? `, and ${names.length - MAX_LISTED_NAMES} more` : '';
  return [
    `${writer} may have computed these indexes or columns differently, so queries can return wrong rows: ` +
      `${names.slice(0, MAX_LISTED_NAMES).join(', ')}${more}. Run "dqlite-node check" on the database in the cluster`,
  ];
}

/** Returns the version of the SQLite that last wrote the file, if it is older than this one. */
function olderWriterOf(source: SourceDatabase): string | undefined {
  const field = new Uint8Array(4);
  source.read(field, LIBRARY_VERSION_OFFSET);
  const number = new DataView(field.buffer).getUint32(0);
  const [major, minor, patch] = [Math.floor(number / 1_000_000), Math.floor(number / 1000) % 1000, number % 1000];
  const [, currentMinor] = source.queryStrings('SELECT sqlite_version()')[0]![0]!.split('.');
  // A copy that the register hook has published has a mark instead of a version.
  return major === 3 && minor < Number(currentMinor) ? `${major}.${minor}.${patch}` : undefined;
}
