/** Carries the AUTOINCREMENT counter of a rebuilt table over to its replacement, so that the ids of deleted rows are not reused. */

import { foldCase, quoteText } from '../../base/sql/quote.ts';
import { wordsOf } from '../../base/sql/words.ts';
import { effectsOf } from './effects.ts';
import { TableRebuilds, type RowCopy, type SchemaState } from './rebuilds.ts';
import type { MigrationStatement } from './script.ts';

/** The counters are saved in `sqlite_sequence` itself, under names with this prefix, because a file may drop a table before its copy. */
const SAVED = 'dqlite_saved_counter ';

/** Returns the statements after which a table has the rows of one that the migration replaces. */
function copiesIn(before: SchemaState, statements: readonly MigrationStatement[]): RowCopy[] {
  const rebuilds = new TableRebuilds(statements);
  // An earlier migration has filled such a table.
  const swaps = rebuilds.renames.filter(({ from, to }) => before.tables.has(from) && before.tables.has(to));
  return [
    ...[...before.tables.keys()].flatMap(table => rebuilds.copiesIntoSuccessor(table)),
    ...swaps.filter(({ to }) => rebuilds.drops(to)).map(({ statement, to }) => ({ statement, source: to, target: to })),
  ];
}

/** Whether the file sets the counter itself. A statement that names no table also changes the saved counter. */
function setsCounter(statements: readonly MigrationStatement[], { source, target }: RowCopy): boolean {
  const names = (text: string, name: string): boolean =>
    [quoteText(name), `"${name}"`].some(literal => foldCase(text).includes(literal));
  return statements.some(statement => {
    const { head, text } = statement;
    // Files also delete the counter of a scratch table that they have renamed.
    const isNamed = names(text, source) || (names(text, target) && !head.startsWith('DELETE'));
    return isNamed && isWrite(statement) && effectsOf(text)[0]!.target === 'sqlite_sequence';
  });
}

const isWrite = ({ head }: MigrationStatement): boolean => /^(?:INSERT|REPLACE|UPDATE|DELETE|WITH)\b/.test(head);

const callsChanges = ({ text }: MigrationStatement): boolean =>
  wordsOf(text).some(({ name }, i, words) => name === 'changes' && words[i + 1]?.keyword === '(');

/**
 * Returns where a copy's counter is raised. That write replaces the value of `changes()`, so it waits for the statements that read the
 * value. It never waits for another insert into the table, because a right counter matters more.
 */
function afterCallsOfChanges(statements: readonly MigrationStatement[], copy: RowCopy): RowCopy {
  const following = statements.slice(statements.indexOf(copy.statement) + 1);
  let delayed = copy;
  let { target } = copy;
  for (const statement of following) {
    const [effect] = effectsOf(statement.text);
    if (effect?.verb === 'insert' && effect.target === target) break;
    target = new TableRebuilds([statement]).finalName(target);
    if (callsChanges(statement)) delayed = { ...copy, statement, target };
    else if (isWrite(statement)) break;
  }
  return delayed;
}

/** The statements to add to a migration's transaction. They read the counters under its lock. */
export class KeptCounters {
  readonly #copies: readonly RowCopy[];

  constructor(before: SchemaState, statements: readonly MigrationStatement[]) {
    const copies = before.tables.has('sqlite_sequence') ? copiesIn(before, statements) : [];
    this.#copies = copies
      .filter(copy => !setsCounter(statements, copy))
      .map(copy => afterCallsOfChanges(statements, copy));
  }

  get saveSql(): string {
    if (this.#copies.length === 0) return '';
    const names = this.#copies.map(({ source }) => quoteText(source)).join();
    return `INSERT INTO sqlite_sequence SELECT '${SAVED}' || lower(name), seq FROM sqlite_sequence WHERE lower(name) IN (${names});`;
  }

  /**
   * Raises the counter soon after the copy, because the file may then insert new rows. Any INSERT, even of no rows, gives a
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
