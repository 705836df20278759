/** Follows rows through the renames and copies of statements that have not run yet. */

import { wordsOf } from '../../base/sql/words.ts';
import { effectsOf } from './effects.ts';
import type { MigrationStatement } from './script.ts';

/** How a table relates to the database before the statements. All names are case-folded, and need not exist. */
export interface TableOrigin {
  /** The table's name in the database. Undefined if the statements have dropped that table. */
  readonly stored: string | undefined;
  /** The names in the database from which the table may have rows. */
  readonly sources: readonly string[];
}

const DROPPED: TableOrigin = { stored: undefined, sources: [] };

/** SQLite cannot compile a statement until the earlier ones have run, so this reads their text. */
export class TableOrigins {
  readonly #tables = new Map<string, TableOrigin>();

  constructor(statements: readonly MigrationStatement[]) {
    for (const statement of statements) this.add(statement);
  }

  of(table: string): TableOrigin {
    return this.#tables.get(table) ?? { stored: table, sources: [table] };
  }

  add({ text, head }: MigrationStatement): void {
    if (!/^(?:(?:CREATE|ALTER|DROP) (?:TEMP |TEMPORARY )?(?:TABLE|VIEW)|INSERT|REPLACE|WITH)\b/.test(head)) return;
    const { verb, target, rest } = effectsOf(text)[0]!;
    if (target === undefined) return;
    if (verb === 'alter' && rest[0]?.keyword === 'rename' && rest[1]?.keyword === 'to') {
      this.#tables.set(rest.at(-1)!.name, this.of(target));
      this.#tables.set(target, DROPPED);
    } else if (verb === 'drop') {
      this.#tables.set(target, DROPPED);
    } else if (verb === 'create' || verb === 'insert') {
      const words = wordsOf(text);
      const select = words.findIndex(({ keyword }) => keyword === 'select');
      if (select === -1) return;
      // Any word of the query may name a table.
      const read = words.slice(select).flatMap(({ name }) => this.of(name).sources);
      const { stored, sources } = this.of(target);
      this.#tables.set(target, { stored, sources: [...new Set([...sources, ...read])] });
    }
  }
}
