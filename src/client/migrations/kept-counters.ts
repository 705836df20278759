/** Carries the AUTOINCREMENT counter of a rebuilt table over to its replacement, so that the ids of deleted rows are not reused. */

import { foldCase, quoteText } from '../../base/sql/quote.ts';
import { effectsOf } from './effects.ts';
import { TableRebuilds, type SchemaState } from './rebuilds.ts';
import type { MigrationStatement } from './script.ts';
import { TableOrigins } from './table-origins.ts';

/** The counters are saved in `sqlite_sequence` itself, under names with this prefix, because a file may drop a table before its copy. */
const SAVED = 'dqlite_saved_counter ';
const CHANGES_ROWS = /^(?:INSERT|REPLACE|UPDATE|DELETE|WITH)\b/;

/** A statement that copies rows of a rebuilt table into its replacement. The names are case-folded. */
interface Copy {
  readonly statement: MigrationStatement;
  /** The rebuilt table's name before the migration. */
  readonly source: string;
  readonly target: string;
}

function copiesIn(before: SchemaState, statements: readonly MigrationStatement[]): Copy[] {
  const changes = new TableRebuilds(statements);
  const origins = new TableOrigins([]);
  return statements.flatMap((statement, position) => {
    origins.add(statement);
    const { verb, target } = CHANGES_ROWS.test(statement.head) ? effectsOf(statement.text)[0]! : {};
    if (verb !== 'insert' || target === undefined) return [];
    const { stored, sources } = origins.of(target);
    const rebuilt = sources.filter(source => source !== stored && before.tables.has(source));
    if (rebuilt.length === 0) return [];
    const finalName = new TableRebuilds(statements.slice(position)).finalName(target);
    return rebuilt
      .filter(source => changes.successorsOf(source).includes(finalName))
      .map(source => ({ statement, source, target }));
  });
}

/** Whether the file sets the counter itself. A statement that names no table also changes the saved counter. */
function setsCounter(statements: readonly MigrationStatement[], { source, target }: Copy): boolean {
  const literals = [source, target].flatMap(name => [quoteText(name), `"${name}"`]);
  return statements.some(
    ({ head, text }) =>
      CHANGES_ROWS.test(head) &&
      literals.some(literal => foldCase(text).includes(literal)) &&
      effectsOf(text)[0]!.target === 'sqlite_sequence',
  );
}

/** The statements to add to a migration's transaction. They read the counters under its lock. */
export class KeptCounters {
  readonly #copies: readonly Copy[];

  constructor(before: SchemaState, statements: readonly MigrationStatement[]) {
    const copies = before.tables.has('sqlite_sequence') ? copiesIn(before, statements) : [];
    this.#copies = copies.filter(copy => !setsCounter(statements, copy));
  }

  get saveSql(): string {
    if (this.#copies.length === 0) return '';
    const names = this.#copies.map(({ source }) => quoteText(source)).join();
    return `INSERT INTO sqlite_sequence SELECT '${SAVED}' || lower(name), seq FROM sqlite_sequence WHERE lower(name) IN (${names});`;
  }

  /**
   * Raises the counter directly after the copy, because the file may then insert new rows. Any INSERT, even of no rows, gives a
   * table with AUTOINCREMENT its row in `sqlite_sequence`.
   */
  statementsAfter(statement: MigrationStatement): string[] {
    return this.#copies
      .filter(copy => copy.statement === statement)
      .map(({ source, target }) => {
        const saved = `(SELECT max(CAST(seq AS INTEGER)) FROM sqlite_sequence WHERE name = ${quoteText(SAVED + source)})`;
        return `UPDATE sqlite_sequence SET seq = ${saved} WHERE lower(name) = ${quoteText(target)} AND seq < ${saved};`;
      });
  }

  get cleanUpSql(): string {
    return this.#copies.length === 0 ? '' : `DELETE FROM sqlite_sequence WHERE name GLOB '${SAVED}*';`;
  }
}
