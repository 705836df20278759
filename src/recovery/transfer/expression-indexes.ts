/** Finds indexes that may be stale, because an older SQLite computed their entries (https://sqlite.org/staleexpridx.html). */

import { quoteName } from '../../base/sql/quote.ts';
import type { SourceDatabase } from './source-database.ts';

/** Where the header has the version of the SQLite that last wrote it, such as 3040001 for 3.40.1. */
const LIBRARY_VERSION_OFFSET = 96;

/** Selects the indexes on an expression (column -2) or on a virtual generated column (hidden 2). */
const EXPRESSION_INDEXES_SQL = `SELECT DISTINCT i.name FROM sqlite_schema AS i, pragma_index_xinfo(i.name) AS c
  WHERE i.type = 'index' AND (c.cid = -2 OR c.cid IN (SELECT cid FROM pragma_table_xinfo(i.tbl_name) WHERE hidden = 2))`;

/** Returns the notes for a file that is imported with its index entries. An import through SQL computes them again. */
export function expressionIndexNotes(source: SourceDatabase): string[] {
  const indexes = source.queryStrings(EXPRESSION_INDEXES_SQL).flat();
  const version = indexes.length === 0 ? undefined : olderWriterOf(source);
  if (version === undefined) return [];
  return [
    `the file is from SQLite ${version}, which may have computed these expression indexes differently, so queries ` +
      `can miss rows: ${indexes.map(quoteName).join(', ')}. Repair them with REINDEX EXPRESSIONS`,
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
