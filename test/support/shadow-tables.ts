/** Compares the table classifier with the tables that a SQLite build creates. */

import assert from 'node:assert/strict';
import { shadowTables, tableClassifier } from '../../src/base/sql/virtual-table.ts';

const SUFFIXES = 'config content data docsize idx node parent rowid segdir segments stat'.split(' ');

/** `tablesAfter` runs a statement in a new database, and returns the names of its tables. */
export async function assertClassified(
  using: string,
  tablesAfter: (sql: string) => string[] | Promise<string[]>,
): Promise<void> {
  const name = 'Using';
  const sql = `CREATE VIRTUAL TABLE "${name}" /* USING rtree( */ USING ${using}`;
  const created = (await tablesAfter(sql)).filter(table => table !== name);
  assert.deepEqual(shadowTables(name, sql).toSorted(), created.map(table => table.toLowerCase()).toSorted(), using);
  const kindOf = tableClassifier([{ name, sql }]);
  assert.equal(kindOf(name), 'virtual');
  for (const table of SUFFIXES.map(suffix => `${name}_${suffix}`))
    assert.equal(kindOf(table), created.includes(table) ? 'shadow' : 'ordinary', `${table} with ${using}`);
}
