/**
 * Decides whether a migration may run again with double-quoted strings, after SQLite has found no column for such a name. If the name was
 * meant as a column, the retry would store the name in place of the column's values.
 */

import { wordsOf } from '../../base/sql/words.ts';
import { effectsOf, type SqlEffect } from './effects.ts';
import type { Migration, ToolFormat } from './migration.ts';
import { TableRebuilds, type SchemaState } from './rebuilds.ts';
import { parseScript, type MigrationStatement } from './script.ts';

/** The formats in which a double-quoted string stays an error. The others fall back to accepting it, like their tools. */
const STRICT_FORMATS: ReadonlySet<ToolFormat> = new Set(['plain', 'Drizzle']);

const isAlter = ({ head }: MigrationStatement): boolean => head.startsWith('ALTER TABLE');

/** Returns the columns that `ALTER TABLE … DROP` or `RENAME` removes. */
function removedColumns(statements: readonly MigrationStatement[], action: 'drop' | 'rename'): string[] {
  return statements
    .filter(isAlter)
    .flatMap(({ text }) => effectsOf(text))
    .flatMap(({ rest: [verb, second, third] }: SqlEffect) => {
      if (verb?.keyword !== action || second?.keyword === 'to' || second?.keyword === 'constraint') return [];
      return (second?.keyword === 'column' ? third : second)?.name ?? [];
    });
}

/** `all` are the directory's migrations, and `before` is the schema before this one. */
export function mayUseQuotedStrings(migration: Migration, all: readonly Migration[], before: SchemaState): boolean {
  if (STRICT_FORMATS.has(migration.format)) return false;
  const { statements } = parseScript(migration.sql);
  const rebuilds = new TableRebuilds(statements);
  // Many first migrations begin by dropping tables that do not exist.
  const tables = [...before.tables].flatMap(([name, type]) =>
    type === 'table' ? [name, rebuilds.finalName(name)] : [],
  );
  if (tables.some(name => rebuilds.drops(name)) || removedColumns(statements, 'drop').length > 0) return false;
  // A later file may drop the original, and an UPDATE needs no drop to lose values.
  const history = all.slice(0, all.indexOf(migration) + 1).flatMap(({ sql }) => parseScript(sql).statements);
  const removed = new Set([...removedColumns(history, 'drop'), ...removedColumns(history, 'rename')]);
  return !statements
    .filter(statement => !isAlter(statement))
    .some(({ text }) => wordsOf(text).some(word => word.text.startsWith('"') && removed.has(word.name)));
}
