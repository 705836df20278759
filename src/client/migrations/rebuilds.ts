/** Finds the tables that a migration rebuilds, from its SQL and the schema before it. All names are case-folded. */

import { foldCase } from '../../base/sql/quote.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import type { CallOptions } from '../types.ts';
import { effectsOf, type SqlEffect } from './effects.ts';
import type { MigrationStatement } from './script.ts';

export interface TableTrigger {
  readonly name: string;
  readonly table: string;
}

/** Only the keys are case-folded. */
export interface SchemaState {
  /** The type of each table and view, because views can have triggers too. */
  readonly tables: ReadonlyMap<string, string>;
  readonly triggers: ReadonlyMap<string, TableTrigger>;
}

const DROPS_TABLE = /^DROP (?:TABLE|VIEW)\b/;
const OBJECTS_SQL = `SELECT type, name, tbl_name FROM sqlite_master WHERE type <> 'index'`;

export async function readSchemaState(db: StatementExecutor, call: CallOptions): Promise<SchemaState> {
  const tables = new Map<string, string>();
  const triggers = new Map<string, TableTrigger>();
  for (const row of await db.query(OBJECTS_SQL, [], { ...call, rows: 'array' })) {
    const [type = '', name = '', table = ''] = row.map(String);
    if (type === 'trigger') triggers.set(foldCase(name), { name, table });
    else tables.set(foldCase(name), type);
  }
  return { tables, triggers };
}

export const effectsMatching = (statements: readonly MigrationStatement[], pattern: RegExp): SqlEffect[] =>
  statements.flatMap(({ head, text }) => (pattern.test(head) ? effectsOf(text) : []));

/** What some statements do to tables and views as a whole. */
export class TableRebuilds {
  readonly #renames: readonly { readonly from: string; readonly to: string }[];
  readonly #dropped: ReadonlySet<string | undefined>;
  readonly #created: ReadonlySet<string | undefined>;

  constructor(statements: readonly MigrationStatement[]) {
    const targets = (pattern: RegExp): Set<string | undefined> =>
      new Set(effectsMatching(statements, pattern).map(({ target }) => target));
    this.#dropped = targets(DROPS_TABLE);
    this.#created = targets(/^CREATE (?:VIRTUAL )?(?:TABLE|VIEW)\b/);
    this.#renames = effectsMatching(statements, /^ALTER TABLE\b/)
      .filter(({ rest }) => rest[0]?.keyword === 'rename' && rest[1]?.keyword === 'to')
      .map(({ target = '', rest }) => ({ from: target, to: rest[2]?.name ?? '' }));
  }

  get mayRebuild(): boolean {
    return this.#dropped.size + this.#renames.length > 0;
  }

  drops(table: string): boolean {
    return this.#dropped.has(table);
  }

  /** Whether a table is created with this name, or renamed to it. */
  provides(table: string): boolean {
    return this.#created.has(table) || this.#renames.some(({ to }) => to === table);
  }

  /** Returns a table's name after all renames. */
  finalName(table: string): string {
    return this.#renames.reduce((name, { from, to }) => (from === name ? to : name), table);
  }

  /** Returns the names that the replacement of a dropped or renamed table may have. Returns none for any other table. */
  successorsOf(table: string): string[] {
    const isReplaced = this.drops(table) || this.#renames.some(({ from }) => from === table);
    return isReplaced ? [table, this.finalName(table)] : [];
  }
}
