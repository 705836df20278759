/** The tables, views and indexes of a database. */

import { quoteName } from '../../../base/sql/quote.ts';
import { tableClassifier } from '../../../base/sql/virtual-table.ts';
import { h, smallButton, type Child } from './dom.ts';
import { fetchJson } from './node.ts';

/** Lists tables and views with their columns. It skips broken views (`ncol` is 0), which would fail the whole query. */
const OBJECTS = `SELECT m.name, iif(l.type = 'virtual', l.type, m.type), l.wr, m.sql, c.name, c.type, c.pk, c."notnull"
  FROM pragma_table_list AS l CROSS JOIN sqlite_schema AS m CROSS JOIN pragma_table_xinfo(m.name) AS c
  WHERE l.schema = 'main' AND l.ncol > 0 AND m.name = l.name AND m.type IN ('table', 'view')
  AND c.hidden <> 1
  ORDER BY m.name LIKE 'dqlite!_%' ESCAPE '!', m.name, c.cid`;
const INDEXES = `SELECT m.tbl_name, m.name, group_concat(coalesce(i.name, 'an expression'), ', ') FROM sqlite_schema AS m, pragma_index_info(m.name) AS i
  WHERE m.type = 'index' GROUP BY m.name ORDER BY m.name`;

type ObjectRow = [
  name: string,
  type: string,
  withoutRowid: number,
  sql: string,
  column: string,
  declared: string,
  keyPosition: number,
  isNotNull: number,
];
type IndexRow = [table: string, name: string, columns: string];

export interface Table {
  readonly type: string;
  readonly withoutRowid: number;
  readonly sql: string;
  readonly columns: { column: string; declared: string; keyPosition: number; about: string }[];
  readonly indexes: { name: string; columns: string }[];
  key: string[];
}

export type Schema = ReadonlyMap<string, Table>;

/** Resolves with the tables and views by name, with the `dqlite_*` tables last. Rejects like `fetchJson`. */
export async function readSchema(path: string): Promise<Schema> {
  const [objects, indexes] = await Promise.all([
    fetchJson<{ rows: ObjectRow[] }>(path, { sql: OBJECTS }),
    fetchJson<{ rows: IndexRow[] }>(path, { sql: INDEXES }),
  ]);
  const kindOf = tableClassifier(objects.rows.map(([name, , , sql]) => ({ name, sql })));
  const schema = new Map<string, Table>();
  for (const [name, type, withoutRowid, sql, column, declared, keyPosition, isNotNull] of objects.rows) {
    if (['shadow', 'internal'].includes(kindOf(name))) continue;
    if (!schema.has(name)) schema.set(name, { type, withoutRowid, sql, columns: [], indexes: [], key: [] });
    const notes = [declared.toLowerCase(), keyPosition !== 0 && 'key', isNotNull !== 0 && 'not null'];
    schema.get(name)!.columns.push({ column, declared, keyPosition, about: notes.filter(Boolean).join(', ') });
  }
  for (const [table, name, columns] of indexes.rows) schema.get(table)?.indexes.push({ name, columns });
  for (const table of schema.values()) table.key = keyColumns(table);
  return schema;
}

/** Returns the columns that identify a row, in storage order. For the rowid, picks a name that no column shadows. */
function keyColumns({ type, withoutRowid, columns }: Table): string[] {
  if (type === 'view') return [];
  if (withoutRowid === 0) {
    const isFree = (name: string): boolean => columns.every(({ column }) => column.toLowerCase() !== name);
    return ['rowid', '_rowid_', 'oid'].filter(isFree).slice(0, 1);
  }
  const key = columns.filter(({ keyPosition }) => keyPosition > 0);
  return key.toSorted((a, b) => a.keyPosition - b.keyPosition).map(({ column }) => column);
}

/** Returns the schema sidebar. Its buttons call `openSql` with a statement and whether to run it. */
export function schemaTree(schema: Schema, openSql: (sql: string, shouldRun: boolean) => void): Child[] {
  if (schema.size === 0) return [h('p.quiet', {}, 'No tables.')];
  return [...schema].map(([name, { type, sql, columns, indexes }]) =>
    h(
      'details',
      {},
      h('summary', { title: name }, name, type === 'view' && h('span.quiet', {}, ' view')),
      h('ul', {}, ...columns.map(({ column, about }) => h('li', {}, column, ' ', h('span.quiet', {}, about)))),
      indexes.length > 0 &&
        h('ul.indexes', {}, ...indexes.map(index => h('li', {}, h('span.quiet', {}, 'index on '), index.columns))),
      h(
        'p.actions',
        {},
        smallButton('Show rows', () => openSql(`SELECT * FROM ${quoteName(name)} LIMIT 100`, true)),
        smallButton('Definition', () => openSql(sql, false)),
      ),
    ),
  );
}
