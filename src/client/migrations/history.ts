/** Reads the applied migrations from dqlite-node's records and from the history tables of other tools. */

import { DqliteError } from '../../base/lib/errors.ts';
import { MIGRATION_TABLE } from '../../base/lib/helper-tables.ts';
import { foldCase, quoteText } from '../../base/sql/quote.ts';
import type { StatementExecutor } from '../coordination/database.ts';
import type { CallOptions } from '../types.ts';
import { HISTORY_TABLE_NAME, UNSUPPORTED_HISTORY_TABLE_NAME, TOOLS } from './tools.ts';
import type { ToolTable, MigrationTool } from './tools.ts';

export interface ToolHistoryRow {
  readonly key: string;
  /** `baseline`: every migration up to this version counts as applied. */
  readonly state: 'applied' | 'failed' | 'baseline';
  readonly checksum: string | null;
  readonly name: string | null;
}

export interface ToolHistory {
  readonly tool: MigrationTool;
  readonly table: ToolTable;
  readonly rows: readonly ToolHistoryRow[];
}

export interface AppliedHistory {
  /** The checksums in dqlite-node's records, by migration name. */
  readonly records: ReadonlyMap<string, string>;
  /** When each of those migrations was applied (`run-time.ts`), as text that sorts by time. The resolution is a second. */
  readonly appliedAt: ReadonlyMap<string, string>;
  readonly tools: readonly ToolHistory[];
  /** Other evidence that migrations have run: nonempty history tables in an unknown format, and `user_version`. */
  readonly unknownSources: readonly string[];
  readonly tables: readonly string[];
}

type QueryFunction = (sql: string) => PromiseLike<readonly (readonly unknown[])[]>;

/** Reads the history without changing the database. `ignored` lists the tables to skip, and may include `user_version`. */
export async function readHistory(
  db: StatementExecutor,
  ignored: readonly string[],
  call: CallOptions,
): Promise<AppliedHistory> {
  const read: QueryFunction = sql => db.query(sql, [], { ...call, rows: 'array' });
  const isIgnored = (name: string): boolean => ignored.some(other => foldCase(other) === foldCase(name));
  let own = await readRecords(read);
  for (;;) {
    const tables = (await read("SELECT name FROM sqlite_master WHERE type = 'table'")).map(([name]) => String(name));
    const { tools, unknownSources: unknown } = await readToolHistories(
      read,
      tables.filter(name => name !== MIGRATION_TABLE && !isIgnored(name)),
    );
    const [[version] = []] = await read('SELECT user_version FROM pragma_user_version');
    if (Number(version) > 0 && !isIgnored('user_version')) unknown.push('user_version');
    // These reads are separate transactions, so start over if another instance applied a migration between them.
    const before = own;
    own = await readRecords(read);
    if (own.records.size === before.records.size) return { ...own, tools, unknownSources: unknown, tables };
  }
}

async function readRecords(read: QueryFunction): Promise<Pick<AppliedHistory, 'records' | 'appliedAt'>> {
  const rows = await read(`SELECT name, checksum, at FROM ${MIGRATION_TABLE}`).then(undefined, (error: unknown) => {
    if (error instanceof DqliteError && error.message.includes(`no such table: ${MIGRATION_TABLE}`)) return [];
    throw error;
  });
  return {
    records: new Map(rows.map(([name, checksum]) => [String(name), String(checksum)])),
    appliedAt: new Map(rows.map(([name, , at]) => [String(name), String(at)])),
  };
}

async function readToolHistories(
  read: QueryFunction,
  names: readonly string[],
): Promise<{ tools: ToolHistory[]; unknownSources: string[] }> {
  const tools: ToolHistory[] = [];
  const unknown: string[] = [];
  for (const name of names.filter(name => HISTORY_TABLE_NAME.test(name) || UNSUPPORTED_HISTORY_TABLE_NAME.test(name))) {
    const described = await read(`SELECT lower(name) FROM pragma_table_info(${quoteText(name)}) ORDER BY 1`);
    const table = {
      name,
      id: `\`${name.replaceAll('`', '``')}\``,
      columns: described.map(([column]) => String(column)),
    };
    const tool = TOOLS.find(({ columns }) => columns.test(table.columns.join(' ')));
    if (tool !== undefined) {
      // Cast to text, so that the client's integer and date options have no effect.
      const texts = 'CAST(key AS TEXT), state, CAST(checksum AS TEXT), CAST(name AS TEXT)';
      const values = await read(`SELECT ${texts} FROM (${tool.selectSql(table)}) WHERE key IS NOT NULL`);
      const rows = values.map(([key, state, checksum, name]) => ({ key, state, checksum, name }) as ToolHistoryRow);
      tools.push({ tool, table, rows });
    } else if (UNSUPPORTED_HISTORY_TABLE_NAME.test(name) || TOOLS.some(({ table }) => table === name)) {
      if ((await read(`SELECT 1 FROM ${table.id} LIMIT 1`)).length > 0) unknown.push(name);
    }
  }
  return { tools, unknownSources: unknown };
}
