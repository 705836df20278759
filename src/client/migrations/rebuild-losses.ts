/** Finds the triggers and AUTOINCREMENT counters that a migration loses by rebuilding a table, by comparing the schema. */

import { DqliteError } from '../../base/lib/errors.ts';
import { foldCase, quoteText } from '../../base/sql/quote.ts';
import { statementWords } from '../../base/sql/words.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import type { CallOptions } from '../types.ts';
import { effectsOf, type SqlEffect } from './effects.ts';
import { RECORDS_TABLE } from './history.ts';
import type { MigrationStatement } from './script.ts';

/** The keys are case-folded. */
export interface SchemaState {
  /** The type of each table and view, because views can have triggers too. */
  readonly tables: ReadonlyMap<string, string>;
  readonly triggers: ReadonlyMap<string, { readonly name: string; readonly table: string }>;
  readonly counters: ReadonlyMap<string, bigint>;
}

const DROPS_TABLE = /^DROP (?:TABLE|VIEW)\b/;
const LOST_MARKER = 'dqlite_lost_triggers';
const OBJECTS_SQL = `SELECT type, name, tbl_name FROM sqlite_master WHERE type <> 'index'`;
const COUNTERS_SQL = `SELECT name, printf('%d', seq) FROM sqlite_sequence WHERE typeof(name) = 'text'`;

const effectsMatching = (statements: readonly MigrationStatement[], pattern: RegExp): SqlEffect[] =>
  statements.flatMap(({ head, text }) => (pattern.test(head) ? effectsOf(text) : []));

const tableRenames = (statements: readonly MigrationStatement[]): SqlEffect[] =>
  effectsMatching(statements, /^ALTER TABLE\b/).filter(
    ({ rest }) => rest[0]?.keyword === 'rename' && rest[1]?.keyword === 'to',
  );

export const mayRebuild = (statements: readonly MigrationStatement[]): boolean =>
  statements.some(({ head }) => DROPS_TABLE.test(head)) || tableRenames(statements).length > 0;

export async function readSchemaState(db: StatementExecutor, call: CallOptions): Promise<SchemaState> {
  const read = async (sql: string): Promise<string[][]> =>
    (await db.query(sql, [], { ...call, rows: 'array' })).map(row => row.map(String));
  const tables = new Map<string, string>();
  const triggers = new Map<string, { name: string; table: string }>();
  for (const [type = '', name = '', table = ''] of await read(OBJECTS_SQL)) {
    if (type === 'trigger') triggers.set(foldCase(name), { name, table });
    else tables.set(foldCase(name), type);
  }
  const counters = tables.has('sqlite_sequence') ? await read(COUNTERS_SQL) : [];
  return { tables, triggers, counters: new Map(counters.map(([name, value]) => [foldCase(name!), BigInt(value!)])) };
}

/** What the statements of a migration do to a schema's tables and triggers. */
interface Rebuilds {
  /** Returns the case-folded names that a dropped or renamed table may have afterwards. */
  readonly successorsOf: (table: string) => string[];
  /** The triggers of such tables, including those that the statements create, unless DROP TRIGGER removes them deliberately. */
  readonly triggers: readonly { readonly name: string; readonly table: string }[];
}

function rebuildsOf(before: SchemaState, statements: readonly MigrationStatement[]): Rebuilds {
  const renames = tableRenames(statements);
  const replacedTables = new Set([...effectsMatching(statements, DROPS_TABLE), ...renames].map(({ target }) => target));
  const successorsOf = (table: string): string[] => {
    if (!replacedTables.has(table)) return [];
    return [table, renames.reduce((name, { target, rest }) => (target === name ? rest[2]!.name : name), table)];
  };
  const expected = new Map(before.triggers);
  for (const { text } of statements.filter(({ head }) => /^(?:CREATE|DROP) TRIGGER\b/.test(head))) {
    const { verb, target = '', rest } = effectsOf(text)[0]!;
    // CREATE TRIGGER IF NOT EXISTS may leave the trigger on its old table.
    const mayBeIgnored = expected.has(target) && statementWords(text)[2]?.keyword === 'if';
    if (verb === 'drop') expected.delete(target);
    else if (!mayBeIgnored) expected.set(target, { name: target, table: triggerTable(rest) });
  }
  const triggers = [...expected.values()].filter(({ table }) => replacedTables.has(foldCase(table)));
  return { successorsOf, triggers };
}

function triggerTable(words: SqlEffect['rest']): string {
  const at = words.findIndex(({ keyword }) => keyword === 'on') + 1;
  return words[words[at + 1]?.keyword === '.' ? at + 2 : at]?.name ?? '';
}

/** Makes a migration's transaction fail if it has lost a trigger. */
export class LostTriggerCheck {
  readonly #rebuilds: Rebuilds;

  constructor(before: SchemaState, statements: readonly MigrationStatement[]) {
    this.#rebuilds = rebuildsOf(before, statements);
  }

  /** An invalid JSON path raises an error that contains the path, which here lists the positions of the lost triggers. */
  verifySql(recordCondition: string): string {
    const { triggers, successorsOf } = this.#rebuilds;
    const exists = (types: string, names: readonly string[]): string =>
      `EXISTS (SELECT 1 FROM sqlite_master WHERE type IN (${types}) AND lower(name) IN (${names.map(quoteText).join()}))`;
    const rows = triggers.map((trigger, position) => {
      const [name, table] = [foldCase(trigger.name), foldCase(trigger.table)];
      const owner = `(SELECT lower(tbl_name) FROM sqlite_master WHERE type = 'trigger' AND lower(name) = ${quoteText(name)})`;
      const isReplaced = exists("'table'", [table]);
      const hasSuccessor = exists("'table', 'view'", successorsOf(table));
      // The comparison is NULL if the trigger is gone, and true if it has followed a renamed table.
      const isLost = `CASE ${owner} <> ${quoteText(table)} WHEN 0 THEN 0 WHEN 1 THEN ${isReplaced} ELSE ${hasSuccessor} END`;
      return `(${position}, ${isLost})`;
    });
    if (rows.length === 0) return '';
    const path = `'${LOST_MARKER} ' || (SELECT group_concat(column1) FROM (VALUES ${rows.join()}) WHERE column2)`;
    return `UPDATE ${RECORDS_TABLE} SET at = coalesce(json_extract('{}', ${path}), at) WHERE ${recordCondition};`;
  }

  /** Returns the error to report, if this check caused `error`. */
  explain(error: DqliteError): DqliteError | undefined {
    const positions = new RegExp(`${LOST_MARKER} ([\\d,]+)`).exec(error.message)?.[1]?.split(',');
    if (positions === undefined) return undefined;
    const lost = positions.map(position => this.#rebuilds.triggers[Number(position)]!);
    const list = lost.map(({ name, table }) => `${name} on ${table}`).join(', ');
    return new DqliteError('CONFIGURATION', `its rebuild loses triggers (${list}), so it was rolled back`, {
      hint: 'drop them with DROP TRIGGER, also if they have followed a renamed table, and create those that you need at the end of the file. If the file is already applied elsewhere, list it in strict.except (--strict-except)',
      committed: false,
    });
  }
}

/** Describes each loss, to follow "the migration NAME". DROP TRIGGER and a table that stays dropped are deliberate. */
export function describeLosses(
  before: SchemaState,
  after: SchemaState,
  statements: readonly MigrationStatement[],
): string[] {
  const { successorsOf, triggers } = rebuildsOf(before, statements);
  const losses: string[] = [];
  for (const { name, table } of triggers) {
    const owner = after.triggers.get(foldCase(name))?.table;
    const isLost =
      owner === undefined
        ? successorsOf(foldCase(table)).some(successor => after.tables.has(successor))
        : foldCase(owner) !== foldCase(table) && after.tables.get(foldCase(table)) === 'table';
    if (!isLost) continue;
    losses.push(
      `rebuilt ${table} and lost its trigger ${name}: create the trigger again, unless a later migration does`,
    );
  }
  for (const [table, previous] of before.counters) {
    const successor = successorsOf(table).find(name => after.tables.get(name) === 'table');
    if (successor === undefined) continue;
    const current = after.counters.get(successor) ?? 0n;
    if (current >= previous) continue;
    losses.push(
      `rebuilt ${table} and reset its AUTOINCREMENT counter from ${previous} to ${current}, so new rows can get the ids of deleted rows: restore the counter in sqlite_sequence`,
    );
  }
  return losses;
}
