/** Finds the tables that a migration rebuilds, from its SQL and the schema before it. All names are case-folded. */

import { foldCase } from '../../base/sql/quote.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import type { CallOptions } from '../types.ts';
import { effectsOf, type SqlEffect } from './effects.ts';
import type { MigrationStatement } from './script.ts';
import { TableOrigins } from './table-origins.ts';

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

const effectsMatching = (statements: readonly MigrationStatement[], pattern: RegExp): SqlEffect[] =>
  statements.flatMap(({ head, text }) => (pattern.test(head) ? effectsOf(text) : []));

/** An INSERT into a table that may have rows of another table by then. */
export interface RowCopy {
  readonly statement: MigrationStatement;
  /** The other table's name before the statements. */
  readonly source: string;
  readonly target: string;
}

export interface TableRename {
  readonly statement: MigrationStatement;
  readonly from: string;
  readonly to: string;
}

function renameIn(statement: MigrationStatement): TableRename[] {
  return effectsMatching([statement], /^ALTER TABLE\b/)
    .filter(({ rest }) => rest[0]?.keyword === 'rename' && rest[1]?.keyword === 'to')
    .map(({ target = '', rest }) => ({ statement, from: target, to: rest[2]?.name ?? '' }));
}

/** What some statements do to tables and views as a whole. */
export class TableRebuilds {
  readonly renames: readonly TableRename[];
  readonly #statements: readonly MigrationStatement[];
  readonly #dropped: ReadonlySet<string | undefined>;
  readonly #created: ReadonlySet<string | undefined>;
  #copies: RowCopy[] | undefined = undefined;

  constructor(statements: readonly MigrationStatement[]) {
    const targets = (pattern: RegExp): Set<string | undefined> =>
      new Set(effectsMatching(statements, pattern).map(({ target }) => target));
    this.#statements = statements;
    this.#dropped = targets(DROPS_TABLE);
    this.#created = targets(/^CREATE (?:VIRTUAL )?(?:TABLE|VIEW)\b/);
    this.renames = statements.flatMap(renameIn);
  }

  get mayRebuild(): boolean {
    return this.#dropped.size + this.renames.length > 0;
  }

  drops(table: string): boolean {
    return this.#dropped.has(table);
  }

  /** Whether a table is created with this name, or renamed to it. */
  provides(table: string): boolean {
    return this.#created.has(table) || this.renames.some(({ to }) => to === table);
  }

  /** Returns a table's name after all renames, or after those that follow a statement. */
  finalName(table: string, after?: MigrationStatement): string {
    const start = after === undefined ? 0 : this.#statements.indexOf(after);
    const renames = this.renames.filter(({ statement }) => this.#statements.indexOf(statement) >= start);
    return renames.reduce((name, { from, to }) => (from === name ? to : name), table);
  }

  /** Returns the names that the replacement of a dropped or renamed table may have. Returns none for any other table. */
  successorsOf(table: string): string[] {
    if (!this.drops(table) && !this.renames.some(({ from }) => from === table)) return [];
    const renamed = this.finalName(table);
    const isDropped = this.drops(table) || this.drops(renamed);
    const copies = isDropped ? this.#copiesOf(table).filter(({ target }) => this.#created.has(target)) : [];
    return [...new Set([table, renamed, ...copies.map(({ target, statement }) => this.finalName(target, statement))])];
  }

  /** Returns the statements that copy a table's rows into its replacement. */
  copiesIntoSuccessor(table: string): RowCopy[] {
    const successors = this.successorsOf(table);
    if (successors.length === 0) return [];
    return this.#copiesOf(table).filter(({ target, statement }) =>
      successors.includes(this.finalName(target, statement)),
    );
  }

  #copiesOf(table: string): RowCopy[] {
    return (this.#copies ??= copiesIn(this.#statements)).filter(({ source }) => source === table);
  }
}

function copiesIn(statements: readonly MigrationStatement[]): RowCopy[] {
  const origins = new TableOrigins([]);
  return statements.flatMap(statement => {
    origins.add(statement);
    const [{ verb, target } = {}] = effectsMatching([statement], /^(?:INSERT|REPLACE|WITH)\b/);
    if (verb !== 'insert' || target === undefined) return [];
    const { stored, sources } = origins.of(target);
    return sources.filter(source => source !== stored).map(source => ({ statement, source, target }));
  });
}
