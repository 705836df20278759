/** Builds the statements that record migrations: in `dqlite_migration`, and in the history tables of other tools. */

import { MIGRATION_TABLE } from '../../base/lib/helper-tables.ts';
import { quoteText } from '../../base/sql/quote.ts';
import type { ToolHistory } from './history.ts';
import { isRepeatable, type Migration } from './migration.ts';
import type { MigrationPlan, MigrationStep } from './plan.ts';
import type { RunTime } from './run-time.ts';
import { TOOLS } from './tools.ts';

export const ORPHANS_MESSAGE = 'rows have lost the rows that they refer to';
export const CREATE_RECORDS_SQL: string = `CREATE TABLE IF NOT EXISTS ${MIGRATION_TABLE} (name TEXT PRIMARY KEY, checksum TEXT NOT NULL,
  at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP, orphans INTEGER NOT NULL DEFAULT 0 CONSTRAINT "${ORPHANS_MESSAGE}" CHECK (orphans <= 0)) WITHOUT ROWID`;

type HistoryTarget = Pick<ToolHistory, 'tool' | 'table'>;

/** Builds the statements that record the migrations of one plan. A new plan needs a new recorder. */
export class MigrationRecorder {
  readonly #targets: HistoryTarget[];
  /** Setup statements, which run only in the first transaction. */
  readonly #setupStatements: string[] = [];
  readonly #time: RunTime;

  /** `tables` are the names of all tables in the database. */
  constructor({ steps, tools }: MigrationPlan, tables: readonly string[], time: RunTime) {
    this.#time = time;
    this.#targets = [...tools];
    const settled = steps.filter(
      ({ migration, state }) => migration !== undefined && (state === 'applied' || state === 'skipped'),
    );
    const first = steps.find(({ migration }) => migration !== undefined && !migration.isExternal)!.migration!;
    const tool = TOOLS.find(({ autoCreate }) => autoCreate?.format === first.format);
    if (tool !== undefined && !tables.includes(tool.table)) {
      const definition = tool.autoCreate!.definition(first);
      const columns = definition.split(',').map(column => column.trim().split(' ', 1).join());
      const target = { tool, table: { name: tool.table, id: tool.table, columns } };
      this.#targets.push(target);
      this.#setupStatements.push(`CREATE TABLE IF NOT EXISTS ${tool.table} (${definition});`);
      for (const { migration } of settled) this.#setupStatements.push(toolRecordSql(target, migration!));
    }
    // Copy other tools' records into `dqlite_migration`, so that their tables can be dropped. Skip an `autoCreate` table.
    const isCopied = ({ isRecorded, table }: MigrationStep): boolean =>
      !isRecorded && table !== undefined && table !== tool?.table;
    for (const { migration } of settled.filter(isCopied))
      this.#setupStatements.push(this.#recordSql(migration!, 'OR IGNORE'));
  }

  /** Returns the transaction's first statements. They violate a constraint if another instance or tool has applied the migration. */
  prologueSql(migration: Migration): string {
    const { name, checksum } = migration;
    const outdated = `DELETE FROM ${MIGRATION_TABLE} WHERE name = ${quoteText(name)} AND checksum <> '${checksum}';`;
    const conditions = this.#targets.map(target => isRecordedSql(target, migration));
    return [
      isRepeatable(migration) ? outdated : '',
      this.#recordSql(migration, ''),
      ...this.#setupStatements,
      `UPDATE ${MIGRATION_TABLE} SET checksum = NULL WHERE name = ${quoteText(name)} AND (${['0', ...conditions].join(' OR ')});`,
    ].join('\n');
  }

  epilogueSql(migration: Migration): string {
    const targets = this.#targets.filter(target => !touchesHistoryTable(migration, target));
    return targets.map(target => toolRecordSql(target, migration)).join('\n');
  }

  /** Call this after a migration commits. Returns false if it touched a history table, which invalidates the plan. */
  onCommitted(migration: Migration): boolean {
    this.#setupStatements.length = 0;
    return !this.#targets.some(target => touchesHistoryTable(migration, target));
  }

  /** Returns SQL that marks migrations as applied without running them. It fails if another instance has recorded one of them. */
  baselineSql(steps: readonly MigrationStep[]): string {
    const records = steps.map(({ migration }) =>
      this.#recordSql(migration!, isRepeatable(migration!) ? 'OR REPLACE' : ''),
    );
    const toolRecords = this.#targets.flatMap(target =>
      steps
        .filter(
          ({ state, table }) =>
            state === 'pending' || state === 'failed' || (state === 'blocked' && table === undefined),
        )
        .map(({ migration }) => toolRecordSql(target, migration!)),
    );
    return [...records, ...this.#setupStatements, ...toolRecords].join('\n');
  }

  #recordSql({ name, checksum }: Migration, onConflict: string): string {
    const values = `${quoteText(name)}, '${checksum}', ${this.#time.sql}`;
    return `INSERT ${onConflict} INTO ${MIGRATION_TABLE} (name, checksum, at) VALUES (${values});`;
  }
}

function toolRecordSql({ tool, table }: HistoryTarget, migration: Migration): string {
  const key = tool.keyOf(migration);
  return key === undefined ? '' : `${tool.recordSql(table, migration, key)};`;
}

function isRecordedSql({ tool, table }: HistoryTarget, migration: Migration): string {
  const key = tool.keyOf(migration);
  if (key === undefined) return '0';
  return (
    tool.isRecordedSql?.(table, migration, key) ??
    `EXISTS (SELECT 1 FROM ${table.id} WHERE ${tool.keyColumn} = ${quoteText(key)})`
  );
}

/** Whether a migration writes to a history table or drops it, as some migrations do. */
function touchesHistoryTable({ sql }: Migration, { table }: HistoryTarget): boolean {
  const name = table.name.replaceAll(/\W/g, '.');
  return new RegExp(`\\b(?:INTO|TABLE|EXISTS)\\s+["\`[]?${name}\\b`, 'i').test(sql);
}
