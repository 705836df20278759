/** Finds the triggers and AUTOINCREMENT counters that a migration loses by rebuilding a table, by comparing the schema. */

import { foldCase } from '../../base/sql/quote.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import type { CallOptions } from '../types.ts';
import { effectsOf, type SqlEffect } from './effects.ts';
import type { MigrationStatement } from './script.ts';

/** The keys and `tables` are case-folded. */
export interface SchemaState {
  /** Includes views, which can have triggers too. */
  readonly tables: ReadonlySet<string>;
  readonly triggers: ReadonlyMap<string, { readonly name: string; readonly table: string }>;
  readonly counters: ReadonlyMap<string, bigint>;
}

const DROPS_TABLE = /^DROP (?:TABLE|VIEW)\b/;
const OBJECTS_SQL = `SELECT type, name, tbl_name FROM sqlite_master WHERE type <> 'index'`;
const COUNTERS_SQL = `SELECT name, printf('%d', seq) FROM sqlite_sequence WHERE typeof(name) = 'text'`;

export const mayRebuild = (statements: readonly MigrationStatement[]): boolean =>
  statements.some(({ head }) => DROPS_TABLE.test(head));

export async function readSchemaState(db: StatementExecutor, call: CallOptions): Promise<SchemaState> {
  const read = async (sql: string): Promise<string[][]> =>
    (await db.query(sql, [], { ...call, rows: 'array' })).map(row => row.map(String));
  const tables = new Set<string>();
  const triggers = new Map<string, { name: string; table: string }>();
  for (const [type, name = '', table = ''] of await read(OBJECTS_SQL)) {
    if (type === 'trigger') triggers.set(foldCase(name), { name, table });
    else tables.add(foldCase(name));
  }
  const counters = tables.has('sqlite_sequence') ? await read(COUNTERS_SQL) : [];
  return { tables, triggers, counters: new Map(counters.map(([name, value]) => [foldCase(name!), BigInt(value!)])) };
}

/** Describes each loss, to follow "the migration NAME". DROP TRIGGER and a table that stays dropped are deliberate. */
export function describeLosses(
  before: SchemaState,
  after: SchemaState,
  statements: readonly MigrationStatement[],
): string[] {
  const effects = (pattern: RegExp): SqlEffect[] =>
    statements.flatMap(({ head, text }) => (pattern.test(head) ? effectsOf(text) : []));
  const droppedTriggers = new Set(effects(/^DROP TRIGGER\b/).map(({ target }) => target));
  const renames = effects(/^ALTER TABLE\b/).filter(
    ({ rest }) => rest[0]?.keyword === 'rename' && rest[1]?.keyword === 'to',
  );
  const replacedTables = new Set([...effects(DROPS_TABLE), ...renames].map(({ target }) => target));
  const successorOf = (table: string): string | undefined => {
    if (!replacedTables.has(table)) return undefined;
    const renamed = renames.reduce((name, { target, rest }) => (target === name ? rest[2]!.name : name), table);
    return [table, renamed].find(name => after.tables.has(name));
  };
  const losses: string[] = [];
  for (const [key, { name, table }] of before.triggers) {
    if (after.triggers.has(key) || droppedTriggers.has(key) || successorOf(foldCase(table)) === undefined) continue;
    losses.push(
      `rebuilt ${table} and lost its trigger ${name}: create the trigger again, unless a later migration does`,
    );
  }
  for (const [table, previous] of before.counters) {
    const successor = successorOf(table);
    if (successor === undefined) continue;
    const current = after.counters.get(successor) ?? 0n;
    if (current >= previous) continue;
    losses.push(
      `rebuilt ${table} and reset its AUTOINCREMENT counter from ${previous} to ${current}, so new rows can get the ids of deleted rows: restore the counter in sqlite_sequence`,
    );
  }
  return losses;
}
