/**
 * With foreign keys off, a migration can delete a parent row and insert another one with the same key. That leaves no
 * orphans, but the child rows now refer to the new row. Triggers that exist only inside the migration's transaction
 * detect this.
 */

import { DqliteError } from '../../lib/errors.ts';
import { fold, quoteName } from '../../lib/sql/quote.ts';
import { wordsOf } from '../../lib/sql/words.ts';
import type { CallOptions, Statements } from '../database.ts';
import { effectsOf, type Effect } from './effects.ts';

/**
 * How the row that took a key relates to the row that had it, if the two differ:
 * - `chosen`: the migration specifies the key, or changes the child table itself
 * - `unrelated`: SQLite assigned the key, and the rows have no value in common
 * - `ambiguous`: SQLite assigned the key, and the rows have some values in common
 */
export type Reuse = 'chosen' | 'unrelated' | 'ambiguous';

/** The first one that applies decides. */
const REUSES: readonly Reuse[] = ['ambiguous', 'unrelated', 'chosen'];

/** A parent key. */
interface Key {
  readonly table: string;
  readonly columns: readonly string[];
  /** The other columns, by which rows are compared. */
  readonly content: readonly string[];
  readonly children: { readonly table: string; readonly columns: readonly string[] }[];
}

interface ForeignKey {
  readonly child: string;
  readonly parent: string;
  /** `to` is null if the foreign key refers to the primary key. */
  readonly pairs: readonly [seq: number, from: string, to: string | null][];
  readonly columns: readonly [name: string, primaryKeyPosition: number, defaultValue: string | null][];
}

const FOREIGN_KEYS = `SELECT json_object('child', c.name, 'parent', p.name,
    'pairs', json_group_array(json_array(k.seq, k."from", k."to")),
    'columns', json((SELECT json_group_array(json_array(name, pk, dflt_value)) FROM pragma_table_info(p.name))))
  FROM sqlite_master AS c, pragma_foreign_key_list(c.name) AS k, sqlite_master AS p
  WHERE c.type = 'table' AND p.type = 'table' AND p.rootpage > 0 AND p.name = k."table" COLLATE NOCASE
  GROUP BY c.name, k.id`;
const STATE = 'dqlite_reused_key';

export class ReusedKeyCheck {
  readonly #keys: readonly Key[];
  /** The tables whose rows or names the migration changes itself. */
  readonly #changed: ReadonlySet<string | undefined>;

  private constructor(keys: readonly Key[], effects: readonly Effect[]) {
    this.#keys = keys;
    const isAddition = ({ verb, rest }: Effect): boolean => verb === 'alter' && rest[0]?.keyword === 'add';
    this.#changed = new Set(effects.filter(effect => !isAddition(effect)).map(({ target }) => target));
  }

  /** Returns undefined if the schema has no foreign keys. */
  static async of(db: Statements, sql: string, call: CallOptions): Promise<ReusedKeyCheck | undefined> {
    const effects = effectsOf(sql);
    // SQLite cannot drop a column that a trigger uses.
    const dropped = effects.flatMap(({ verb, rest }) =>
      verb === 'alter' && rest[0]?.keyword === 'drop' ? rest.at(-1)!.name : [],
    );
    const keys = new Map<string, Key>();
    for (const [json] of await db.query(FOREIGN_KEYS, [], { ...call, rows: 'array' })) {
      const foreignKey = JSON.parse(String(json)) as ForeignKey;
      const key = keyOf(foreignKey, dropped);
      if (key === undefined) continue;
      const id = JSON.stringify([key.table, key.columns]);
      keys.set(id, { ...key, children: [...(keys.get(id)?.children ?? []), ...key.children] });
    }
    return keys.size === 0 ? undefined : new ReusedKeyCheck([...keys.values()], effects);
  }

  /** The statements that run before the migration's SQL. */
  get before(): string {
    const checks = this.#keys.flatMap((_, n) =>
      REUSES.map(reuse => `CONSTRAINT "${STATE} ${reuse} ${n}" CHECK (found IS NOT '${reuse} ${n}')`),
    );
    return `CREATE TABLE ${STATE} (is_assigned, found, ${checks.join(', ')});
      INSERT INTO ${STATE} VALUES (0, NULL);
      ${this.#keys.map(triggersOf).join('\n')}`;
  }

  /** The statements that run after it. They fail if a key with child rows was reused, and otherwise leave no trace. */
  get after(): string {
    const checks = REUSES.flatMap(reuse => this.#keys.flatMap((key, n) => this.#checksOf(key, n, reuse)));
    const drops = this.#keys.flatMap((_, n) => [
      ...['delete', 'update', 'assign', 'insert'].map(event => `DROP TRIGGER IF EXISTS ${STATE}_${n}_${event};`),
      `DROP TABLE ${STATE}_${n};`,
    ]);
    return [...checks, ...drops, `DROP TABLE ${STATE};`].join('\n');
  }

  /** Returns what the check has found, if it caused the error. */
  findingOf(error: unknown): { readonly reuse: Reuse; readonly table: string } | undefined {
    const match = error instanceof DqliteError && new RegExp(`failed: ${STATE} (\\w+) (\\d+)`).exec(error.message);
    return match ? { reuse: match[1] as Reuse, table: this.#keys[Number(match[2])]!.table } : undefined;
  }

  #checksOf({ columns, children }: Key, n: number, reuse: Reuse): string[] {
    const failIf = (condition: string): string =>
      `UPDATE ${STATE} SET found = '${reuse} ${n}' WHERE EXISTS (SELECT 1 FROM ${STATE}_${n} WHERE ${condition});`;
    return children.flatMap(child => {
      if (this.#changed.has(fold(child.table))) return reuse === 'chosen' ? failIf('reuse IS NOT NULL') : [];
      const referenced = `SELECT ${child.columns.map(quoteName).join()} FROM ${quoteName(child.table)}`;
      return failIf(`reuse = '${reuse}' AND (${columns.map((_, i) => `k${i}`).join()}) IN (${referenced})`);
    });
  }
}

/** Returns undefined if the foreign key does not match its parent table, or the parent's rows cannot be compared. */
function keyOf({ child, parent, pairs, columns }: ForeignKey, dropped: readonly string[]): Key | undefined {
  const sorted = pairs.toSorted(([a], [b]) => a - b);
  const key = sorted.flatMap(
    ([seq, , to]) =>
      columns.find(([name, position]) => (to === null ? position === seq + 1 : fold(name) === fold(to)))?.[0] ?? [],
  );
  const content = columns.flatMap(([name, , value]) =>
    key.includes(name) || dropped.includes(fold(name)) || isComputed(value) ? [] : name,
  );
  if (key.length < sorted.length || content.length === 0) return undefined;
  return { table: parent, columns: key, content, children: [{ table: child, columns: sorted.map(pair => pair[1]) }] };
}

/** A default such as the current time differs even if the same row is inserted again. */
const isComputed = (defaultValue: string | null): boolean =>
  wordsOf(defaultValue ?? '').some(({ keyword }) => keyword === '(' || keyword.startsWith('current_'));

/** The table keeps the first row that gave up each key. The triggers name no child table, which may be dropped. */
function triggersOf({ table, columns, content }: Key, n: number): string {
  const [parent, former] = [quoteName(table), `${STATE}_${n}`];
  const each = (names: readonly string[], separator: string, text: (name: string, i: number) => string): string =>
    names.map((name, i) => text(quoteName(name), i)).join(separator);
  const hasKeyOf = (row: string): string => each(columns, ' AND ', (name, i) => `k${i} = ${row}.${name}`);
  const keep = `INSERT INTO ${former} SELECT NULL, ${each([...columns, ...content], ', ', name => `OLD.${name}`)}
    WHERE NOT EXISTS (SELECT 1 FROM ${former} WHERE ${hasKeyOf('OLD')});`;
  const compare = (isAssigned: string): string => `UPDATE ${former} SET reuse = CASE
    WHEN ${each(content, ' AND ', (name, i) => `c${i} IS NEW.${name}`)} THEN NULL
    WHEN NOT ${isAssigned} THEN 'chosen'
    WHEN ${each(content, ' OR ', (name, i) => `c${i} = NEW.${name}`)} THEN 'ambiguous'
    ELSE 'unrelated' END WHERE ${hasKeyOf('NEW')};`;
  // In a BEFORE trigger, a rowid that SQLite has yet to assign is -1.
  return `CREATE TABLE ${former} AS SELECT NULL AS reuse, ${each(columns, ', ', (name, i) => `${name} AS k${i}`)},
      ${each(content, ', ', (name, i) => `${name} AS c${i}`)} FROM ${parent} WHERE 0;
    CREATE INDEX ${former}_key ON ${former} (${each(columns, ', ', (_, i) => `k${i}`)});
    CREATE TRIGGER ${former}_delete AFTER DELETE ON ${parent} BEGIN ${keep} END;
    CREATE TRIGGER ${former}_update AFTER UPDATE ON ${parent}
      WHEN ${each(columns, ' OR ', name => `OLD.${name} IS NOT NEW.${name}`)} BEGIN ${keep} ${compare('0')} END;
    CREATE TRIGGER ${former}_assign BEFORE INSERT ON ${parent}
      BEGIN UPDATE ${STATE} SET is_assigned = NEW.${quoteName(columns[0]!)} IS -1; END;
    CREATE TRIGGER ${former}_insert AFTER INSERT ON ${parent} BEGIN ${compare(`(SELECT is_assigned FROM ${STATE})`)} END;`;
}
