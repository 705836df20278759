/** Lets drivers opt in to `PRAGMA writable_schema`, which the server ignores (design rules, "Schema edits"). */

import { tokensOf } from '../../lib/sql/tokens.ts';

let hasAdvised = false;

/** Returns a single statement with the server's checked pragma in place of `writable_schema`, if the variable is set. */
export function withSchemaEdits(sql: string, env: Readonly<Record<string, string | undefined>>): string {
  if (!/writable_schema/i.test(sql)) return sql;
  const words = Array.from(tokensOf(sql), ({ start, end }) => sql.slice(start, end).toLowerCase());
  const value = /^pragma (?:\S+ \. )?writable_schema [=(] ['"]?(\w+)['"]?(?: \))?(?: ;)*$/.exec(words.join(' '))?.[1];
  if (value === undefined) return sql;
  const isOn = /^(?:on|yes|true|0*[1-9]\d*)$/.test(value);
  if (env['DQLITE_WRITABLE_SCHEMA'] === '1') return `PRAGMA dqlite_writable_schema = ${isOn ? 'ON' : 'OFF'}`;
  // The operator of someone else's application would otherwise see only a failed migration.
  if (isOn && env['DQLITE_REPLICATE'] !== undefined && !hasAdvised) {
    hasAdvised = true;
    console.error(
      'dqlite-node ignores PRAGMA writable_schema, so changes to sqlite_master will fail. To allow them, set DQLITE_WRITABLE_SCHEMA=1',
    );
  }
  return sql;
}
