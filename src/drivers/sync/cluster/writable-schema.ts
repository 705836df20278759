/** Lets drivers opt in to `PRAGMA writable_schema`, which the server ignores (design rules, "Schema edits"). */

import { isOn, pragmaOf } from '../../../base/sql/pragma.ts';

let hasAdvised = false;

/** Returns a single statement with the server's checked pragma in place of `writable_schema`, if the variable is set. */
export function withSchemaEdits(sql: string, env: Readonly<Record<string, string | undefined>>): string {
  if (!/writable_schema/i.test(sql)) return sql;
  const { name, value } = pragmaOf(sql) ?? {};
  if (name !== 'writable_schema' || value === undefined) return sql;
  if (env['DQLITE_WRITABLE_SCHEMA'] === '1') return `PRAGMA dqlite_writable_schema = ${isOn(value) ? 'ON' : 'OFF'}`;
  // The operator of someone else's application would otherwise see only a failed migration.
  if (isOn(value) && env['DQLITE_REPLICATE'] !== undefined && !hasAdvised) {
    hasAdvised = true;
    console.error(
      'dqlite-node ignores PRAGMA writable_schema, so changes to sqlite_master will fail. To allow them, set DQLITE_WRITABLE_SCHEMA=1',
    );
  }
  return sql;
}
