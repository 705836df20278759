/**
 * Counts orphaned rows before and after a migration that runs with foreign keys off (design rules, "Migrations"). The
 * difference goes into the migration's record, whose CHECK constraint rejects an increase.
 */

import { MIGRATION_TABLE } from '../../base/lib/helper-tables.ts';
import { pragmaOf } from '../../base/sql/pragma.ts';
import { quoteText } from '../../base/sql/quote.ts';
import { scanSql } from '../../base/sql/statements.ts';
import { isKeyword, parseWordTrees } from '../../base/sql/word-tree.ts';
import { firstWords } from '../../base/sql/words.ts';
import type { Migration } from './migration.ts';
import type { MigrationStatement } from './script.ts';

/** The statements that run before and after the migration's SQL. */
export interface OrphanCheck {
  readonly beforeSql: string;
  readonly afterSql: string;
}

/** Enough words for the longest prefix, a qualified name and the new name of a renamed table. */
const HEAD_WORDS = 12;
/** The keywords before the name of the object that a statement changes. */
const TARGET_PREFIXES: readonly RegExp[] = [
  /^(?:insert(?: or \w+)?|replace) into /,
  /^update (?:or \w+ )?/,
  /^delete from /,
  /^create (?:temp |temporary )?(?:table|view) (?:if not exists )?/,
  /^drop (?:table|view|index) (?:if exists )?/,
  /^alter table /,
];
/** Statements that change neither rows nor the keys that existing rows refer to. */
const HARMLESS_STATEMENT = /^(?:create (?:unique )?index|drop trigger|analyze|savepoint|release|rollback) /;
const HARMLESS_PRAGMAS: ReadonlySet<string> = new Set([
  'application_id',
  'defer_foreign_keys',
  'ignore_check_constraints',
  'legacy_alter_table',
  'optimize',
  'user_version',
]);
/** A write to one of these tables may edit the schema, or the record that holds the check's state. */
const INTERNAL_TABLE = /^(?:dqlite_|sqlite_(?!sequence$))/;

export function orphanCheckOf({ name, checksum }: Migration, statements: readonly MigrationStatement[]): OrphanCheck {
  const updateRecord = (assignments: string): string =>
    `UPDATE ${MIGRATION_TABLE} SET ${assignments} WHERE name = ${quoteText(name)};`;
  const targets = targetsOfAll(statements);
  if (targets === undefined) {
    const count = '(SELECT count(*) FROM pragma_foreign_key_check)';
    return {
      beforeSql: updateRecord(`orphans = orphans - ${count}`),
      afterSql: updateRecord(`orphans = orphans + ${count}`),
    };
  }
  // The migration can drop the triggers and indexes that decide which tables to read. The record's checksum therefore holds
  // the list between the two counts. A table for that would turn every migration into a schema change.
  const count = countSql(`${MIGRATION_TABLE}.checksum`);
  return {
    beforeSql: [`checksum = ${affectedTablesSql(targets)}`, `orphans = orphans - ${count}`]
      .map(updateRecord)
      .join('\n'),
    afterSql: updateRecord(`orphans = orphans + ${count}, checksum = ${quoteText(checksum)}`),
  };
}

/** Returns a subquery that counts the orphans in those tables of a JSON array that exist. */
const countSql = (tables: string): string => `(
  SELECT coalesce(sum((SELECT count(*) FROM pragma_foreign_key_check(t.name, 'main'))), 0) FROM main.sqlite_master AS t
  WHERE t.type = 'table' AND t.name COLLATE NOCASE IN (SELECT value FROM json_each(${tables})))`;

/**
 * Returns a subquery for the names of the tables whose orphans can change, as a JSON array. A unique index stands for its table,
 * because it may be a parent key. Triggers and virtual tables can write to any table.
 */
const affectedTablesSql = (targets: readonly string[]): string => `(
  WITH target (name) AS (SELECT value FROM json_each(${quoteText(JSON.stringify(targets))})),
  changed (name) AS (
    SELECT name FROM target
    UNION SELECT tbl_name FROM main.sqlite_master
      WHERE type = 'index' AND sql NOT LIKE 'CREATE INDEX %' AND name COLLATE NOCASE IN target),
  indirect_write AS (
    SELECT 1 FROM main.sqlite_master
      WHERE (type = 'trigger' OR (type = 'table' AND rootpage = 0)) AND tbl_name COLLATE NOCASE IN target
    UNION ALL SELECT 1 FROM sqlite_temp_master WHERE type = 'trigger')
  SELECT json_group_array(name) FROM (
    SELECT name FROM changed
    UNION SELECT t.name FROM main.sqlite_master AS t WHERE t.type = 'table' AND (
      EXISTS (SELECT 1 FROM indirect_write) OR
      EXISTS (SELECT 1 FROM pragma_foreign_key_list(t.name, 'main') AS k WHERE k."table" COLLATE NOCASE IN changed))))`;

/** Returns the names of the objects that the statements write, create, drop or rename, or undefined if there may be others. */
function targetsOfAll(statements: readonly MigrationStatement[]): string[] | undefined {
  const all = new Set<string>();
  for (const { text } of statements) {
    const targets = targetsOf(text);
    if (targets === undefined || targets.some(name => INTERNAL_TABLE.test(name))) return undefined;
    for (const name of targets) all.add(name);
  }
  return [...all];
}

function targetsOf(statement: string): string[] | undefined {
  const { verb, kind, isRead } = scanSql(statement).statements[0]!;
  if (isRead) return [];
  if (kind === 'pragma') return HARMLESS_PRAGMAS.has(pragmaOf(statement)?.name ?? '') ? [] : undefined;
  const words = firstWords(withoutCommonTables(statement, verb.toLowerCase()), HEAD_WORDS);
  const head = words.map(({ keyword }) => `${keyword} `).join('');
  if (HARMLESS_STATEMENT.test(head)) return [];
  const prefix = TARGET_PREFIXES.map(pattern => pattern.exec(head)?.[0]).find(match => match !== undefined);
  if (prefix === undefined) return undefined;
  const rest = words.slice(prefix.split(' ').length - 1);
  const [target, action, preposition, newName] = isKeyword(rest[1], '.') ? rest.slice(2) : rest;
  if (target === undefined) return undefined;
  const isRename = isKeyword(action, 'rename') && isKeyword(preposition, 'to') && newName !== undefined;
  return isRename ? [target.name, newName.name] : [target.name];
}

/** Removes the WITH clause before a statement's `verb`, if any. */
function withoutCommonTables(statement: string, verb: string): string {
  if (!isKeyword(firstWords(statement, 1)[0], 'with')) return statement;
  const terms = parseWordTrees(statement);
  const first = terms.find((term, i) => Array.isArray(terms[i - 1]) && isKeyword(term, verb));
  return statement.slice(first?.start);
}
