/** Lets drivers opt in to `PRAGMA writable_schema`, which the server ignores (design rules, "Schema edits"). */

import { tokensOf } from './tokens.ts';

/** Returns a single statement with the server's checked pragma in place of `writable_schema`, if the variable is set. */
export function withSchemaEdits(sql: string, env: Readonly<Record<string, string | undefined>>): string {
  if (!/writable_schema/i.test(sql) || env['DQLITE_WRITABLE_SCHEMA'] !== '1') return sql;
  const words = Array.from(tokensOf(sql), ({ start, end }) => sql.slice(start, end).toLowerCase());
  const value = /^pragma (?:\S+ \. )?writable_schema [=(] ['"]?(\w+)['"]?(?: \))?(?: ;)*$/.exec(words.join(' '))?.[1];
  if (value === undefined) return sql;
  return `PRAGMA dqlite_writable_schema = ${/^(?:on|yes|true|0*[1-9]\d*)$/.test(value) ? 'ON' : 'OFF'}`;
}
