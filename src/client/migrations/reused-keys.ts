/**
 * Detects reused parent keys. With foreign keys off, a migration can delete a parent row and insert another with the same
 * key, so that the child rows refer to the wrong row. Triggers that exist only in the migration's transaction detect this. A
 * rebuilt table loses its triggers, so it is compared with a copy instead.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { foldCase, quoteName, quoteText } from '../../base/sql/quote.ts';
import { wordsOf } from '../../base/sql/words.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import type { CallOptions } from '../types.ts';
import { effectsOf, type SqlEffect } from './effects.ts';
import type { MigrationStatement } from './script.ts';

/**
 * How the row that took a key relates to the row that had it, if the two differ:
 * - `chosen`: the migration specifies the key, or changes the child table itself
 * - `unrelated`: SQLite assigned the key, and the rows have no value in common
 * - `ambiguous`: SQLite assigned the key, and the rows have some values in common
 * - `rebuilt`: SQLite assigned the key, in a table that replaces the parent table
 */
export type ReuseKind = 'chosen' | 'unrelated' | 'ambiguous' | 'rebuilt';

/** The kinds of reuse in order of precedence: the first kind that is found is reported. */
const REUSE_KINDS: readonly ReuseKind[] = ['ambiguous', 'unrelated', 'rebuilt', 'chosen'];

/** The columns of a parent table that foreign keys refer to. */
interface ParentKey {
  readonly table: string;
  readonly columns: readonly string[];
  /** The other columns, by which rows are compared. */
  readonly nonKeyColumns: readonly string[];
  readonly children: { readonly table: string; readonly columns: readonly string[] }[];
  /** Set if the migration rebuilds the parent table, in which case the rows of the replacement table are compared. */
  readonly replacement?: ReplacementTable;
}

interface ReplacementTable {
  /** The statement that creates the table, and its name at that time. Undefined if the table is not new or has no rowid. */
  readonly created: { readonly statement: MigrationStatement; readonly name: string } | undefined;
}

interface ForeignKey {
  readonly child: string;
  readonly parent: string;
  /** The key's column pairs. `to` is null if the foreign key refers to the primary key. */
  readonly pairs: readonly [seq: number, from: string, to: string | null][];
  readonly columns: readonly [name: string, primaryKeyPosition: number, defaultValue: string | null][];
}

const SELECT_FOREIGN_KEYS = `SELECT json_object('child', c.name, 'parent', p.name,
    'pairs', json_group_array(json_array(k.seq, k."from", k."to")),
    'columns', json((SELECT json_group_array(json_array(name, pk, dflt_value)) FROM pragma_table_info(p.name))))
  FROM sqlite_master AS c, pragma_foreign_key_list(c.name) AS k, sqlite_master AS p
  WHERE c.type = 'table' AND p.type = 'table' AND p.rootpage > 0 AND p.name = k."table" COLLATE NOCASE
  GROUP BY c.name, k.id`;
const STATE_TABLE = 'dqlite_reused_key';

export class ReusedKeyCheck {
  readonly #keys: readonly ParentKey[];
  /** The tables whose rows or names the migration's statements change directly. */
  readonly #changedTables: ReadonlySet<string | undefined>;

  private constructor(keys: readonly ParentKey[], effects: readonly SqlEffect[]) {
    this.#keys = keys;
    const isAddition = ({ verb, rest }: SqlEffect): boolean => verb === 'alter' && rest[0]?.keyword === 'add';
    this.#changedTables = new Set(effects.filter(effect => !isAddition(effect)).map(({ target }) => target));
  }

  /** Prepares the check for a migration's statements. Returns undefined if the schema has no foreign keys. */
  static async of(
    db: StatementExecutor,
    statements: readonly MigrationStatement[],
    call: CallOptions,
  ): Promise<ReusedKeyCheck | undefined> {
    const effects = statements.flatMap(({ text }) => effectsOf(text));
    // Leave dropped columns out of the triggers, because SQLite cannot drop a column that a trigger uses.
    const dropped = effects.flatMap(({ verb, rest }) =>
      verb === 'alter' && rest[0]?.keyword === 'drop' ? rest.at(-1)!.name : [],
    );
    const keys = new Map<string, ParentKey>();
    for (const [json] of await db.query(SELECT_FOREIGN_KEYS, [], { ...call, rows: 'array' })) {
      const foreignKey = JSON.parse(String(json)) as ForeignKey;
      const key = toParentKey(foreignKey, dropped);
      if (key === undefined) continue;
      const id = JSON.stringify([key.table, key.columns]);
      keys.set(id, { ...key, children: [...(keys.get(id)?.children ?? []), ...key.children] });
    }
    const replacements = findReplacementTables(statements);
    const rebuilt = [...keys.values()].flatMap(key => {
      const replacement = replacements.get(foldCase(key.table));
      return replacement === undefined ? [] : { ...key, replacement };
    });
    return keys.size === 0 ? undefined : new ReusedKeyCheck([...keys.values(), ...rebuilt], effects);
  }

  /** The statements that run before the migration's SQL. */
  get setupSql(): string {
    const checks = this.#keys.flatMap((_, n) =>
      REUSE_KINDS.map(reuse => `CONSTRAINT "${STATE_TABLE} ${reuse} ${n}" CHECK (found IS NOT '${reuse} ${n}')`),
    );
    return `CREATE TABLE ${STATE_TABLE} (is_assigned, found, ${checks.join(', ')});
      INSERT INTO ${STATE_TABLE} VALUES (0, NULL);
      ${this.#keys.map((key, n) => (key.replacement ? formerRowsTableSql(key, n, '1') : trackingTriggersSql(key, n))).join('\n')}`;
  }

  /** Returns the statements that must run right after this statement of the migration. */
  statementsAfter(statement: MigrationStatement): string[] {
    return this.#keys.flatMap(({ replacement }, n) =>
      replacement?.created?.statement === statement ? assignmentTriggersSql(replacement.created.name, n) : [],
    );
  }

  /** The statements that run after the migration's SQL. They fail if a key with child rows was reused, and otherwise clean up. */
  get verifySql(): string {
    const checks = REUSE_KINDS.flatMap(reuse => this.#keys.flatMap((key, n) => this.#checkStatements(key, n, reuse)));
    const drops = this.#keys.flatMap((_, n) => [
      ...['delete', 'update', 'assign', 'insert'].map(event => `DROP TRIGGER IF EXISTS ${STATE_TABLE}_${n}_${event};`),
      `DROP TABLE ${STATE_TABLE}_${n};`,
    ]);
    return [...checks, ...drops, `DROP TABLE ${STATE_TABLE};`].join('\n');
  }

  /** Returns the kind of reuse and the table, if this check caused the error. */
  reuseFromError(error: unknown): { readonly reuse: ReuseKind; readonly table: string } | undefined {
    const match =
      error instanceof DqliteError && new RegExp(`failed: ${STATE_TABLE} (\\w+) (\\d+)`).exec(error.message);
    return match ? { reuse: match[1] as ReuseKind, table: this.#keys[Number(match[2])]!.table } : undefined;
  }

  #checkStatements(key: ParentKey, n: number, reuse: ReuseKind): string[] {
    const { columns, children, replacement } = key;
    if (reuse !== 'chosen' && (reuse === 'rebuilt') !== (replacement !== undefined)) return [];
    const exists = (condition: string): string =>
      replacement
        ? existsInReplacementSql(key, n, condition)
        : `EXISTS (SELECT 1 FROM ${STATE_TABLE}_${n} WHERE ${condition})`;
    const failIf = (condition: string): string =>
      `UPDATE ${STATE_TABLE} SET found = '${reuse} ${n}' WHERE ${exists(condition)};`;
    return children.flatMap(child => {
      if (this.#changedTables.has(foldCase(child.table))) return reuse === 'chosen' ? failIf('reuse IS NOT NULL') : [];
      const referenced = `SELECT ${child.columns.map(quoteName).join()} FROM ${quoteName(child.table)}`;
      return failIf(`reuse = '${reuse}' AND (${columns.map((_, i) => `k${i}`).join()}) IN (${referenced})`);
    });
  }
}

/** Returns the parent key of a foreign key. Undefined if the key does not match the parent table, or its rows cannot be compared. */
function toParentKey({ child, parent, pairs, columns }: ForeignKey, dropped: readonly string[]): ParentKey | undefined {
  const sorted = pairs.toSorted(([a], [b]) => a - b);
  const key = sorted.flatMap(
    ([seq, , to]) =>
      columns.find(([name, position]) => (to === null ? position === seq + 1 : foldCase(name) === foldCase(to)))?.[0] ??
      [],
  );
  const nonKeyColumns = columns.flatMap(([name, , value]) =>
    key.includes(name) || dropped.includes(foldCase(name)) || isComputedDefault(value) ? [] : name,
  );
  if (key.length < sorted.length || nonKeyColumns.length === 0) return undefined;
  return {
    table: parent,
    columns: key,
    nonKeyColumns,
    children: [{ table: child, columns: sorted.map(pair => pair[1]) }],
  };
}

/** Whether a column's default is computed, like the current time, so that it differs when the same row is inserted again. */
const isComputedDefault = (defaultValue: string | null): boolean =>
  wordsOf(defaultValue ?? '').some(({ keyword }) => keyword === '(' || keyword.startsWith('current_'));

const joinColumns = (names: readonly string[], separator: string, text: (name: string, i: number) => string): string =>
  names.map((name, i) => text(quoteName(name), i)).join(separator);

/** Returns the statements that create a table with the parent's rows for which `condition` holds. */
const formerRowsTableSql = ({ table, columns, nonKeyColumns }: ParentKey, n: number, condition: string): string =>
  `CREATE TABLE ${STATE_TABLE}_${n} AS SELECT NULL AS reuse, ${joinColumns(columns, ', ', (name, i) => `${name} AS k${i}`)},
    ${joinColumns(nonKeyColumns, ', ', (name, i) => `${name} AS c${i}`)} FROM ${quoteName(table)} WHERE ${condition};
  CREATE INDEX ${STATE_TABLE}_${n}_key ON ${STATE_TABLE}_${n} (${joinColumns(columns, ', ', (_, i) => `k${i}`)});`;

/** Returns triggers that compare each new row with the original row of its key. They never read child tables, which may be dropped. */
function trackingTriggersSql(key: ParentKey, n: number): string {
  const { table, columns, nonKeyColumns } = key;
  const [parent, former] = [quoteName(table), `${STATE_TABLE}_${n}`];
  const hasKeyOf = (row: string): string => joinColumns(columns, ' AND ', (name, i) => `k${i} = ${row}.${name}`);
  const keep = `INSERT INTO ${former} SELECT NULL, ${joinColumns([...columns, ...nonKeyColumns], ', ', name => `OLD.${name}`)}
    WHERE NOT EXISTS (SELECT 1 FROM ${former} WHERE ${hasKeyOf('OLD')});`;
  const compare = (isAssigned: string): string => `UPDATE ${former} SET reuse = CASE
    WHEN ${joinColumns(nonKeyColumns, ' AND ', (name, i) => `c${i} IS NEW.${name}`)} THEN NULL
    WHEN NOT ${isAssigned} THEN 'chosen'
    WHEN ${joinColumns(nonKeyColumns, ' OR ', (name, i) => `c${i} = NEW.${name}`)} THEN 'ambiguous'
    ELSE 'unrelated' END WHERE ${hasKeyOf('NEW')};`;
  // In a BEFORE trigger, a rowid that SQLite has yet to assign is -1.
  return `${formerRowsTableSql(key, n, '0')}
    CREATE TRIGGER ${former}_delete AFTER DELETE ON ${parent} BEGIN ${keep} END;
    CREATE TRIGGER ${former}_update AFTER UPDATE ON ${parent}
      WHEN ${joinColumns(columns, ' OR ', name => `OLD.${name} IS NOT NEW.${name}`)} BEGIN ${keep} ${compare('0')} END;
    CREATE TRIGGER ${former}_assign BEFORE INSERT ON ${parent}
      BEGIN UPDATE ${STATE_TABLE} SET is_assigned = NEW.${quoteName(columns[0]!)} IS -1; END;
    CREATE TRIGGER ${former}_insert AFTER INSERT ON ${parent} BEGIN ${compare(`(SELECT is_assigned FROM ${STATE_TABLE})`)} END;`;
}

/** Returns the tables that take over the name of a dropped or renamed table, keyed by the case-folded name. */
function findReplacementTables(statements: readonly MigrationStatement[]): Map<string, ReplacementTable> {
  const tables = new Map<string, ReplacementTable>();
  const freed = new Set<string>();
  for (const statement of statements.filter(({ head }) => /^(?:CREATE|DROP|ALTER) TABLE\b/.test(head))) {
    const { verb, target: name = '', rest } = effectsOf(statement.text)[0]!;
    const isRename = rest[0]?.keyword === 'rename' && rest[1]?.keyword === 'to';
    if (verb === 'create' && !tables.has(name)) {
      const hasRowid = !rest.some(({ keyword }) => keyword === 'without');
      tables.set(name, { created: hasRowid ? { statement, name } : undefined });
    } else if (verb === 'drop' || isRename) {
      if (isRename) tables.set(rest[2]?.name ?? '', tables.get(name) ?? { created: undefined });
      tables.delete(name);
      freed.add(name);
    }
  }
  return new Map([...tables].filter(([name]) => freed.has(name)));
}

/** Returns triggers that flag each old row whose rowid SQLite assigns again. They use no columns, because those may change. */
const assignmentTriggersSql = (table: string, n: number): string =>
  `CREATE TRIGGER ${STATE_TABLE}_${n}_assign BEFORE INSERT ON ${quoteName(table)}
    BEGIN UPDATE ${STATE_TABLE} SET is_assigned = NEW._rowid_ IS -1; END;
  CREATE TRIGGER ${STATE_TABLE}_${n}_insert AFTER INSERT ON ${quoteName(table)}
    BEGIN UPDATE ${STATE_TABLE}_${n} SET reuse = (SELECT is_assigned FROM ${STATE_TABLE}) WHERE k0 = +NEW._rowid_; END;`;

/**
 * Returns an expression that tests `condition` on the keys that are in both the old and the rebuilt table. A rebuild often
 * converts values, so a copied key counts as reused only if the two rows have no value in common.
 */
function existsInReplacementSql({ table, columns, nonKeyColumns }: ParentKey, n: number, condition: string): string {
  const info = `pragma_table_xinfo(${quoteText(table)})`;
  const has = (name: string, test = '1'): string =>
    `EXISTS (SELECT 1 FROM ${info} WHERE name = ${quoteText(name)} COLLATE NOCASE AND ${test})`;
  const hasKeyIndex = `EXISTS (SELECT 1 FROM pragma_index_list(${quoteText(table)}) WHERE origin = 'pk')`;
  const isAssigned = `f.reuse AND ${has(columns[0]!, 'pk')} AND NOT ${hasKeyIndex}`;
  // The unary plus removes the old column's affinity, so that its value is converted to the type of the new column.
  const differs = `(${joinColumns(nonKeyColumns, ' OR ', (name, i) => `n.${name} IS NOT +f.c${i} AND ${has(nonKeyColumns[i]!)}`)})`;
  const pairs = `SELECT ${joinColumns(columns, ', ', (_, i) => `f.k${i}`)}, CASE
      WHEN ${isAssigned} AND ${differs} THEN 'rebuilt'
      WHEN ${joinColumns(nonKeyColumns, ' OR ', (name, i) => `n.${name} = +f.c${i}`)} THEN NULL
      WHEN ${isAssigned} OR ${differs} THEN 'chosen' END AS reuse
    FROM ${quoteName(table)} AS n CROSS JOIN ${STATE_TABLE}_${n} AS f
    WHERE ${joinColumns(columns, ' AND ', (name, i) => `f.k${i} = +n.${name}`)}`;
  // The outer query supplies NULL for columns that the new table does not have.
  const nulls = joinColumns([...columns, ...nonKeyColumns], ', ', name => `NULL AS ${name}`);
  return `(SELECT EXISTS (SELECT 1 FROM (${pairs}) WHERE ${condition}) FROM (SELECT ${nulls}) AS n)`;
}
