/** Shows changed rows as a diff: one table for each database table, with a line for the old and the new values. */

import { h } from './dom.js';
import { cell, isNumber } from './table.js';

const differs = ({ before, after }, column) =>
  before !== null && after !== null && JSON.stringify(before[column]) !== JSON.stringify(after[column]);

/** Returns one diff per table. Each item of `rows` has `table`, `kind`, `key`, `before` and `after`. */
export function diffTables(rows) {
  const names = [...new Set(rows.map(({ table }) => table))];
  return names.map(name =>
    diffTable(
      name,
      rows.filter(({ table }) => table === name),
    ),
  );
}

function diffTable(name, rows) {
  const all = [...new Set(rows.flatMap(({ before, after }) => Object.keys({ ...before, ...after })))];
  // Put the changed columns first, so that they are visible in a wide table.
  const changed = all.filter(column => rows.some(row => differs(row, column)));
  const columns = [...new Set([...Object.keys(rows[0].key), ...changed, ...all])];
  const isNumeric = column => rows.some(({ key, before, after }) => isNumber({ ...key, ...(after ?? before) }[column]));
  const head = columns.map(column => h(isNumeric(column) ? 'th.number' : 'th', { scope: 'col' }, column));
  return h(
    'div.rows.diff',
    { tabindex: '0', role: 'group', 'aria-label': `Changed rows of ${name}` },
    h(
      'table',
      {},
      h('thead', {}, h('tr', {}, h('th.side', { scope: 'col' }, name), ...head)),
      ...rows.map(row => h('tbody', {}, diffRow(row, 'before', columns), diffRow(row, 'after', columns))),
    ),
  );
}

function diffRow(row, side, columns) {
  if (row[side] === null) return undefined;
  const values = { ...row.key, ...row[side] };
  const cells = columns.map(column => {
    const element = Object.hasOwn(values, column) ? cell(values[column]) : h('td');
    element.classList.toggle('differs', row.kind !== 'update' || differs(row, column));
    return element;
  });
  const label = { insert: 'inserted', delete: 'deleted', update: side }[row.kind];
  return h(`tr.${side}`, {}, h('th.side', { scope: 'row' }, label), ...cells);
}
