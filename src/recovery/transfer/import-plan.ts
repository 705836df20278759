/** Plans an import before anything is written: whether it is possible, what to copy, and what to create before and after the rows. */

import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { foldCase, quoteName, quoteText } from '../../base/sql/quote.ts';
import {
  COMPUTED_MODULES,
  COPYABLE_MODULES,
  moduleOf,
  fts5OptionOf,
  shadowTables,
} from '../../base/sql/virtual-table.ts';
import { indexedRowsSql } from './fts5-rows.ts';
import { SourceDatabase } from './source-database.ts';

export interface ImportedObject {
  readonly type: 'table' | 'index' | 'view' | 'trigger';
  readonly name: string;
  readonly sql: string;
}

export interface RowCopyPlan {
  readonly table: string;
  readonly selectSql: string;
  readonly countSql: string;
  /** `INSERT INTO ... `, up to VALUES. */
  readonly insert: string;
  readonly columnCount: number;
}

export interface TablePlan extends ImportedObject {
  readonly type: 'table';
  readonly copies: readonly RowCopyPlan[];
}

export interface ImportPlan {
  readonly tables: readonly TablePlan[];
  /** The indexes, in an order in which they can be created. */
  readonly indexes: readonly ImportedObject[];
  readonly viewsAndTriggers: readonly ImportedObject[];
  readonly internalTables: readonly InternalTable[];
  readonly pragmas: readonly string[];
  /** Notes for the user on what will differ after the import. */
  readonly notes: readonly string[];
  /** The application's tables that are named like a shadow table. SQLite rejects SQL writes to them. */
  readonly readOnlyTables: readonly string[];
}

/** A table that SQLite creates automatically, for AUTOINCREMENT or ANALYZE. */
export interface InternalTable {
  readonly createSql?: string;
  readonly copy: RowCopyPlan;
}

const ROWID_NAMES = ['_rowid_', 'rowid', 'oid'];

/** Throws DqliteError UNSUPPORTED or DAMAGED. */
export function planImport(source: SourceDatabase): ImportPlan {
  const objects = schemaObjects(source);
  rejectUnknownModules(objects);
  const kinds = new Map<string, { kind: string; withoutRowid: boolean }>();
  for (const [name, kind, withoutRowid] of source.queryStrings(
    "SELECT name, type, wr FROM pragma_table_list WHERE schema = 'main'",
  )) {
    kinds.set(name!, { kind: kind!, withoutRowid: withoutRowid === '1' });
  }
  const shadows = new Set(objects.flatMap(({ name, sql }) => shadowTables(name, sql)));
  const tables: TablePlan[] = [];
  const internalTables: InternalTable[] = [];
  const notes: string[] = [];
  for (const { type, name, sql } of objects) {
    if (type !== 'table') continue;
    const kind = kinds.get(name);
    if (name.startsWith('sqlite_')) {
      if (name === 'sqlite_sequence') internalTables.push({ copy: planRowCopy(name, ['name', 'seq'].map(quoteName)) });
      else if (name === 'sqlite_stat1') {
        internalTables.push({
          createSql: 'ANALYZE sqlite_schema',
          copy: planRowCopy(name, ['tbl', 'idx', 'stat'].map(quoteName)),
        });
      } else notes.push(`${name} is not imported; run ANALYZE to regenerate the statistics`);
    } else if (kind?.kind === 'virtual') {
      tables.push({ type, name, sql, copies: planVirtualTableCopies(source, name, sql) });
    } else if (!shadows.has(foldCase(name))) {
      const copy = planTableCopy(source, name, kind?.withoutRowid === true);
      tables.push({ type, name, sql, copies: [copy] });
    }
  }
  const number = (pragma: string): string => source.queryStrings(`PRAGMA ${pragma}`)[0]?.[0] ?? '0';
  return {
    tables,
    indexes: objects.filter(({ type }) => type === 'index'),
    viewsAndTriggers: [
      ...objects.filter(({ type }) => type === 'view'),
      ...objects.filter(({ type }) => type === 'trigger'),
    ],
    internalTables,
    pragmas: ['user_version', 'application_id'].map(pragma => `PRAGMA ${pragma} = ${number(pragma)}`),
    notes: [...notes, ...layoutNotes(source)],
    readOnlyTables: tables.map(({ name }) => name).filter(name => kinds.get(name)?.kind === 'shadow'),
  };
}

export const hasAutoVacuum = (source: SourceDatabase): boolean =>
  source.queryStrings('PRAGMA auto_vacuum')[0]![0] !== '0';

/** Returns notes on the settings (page size, `auto_vacuum`) that change unless the file is uploaded as is. */
export function layoutNotes(source: SourceDatabase): string[] {
  const pageSize = source.queryStrings('PRAGMA page_size')[0]![0];
  return [
    ...(pageSize === '4096' ? [] : [`the page size will change from ${pageSize} to 4096 bytes`]),
    ...(hasAutoVacuum(source) ? ['the auto_vacuum setting is not imported'] : []),
  ];
}

/** Returns the first definition that plain SQLite rejects, for example because it calls a function of the application. */
export function findRejectedDefinition(objects: readonly ImportedObject[]): string | undefined {
  using scratch = SourceDatabase.openScratch();
  for (const { name, sql } of objects) {
    try {
      scratch.exec(sql);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      return `"${name}": ${messageOf(error.cause ?? error)}`;
    }
  }
  return undefined;
}

/** Returns the tables, indexes, views and triggers in their order in `sqlite_schema`. */
function schemaObjects(source: SourceDatabase): ImportedObject[] {
  const sql = 'SELECT type, name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid';
  return source.queryStrings(sql).map(([type, name, text]) => {
    if (type !== 'table' && type !== 'index' && type !== 'view' && type !== 'trigger') {
      throw new DqliteError('DAMAGED', `the file's schema contains "${name}" of unknown type "${type}"`);
    }
    return { type, name: name!, sql: text! };
  });
}

/** Rejects virtual tables with an unknown module or FTS5 tokenizer, because no query could use them after the import. */
function rejectUnknownModules(objects: readonly ImportedObject[]): void {
  const modules = [...Object.keys(COPYABLE_MODULES), ...COMPUTED_MODULES];
  const remedy = 'copy the file, drop the table from the copy, and import the copy';
  for (const { name, sql } of objects) {
    const module = moduleOf(sql);
    if (module === undefined || modules.includes(module)) continue;
    throw new DqliteError('UNSUPPORTED', `the virtual table "${name}" uses the unsupported module ${module}`, {
      hint: `only ${modules.join(', ')} can be imported: ${remedy}`,
    });
  }
  const tokenized = objects.filter(({ sql }) => fts5OptionOf(sql, 'tokenize') !== undefined);
  const rejected = tokenized.length === 0 ? undefined : findRejectedDefinition(tokenized);
  if (rejected !== undefined) throw new DqliteError('UNSUPPORTED', `the FTS5 table ${rejected}`, { hint: remedy });
}

/** Returns a table's column names, without generated columns and the hidden columns of virtual tables. */
function columnsOf(source: SourceDatabase, table: string): string[] {
  return source
    .queryStrings(`SELECT name FROM pragma_table_xinfo(${quoteText(table)}) WHERE hidden = 0`)
    .map(([name]) => name!);
}

function planTableCopy(source: SourceDatabase, table: string, withoutRowid: boolean): RowCopyPlan {
  const columns = columnsOf(source, table);
  const all = source
    .queryStrings(`SELECT name FROM pragma_table_xinfo(${quoteText(table)})`)
    .map(([name]) => foldCase(name!));
  // Copy the rowid, because other tables can refer to it. It is inaccessible if columns shadow all three of its names.
  const rowid = withoutRowid ? undefined : ROWID_NAMES.find(name => !all.includes(name));
  // Read the table itself, because a covering index of a backup may be missing entries.
  const keySql = `SELECT name FROM pragma_index_list(${quoteText(table)}) WHERE origin = 'pk'`;
  const access = withoutRowid ? `INDEXED BY ${quoteName(source.queryStrings(keySql)[0]![0]!)}` : 'NOT INDEXED';
  const names = columns.map(quoteName);
  return planRowCopy(table, rowid === undefined ? names : [rowid, ...names], `${quoteName(table)} ${access}`);
}

function planVirtualTableCopies(source: SourceDatabase, table: string, sql: string): RowCopyPlan[] {
  const module = moduleOf(sql)!;
  if (COMPUTED_MODULES.includes(module) || fts5OptionOf(sql, 'content') === '') return [];
  const columns = columnsOf(source, table).map(quoteName);
  if (module !== 'fts5') return [planRowCopy(table, columns)];
  const config = quoteName(`${table}_config`);
  return [
    planRowCopy(table, ['rowid', ...columns], indexedRowsSql(table, sql)),
    {
      table,
      selectSql: `SELECT k, v FROM ${config} WHERE k <> 'version'`,
      countSql: `SELECT count(*) FROM ${config} WHERE k <> 'version'`,
      insert: `INSERT INTO ${quoteName(table)} (${quoteName(table)}, rank)`,
      columnCount: 2,
    },
  ];
}

function planRowCopy(table: string, columns: readonly string[], from = quoteName(table)): RowCopyPlan {
  const list = columns.join(', ');
  return {
    table,
    selectSql: `SELECT ${list} FROM ${from}`,
    countSql: `SELECT count(*) FROM ${from}`,
    insert: `INSERT INTO ${quoteName(table)} (${list})`,
    columnCount: columns.length,
  };
}
