/** Finds the triggers that a migration loses by rebuilding a table. */

import { DqliteError } from '../../base/lib/errors.ts';
import { MIGRATION_TABLE } from '../../base/lib/helper-tables.ts';
import { foldCase, quoteText } from '../../base/sql/quote.ts';
import { statementWords } from '../../base/sql/words.ts';
import { effectsOf, type SqlEffect } from './effects.ts';
import type { Migration } from './migration.ts';
import { TableRebuilds, type SchemaState, type TableTrigger } from './rebuilds.ts';
import { parseScript, type MigrationStatement } from './script.ts';

export interface TriggerAtRisk extends TableTrigger {
  /** The first later migration that creates the trigger again, or drops it or its table. */
  readonly repair: Migration | undefined;
}

interface TriggerStatement extends TableTrigger {
  readonly isDrop: boolean;
  /** CREATE TRIGGER IF NOT EXISTS does nothing if the trigger is still on another table. */
  readonly isConditional: boolean;
}

const LOST_MARKER = 'dqlite_lost_triggers';

function triggerStatements(statements: readonly MigrationStatement[]): TriggerStatement[] {
  return statements
    .filter(({ head }) => /^(?:CREATE|DROP) TRIGGER\b/.test(head))
    .map(({ text }) => {
      const { verb, target = '', rest } = effectsOf(text)[0]!;
      const isConditional = statementWords(text)[2]?.keyword === 'if';
      return { name: target, table: triggerTable(rest), isDrop: verb === 'drop', isConditional };
    });
}

function triggerTable(words: SqlEffect['rest']): string {
  const at = words.findIndex(({ keyword }) => keyword === 'on') + 1;
  return words[words[at + 1]?.keyword === '.' ? at + 2 : at]?.name ?? '';
}

/** Returns the triggers that should exist after the statements, including those that the statements create. */
function expectedTriggers(before: SchemaState, statements: readonly MigrationStatement[]): TableTrigger[] {
  const expected = new Map(before.triggers);
  for (const { name, table, isDrop, isConditional } of triggerStatements(statements)) {
    if (isDrop) expected.delete(name);
    else if (!isConditional || !expected.has(name)) expected.set(name, { name, table });
  }
  return [...expected.values()];
}

/** Returns whether a later migration repairs the loss of a trigger, or declares it as deliberate. */
function repairs(later: Migration, trigger: TableTrigger, changes: TableRebuilds): boolean {
  const [name, table] = [foldCase(trigger.name), foldCase(trigger.table)];
  const { statements } = parseScript(later.sql);
  const laterChanges = new TableRebuilds(statements);
  const renamed = changes.finalName(table);
  const successor = changes.provides(table) ? table : changes.successorsOf(table).at(-1)!;
  if (laterChanges.drops(successor) && !laterChanges.provides(successor)) return true;
  const staysOnRenamedTable = renamed !== table && !changes.drops(renamed) && !laterChanges.drops(renamed);
  return triggerStatements(statements).some(
    statement => statement.name === name && (statement.isDrop || !statement.isConditional || !staysOnRenamedTable),
  );
}

export class LostTriggerCheck {
  /** The triggers of the tables that the migration drops or renames, except those that it drops with DROP TRIGGER. */
  readonly atRisk: readonly TriggerAtRisk[];
  readonly #changes: TableRebuilds;

  /** `later` are the migrations that will run after this one. */
  constructor(before: SchemaState, statements: readonly MigrationStatement[], later: readonly Migration[]) {
    const changes = (this.#changes = new TableRebuilds(statements));
    this.atRisk = expectedTriggers(before, statements)
      .filter(({ table }) => changes.successorsOf(foldCase(table)).length > 0)
      .map(trigger => ({ ...trigger, repair: later.find(migration => repairs(migration, trigger, changes)) }));
  }

  /**
   * Returns a statement that fails if a trigger without a repair is lost. An invalid JSON path raises an error that contains the
   * path, which here lists the positions of those triggers.
   */
  verifySql(recordCondition: string): string {
    const exists = (types: string, names: readonly string[]): string =>
      `EXISTS (SELECT 1 FROM sqlite_master WHERE type IN (${types}) AND lower(name) IN (${names.map(quoteText).join()}))`;
    const rows = this.atRisk.flatMap((trigger, position) => {
      if (trigger.repair !== undefined) return [];
      const [name, table] = [foldCase(trigger.name), foldCase(trigger.table)];
      const owner = `(SELECT lower(tbl_name) FROM sqlite_master WHERE type = 'trigger' AND lower(name) = ${quoteText(name)})`;
      const isReplaced = exists("'table'", [table]);
      const hasSuccessor = exists("'table', 'view'", this.#changes.successorsOf(table));
      // The comparison is NULL if the trigger is gone, and true if it has followed a renamed table.
      const isLost = `CASE ${owner} <> ${quoteText(table)} WHEN 0 THEN 0 WHEN 1 THEN ${isReplaced} ELSE ${hasSuccessor} END`;
      return `(${position}, ${isLost})`;
    });
    if (rows.length === 0) return '';
    const path = `'${LOST_MARKER} ' || (SELECT group_concat(column1) FROM (VALUES ${rows.join()}) WHERE column2)`;
    return `UPDATE ${MIGRATION_TABLE} SET at = coalesce(json_extract('{}', ${path}), at) WHERE ${recordCondition};`;
  }

  /** Returns the error to report, if `verifySql` caused `error`. */
  explain(error: DqliteError): DqliteError | undefined {
    const positions = new RegExp(`${LOST_MARKER} ([\\d,]+)`).exec(error.message)?.[1]?.split(',');
    if (positions === undefined) return undefined;
    const lost = positions.map(position => this.atRisk[Number(position)]!);
    const list = lost.map(({ name, table }) => `${name} on ${table}`).join(', ');
    return new DqliteError('CONFIGURATION', `its rebuild loses triggers (${list}), so it was rolled back`, {
      hint:
        'repeat each CREATE TRIGGER at the end of the file, or add DROP TRIGGER IF EXISTS if the loss is deliberate. ' +
        'If the file is already applied elsewhere, put both statements in a new migration instead',
      committed: false,
    });
  }

  /** Returns the triggers that the committed migration has lost. A table that stays dropped takes its triggers deliberately. */
  lostIn(after: SchemaState): TriggerAtRisk[] {
    return this.atRisk.filter(({ name, table }) => {
      const owner = after.triggers.get(foldCase(name))?.table;
      if (owner !== undefined)
        return foldCase(owner) !== foldCase(table) && after.tables.get(foldCase(table)) === 'table';
      return this.#changes.successorsOf(foldCase(table)).some(successor => after.tables.has(successor));
    });
  }
}
