/** Queries about the foreign keys of a database. */

import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_CONSTRAINT_FOREIGNKEY, SQLITE_CONSTRAINT_TRIGGER } from '../../base/lib/sqlite-codes.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import { queryStrings } from './dump.ts';
import type { ShellQuery } from './session.ts';

/** The number of foreign key violations, keyed by a description that names the child and parent tables. */
export type ViolationCounts = ReadonlyMap<string, number>;

const MAX_LISTED_VIOLATIONS = 5;
const FOREIGN_KEYS_FROM_SQL = `sqlite_master AS t, pragma_foreign_key_list(t.name) AS k WHERE t.type = 'table'`;

export async function findViolations(query: ShellQuery): Promise<ViolationCounts> {
  const found = new Map<string, number>();
  for (const [child = ''] of await queryStrings(query, `SELECT DISTINCT t.name FROM ${FOREIGN_KEYS_FROM_SQL}`)) {
    try {
      const check = `pragma_foreign_key_check(${quoteText(child)})`;
      const rows = await queryStrings(query, `SELECT parent, CAST(count(*) AS TEXT) FROM ${check} GROUP BY parent`);
      for (const [parent, count] of rows) found.set(`${child} refers to missing rows of ${parent}`, Number(count));
    } catch (error) {
      // The parent table has no such column, or no unique index for it.
      if (!(error instanceof DqliteError) || !error.message.startsWith('foreign key mismatch')) throw error;
      found.set(error.message, 1);
    }
  }
  return found;
}

/** Describes the violations that have been added since `before`; undefined if there are none. */
export async function describeNewViolations(query: ShellQuery, before: ViolationCounts): Promise<string | undefined> {
  const found = [...(await findViolations(query))].filter(
    ([description, count]) => count > (before.get(description) ?? 0),
  );
  const listed = found.slice(0, MAX_LISTED_VIOLATIONS).map(([description, count]) => `${description} (${count})`);
  if (found.length > MAX_LISTED_VIOLATIONS) listed.push(`${found.length - MAX_LISTED_VIOLATIONS} more`);
  return found.length === 0 ? undefined : listed.join('; ');
}

/** Returns a child table whose rows an ON DELETE action would delete or change if `parent` were dropped. */
export async function childAffectedByDrop(query: ShellQuery, parent: string): Promise<string | undefined> {
  const name = `${quoteText(parent)} COLLATE NOCASE`;
  const actions = `k."table" = ${name} AND t.name <> ${name} AND k.on_delete NOT IN ('NO ACTION', 'RESTRICT')`;
  const keys = await queryStrings(query, `SELECT t.name, k."from" FROM ${FOREIGN_KEYS_FROM_SQL} AND ${actions}`);
  for (const [child = '', column = ''] of keys) {
    const sql = `SELECT '' FROM main.${quoteName(child)} WHERE ${quoteName(column)} IS NOT NULL LIMIT 1`;
    if ((await queryStrings(query, sql)).length > 0) return child;
  }
  return undefined;
}

/** Returns the value of a boolean PRAGMA. */
export async function isPragmaOn(query: ShellQuery, pragma: 'foreign_keys' | 'legacy_alter_table'): Promise<boolean> {
  return (await queryStrings(query, `SELECT '' FROM pragma_${pragma} WHERE ${pragma}`)).length > 0;
}

/** Returns whether a statement may have failed only because foreign keys are on. */
export function isForeignKeyError(error: unknown): error is DqliteError {
  if (!(error instanceof DqliteError)) return false;
  const { sqliteCode, message } = error;
  if (sqliteCode === SQLITE_CONSTRAINT_FOREIGNKEY) return true;
  // ON DELETE RESTRICT fails with the error code for trigger constraints.
  if (sqliteCode === SQLITE_CONSTRAINT_TRIGGER) return message.includes('FOREIGN KEY');
  // A missing parent table is reported with "main.". The server rejects `PRAGMA foreign_keys=OFF` in a transaction.
  return (
    /no such table: main\.|foreign key mismatch|REFERENCES column/.test(message) ||
    hasReason(error, 'foreignKeysStayOn')
  );
}
