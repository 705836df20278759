/** The tables, views and indexes of a database. */

import { h, smallButton } from './dom.js';
import { ask } from './node.js';

const OBJECTS = `SELECT m.name, m.type, m.sql, c.name, c.type, c.pk, c."notnull" FROM sqlite_schema AS m, pragma_table_info(m.name) AS c
  WHERE m.type IN ('table', 'view') AND m.name NOT LIKE 'sqlite!_%' ESCAPE '!' ORDER BY m.name, c.cid`;
const INDEXES = `SELECT m.tbl_name, m.name, group_concat(coalesce(i.name, 'an expression'), ', ') FROM sqlite_schema AS m, pragma_index_info(m.name) AS i
  WHERE m.type = 'index' GROUP BY m.name ORDER BY m.name`;

/** Resolves with tables and views by name. Empty if the user may not read the database. */
export async function readSchema(path) {
  const read = sql => ask(path, { sql }).catch(() => ({ rows: [] }));
  const [objects, indexes] = await Promise.all([read(OBJECTS), read(INDEXES)]);
  const schema = new Map();
  for (const [name, type, sql, column, declared, key, isNeeded] of objects.rows) {
    if (!schema.has(name)) schema.set(name, { type, sql, columns: [], indexes: [] });
    const notes = [declared.toLowerCase(), key !== 0 && 'key', isNeeded !== 0 && 'not null'];
    schema.get(name).columns.push({ column, about: notes.filter(Boolean).join(', ') });
  }
  for (const [table, name, columns] of indexes.rows) schema.get(table)?.indexes.push({ name, columns });
  return schema;
}

export const quoted = name => `"${name.replaceAll('"', '""')}"`;

/** `look` gets the name of a table whose rows the user wants to see. */
export function schemaTree(schema, look) {
  if (schema === undefined) return [h('p.quiet.late', {}, 'Loading …')];
  if (schema.size === 0) return [h('p.quiet', {}, 'No tables.')];
  return [...schema].map(([name, { type, sql, columns, indexes }]) =>
    h(
      'details',
      {},
      h('summary', {}, name, type === 'view' && h('span.quiet', {}, ' view')),
      h('ul', {}, ...columns.map(({ column, about }) => h('li', {}, column, ' ', h('span.quiet', {}, about)))),
      indexes.length > 0 &&
        h('ul.indexes', {}, ...indexes.map(index => h('li', {}, h('span.quiet', {}, 'index on '), index.columns))),
      h(
        'p.actions',
        {},
        smallButton('Show rows', () => look(`SELECT * FROM ${quoted(name)} LIMIT 100`, true)),
        smallButton('Definition', () => look(sql, false)),
      ),
    ),
  );
}
