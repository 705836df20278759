/** Reads the tables of a database from its `sqlite_schema`. */

import { DqliteError } from '../../base/lib/errors.ts';
import { tableClassifier, type TableKind } from '../../base/sql/virtual-table.ts';
import { isUtf16, readUint32 } from '../pages/index.ts';
import { TreeCursor } from './cursor.ts';
import { BtreeFile } from './file.ts';
import { layoutOf, type TableLayout } from './layout.ts';
import { decodeRecord, valueOf } from './record.ts';
import type { PageView, Pausable } from './view.ts';

export interface DiffTable extends TableLayout {
  readonly name: string;
  readonly root: number;
  readonly sql: string;
  readonly kind: TableKind;
}

export interface DiffSchema {
  readonly cookie: number;
  /** The tables by name. Virtual tables are omitted, because they store no rows themselves. */
  readonly tables: ReadonlyMap<string, DiffTable>;
}

export interface DiffVersion {
  readonly view: PageView;
  readonly schema: DiffSchema;
}

/** A database without tables. A diff against it reports every row as inserted. */
export const EMPTY_VERSION: DiffVersion = {
  view: { size: 0, page: () => undefined },
  schema: { cookie: 0, tables: new Map() },
};

/** Reads the tables and their layouts. Throws DqliteError for a UTF-16 database. */
export function* readSchema(view: PageView): Pausable<DiffSchema> {
  if (view.size === 0) return EMPTY_VERSION.schema;
  const file = yield* BtreeFile.open(view);
  // Only C dqlite creates UTF-16 databases.
  if (isUtf16(file.header))
    throw new DqliteError('UNSUPPORTED', 'the database is encoded in UTF-16, but only UTF-8 is supported');
  const rows: { name: string; root: number; sql: string }[] = [];
  for (const cursor = new TreeCursor(file, 1, true); cursor.item !== undefined;) {
    if (typeof cursor.item === 'number') {
      yield* cursor.descend();
      continue;
    }
    const [type, name, , root, sql] = decodeRecord(yield* cursor.takeRecord())!.map(valueOf);
    if (type === 'table' && typeof name === 'string' && typeof sql === 'string')
      rows.push({ name, root: typeof root === 'bigint' ? Number(root) : 0, sql });
  }
  const kindOf = tableClassifier(rows);
  const tables = new Map<string, DiffTable>();
  for (const row of rows.filter(({ root }) => root !== 0)) {
    const layout = layoutOf(row.sql, readUint32(file.header, 44) >= 4);
    tables.set(row.name, { ...layout, ...row, kind: kindOf(row.name) });
  }
  return { cookie: readUint32(file.header, 40), tables };
}

/** Returns the names of the tables that were created, dropped or altered. */
export function changedTables(before: DiffSchema, after: DiffSchema): string[] {
  if (before === after) return [];
  const names = new Set([...before.tables.keys(), ...after.tables.keys()]);
  return [...names].filter(name => before.tables.get(name)?.sql !== after.tables.get(name)?.sql);
}
