/** The table browser: one page of a table, sorted and filtered by the node, and updated when the table changes. */

import {
  checkSchema,
  currentSchema,
  database,
  databasePicker,
  openDatabase,
  databasePath,
  requireDatabase,
} from './database.js';
import { showDialog } from './dialog.js';
import { h, rowPager, smallButton } from './dom.js';
import { refreshOnChange } from './live.js';
import { fetchJson, ResponseError } from './node.js';
import { needsValue, OPERATORS, PAGE_ROWS, pageQuery, parseRow } from './select.js';
import { cell, isNumber, tableOf } from './table.js';
import { number, capitalize } from './words.js';

export const tables = { name: 'Tables', load: () => fetchJson('databases'), view, leave, open: openLink, link };

/** The user's selection: `{ database, name, filters, sort, offset }`. */
let selection;
/** The query for the selection, and its latest result. Each selection gets a new object, so late responses are ignored. */
let display;
let isPaused = false;
let operator = '=';

function leave() {
  display?.controller.abort();
  display = undefined;
}

const selectTable = name => (selection = { database, name, filters: [], sort: undefined, offset: 0 });

function openLink(values) {
  openDatabase(values);
  if (!values.has('table')) return;
  selectTable(values.get('table'));
  selection.filters = values.getAll('filter').flatMap(parseFilter);
  if (values.has('sort')) selection.sort = { column: values.get('sort'), isDescending: values.get('order') === 'desc' };
}

/** In a link, a filter is a JSON array of the column, the operator and the value. */
function parseFilter(text) {
  try {
    const [column, name, value] = JSON.parse(text).map(String);
    return Object.hasOwn(OPERATORS, name) ? { column, operator: name, value: value ?? '' } : [];
  } catch {
    return [];
  }
}

function link() {
  if (selection === undefined || selection.database !== database) return { database };
  const { name, filters, sort } = selection;
  return {
    ...{ database, table: name, sort: sort?.column, order: sort?.isDescending ? 'desc' : undefined },
    filter: filters.map(filter => JSON.stringify([filter.column, filter.operator, filter.value])),
  };
}

function view(databases, page) {
  const notice = requireDatabase(databases, page);
  if (notice !== undefined) return [notice];
  const schema = currentSchema(page);
  if (schema !== undefined && (selection?.database !== database || selection.name === undefined)) {
    // Keep the selected table when switching databases, because tenants usually have the same tables.
    selectTable(schema.has(selection?.name) ? selection.name : [...schema.keys()][0]);
  }
  const table = schema?.get(selection.name);
  if (table === undefined) leave();
  else syncQuery(table, page);
  return [
    h('h1.hidden', {}, 'Tables'),
    h(
      'div.desk',
      {},
      h('section.schema', { 'aria-label': 'Tables' }, databasePicker(databases, page), tableList(schema, page)),
      table === undefined && schema?.size > 0 && h('p.quiet', {}, `${database} has no table ${selection.name}.`),
      table !== undefined &&
        h(
          'section.query',
          { 'aria-label': 'Table contents' },
          heading(page),
          filterForm(table, page),
          ...grid(table, page),
        ),
    ),
  ];
}

function tableList(schema, page) {
  if (schema === undefined) return h('p.quiet.late', {}, 'Loading …');
  if (schema.size === 0) return h('p.quiet', {}, 'No tables.');
  const item = ([name, { type }]) =>
    h(
      'button',
      {
        type: 'button',
        title: name,
        'aria-current': name === selection.name && 'true',
        onclick: () => page.redraw(selectTable(name)),
      },
      name,
      type !== 'table' && h('span.quiet', {}, ` ${type}`),
    );
  return h('ul.names', {}, ...[...schema].map(entry => h('li', {}, item(entry))));
}

// --- Loading ----------------------------------------------------------------------------------------------------------

/** Starts a new query if the selection or the table's definition has changed. */
function syncQuery(table, page) {
  const columns = new Set(table.columns.map(({ column }) => column));
  selection.filters = selection.filters.filter(({ column }) => columns.has(column));
  if (!columns.has(selection.sort?.column)) selection.sort = undefined;
  const query = pageQuery(selection.name, table, selection);
  const id = JSON.stringify([database, query]);
  if (display?.id === id) return;
  leave();
  display = { id, table, query, path: databasePath('read'), round: 0 };
  startQuery(page);
}

function feedPath({ type }) {
  // Virtual tables have no change feed. Watch all tables for a view, or for a name with a comma, which `tables=` would split.
  if (type === 'virtual') return undefined;
  const isNamed = type === 'table' && !selection.name.includes(',');
  return databasePath(isNamed ? `changes?tables=${encodeURIComponent(selection.name)}` : 'changes');
}

function startQuery(page) {
  const state = display;
  const { signal } = (state.controller = new AbortController());
  const refresh = async isLive => {
    if (state.isLive !== isLive) queueMicrotask(page.redraw);
    state.isLive = isLive;
    const outcome = await fetchJson(state.path, state.query, signal).catch(error => ({ error }));
    if (signal.aborted) return false;
    state.error = outcome.error;
    if (outcome.error === undefined) storeRows(state, outcome.rows);
    // Check the schema, because a schema change may have caused this refresh or its error.
    if (state.round++ > 0) void checkSchema(page);
    page.redraw();
    return outcome.error === undefined;
  };
  if (isPaused) void refresh(false);
  else void refreshOnChange(feedPath(state.table), refresh, signal);
}

/** Stores the rows, and marks the values that differ from the previous result. */
function storeRows(state, rows) {
  const earlier = state.rows && new Map(state.rows.map(({ key, values }) => [key, values]));
  state.hasMore = rows.length > PAGE_ROWS;
  state.rows = rows.slice(0, PAGE_ROWS).map(raw => {
    const { key, values } = parseRow(raw, state.table);
    const differs = (value, i) => JSON.stringify(value) !== JSON.stringify(earlier.get(key)?.[i]);
    return { key, values, changed: earlier === undefined || key === undefined ? [] : values.map(differs) };
  });
}

// --- Controls ---------------------------------------------------------------------------------------------------------

const updateSelection = (changes, page) => page.redraw((selection = { ...selection, offset: 0, ...changes }));

function heading(page) {
  const { rows, hasMore, isLive } = display;
  const { name, offset } = selection;
  const toggle = () => {
    isPaused = !isPaused;
    display.controller.abort();
    display.isLive = undefined;
    if (!isPaused || display.rows === undefined) startQuery(page);
    page.redraw();
  };
  const range = rows?.length > 0 && `Rows ${number(offset + 1)}–${number(offset + rows.length)}`;
  const previous = offset > 0 ? offset - PAGE_ROWS : undefined;
  const next = hasMore ? offset + PAGE_ROWS : undefined;
  const [level, state] = isPaused ? ['quiet', 'Paused'] : isLive ? ['good', 'Live'] : ['warn', 'Polling'];
  return h(
    'div.toolbar',
    {},
    h('h2', {}, name),
    h('span.mode', {}, (isPaused || isLive !== undefined) && [h(`span.light.${level}`), state]),
    smallButton(isPaused ? 'Resume' : 'Pause', toggle),
    rowPager({ range, previous, next, go: to => updateSelection({ offset: to }, page) }),
  );
}

function filterForm({ columns }, page) {
  const add = event => {
    event.preventDefault();
    const { column, value } = event.target.elements;
    const filter = { column: column.value, operator, value: needsValue(operator) ? value.value : '' };
    value.value = '';
    updateSelection({ filters: [...selection.filters, filter] }, page);
  };
  const chip = filter => {
    const text = `${filter.column} ${filter.operator} ${filter.value}`.trim();
    const remove = () => {
      updateSelection({ filters: selection.filters.filter(other => other !== filter) }, page);
      document.querySelector('#filter-column').focus();
    };
    return h('button.small.chip', { type: 'button', onclick: remove, 'aria-label': `Remove filter: ${text}` }, text);
  };
  return h(
    'form.filter',
    { onsubmit: add, 'aria-label': 'Filter' },
    h(
      'select',
      { id: 'filter-column', name: 'column', 'aria-label': 'Column' },
      ...columns.map(({ column }) => h('option', { value: column }, column)),
    ),
    h(
      'select',
      {
        id: 'filter-operator',
        'aria-label': 'Operator',
        onchange: ({ target }) => page.redraw((operator = target.value)),
      },
      ...Object.keys(OPERATORS).map(name => h('option', { selected: name === operator }, name)),
    ),
    h('input', {
      ...{ id: 'filter-value', name: 'value', 'aria-label': 'Value', placeholder: 'Value' },
      ...{ autocomplete: 'off', disabled: !needsValue(operator) },
    }),
    h('button.plain', {}, 'Add filter'),
    selection.filters.length > 0 && h('p.actions', {}, ...selection.filters.map(chip)),
  );
}

// --- Rows -------------------------------------------------------------------------------------------------------------

function header({ column, declared }, position, page) {
  const sort = selection.sort?.column === column ? selection.sort : undefined;
  const next = sort?.isDescending ? undefined : { column, isDescending: sort !== undefined };
  return h(
    display.rows?.some(({ values }) => isNumber(values[position])) ? 'th.number' : 'th',
    { scope: 'col', 'aria-sort': sort && (sort.isDescending ? 'descending' : 'ascending') },
    h('button', { type: 'button', onclick: () => updateSelection({ sort: next }, page) }, column),
    h('small', {}, declared.toLowerCase() || 'any'),
  );
}

function tableRow({ values, changed }, position, columns) {
  const name = number(selection.offset + position + 1);
  const details = () =>
    showDialog(
      `Row ${name} of ${selection.name}`,
      h(
        'table.record',
        {},
        h(
          'tbody',
          {},
          ...columns.map(({ column }, i) => h('tr', {}, h('th', { scope: 'row' }, column), cell(values[i]))),
        ),
      ),
    );
  const cells = values.map(value => cell(value));
  // Alternate the class name, so that the animation restarts when a value changes twice in a row.
  for (const [i, element] of cells.entries()) if (changed[i]) element.classList.add(`fresh${display.round % 2}`);
  const button = h('button', { type: 'button', onclick: details, 'aria-label': `Show row ${name}` }, name);
  return h('tr', {}, h('td.position', {}, button), ...cells);
}

function grid({ columns }, page) {
  const { rows, error } = display;
  const head = columns.map((column, position) => header(column, position, page));
  const body = (rows ?? []).map((row, position) => tableRow(row, position, columns));
  const problem =
    error instanceof ResponseError ? `${capitalize(error.message)}.` : 'The node is not responding. Retrying …';
  const empty = selection.offset > 0 ? 'No more rows.' : selection.filters.length > 0 ? 'No rows match.' : 'No rows.';
  return [
    h('p.problem', { role: 'alert', hidden: error === undefined }, error !== undefined && problem),
    h(
      'div.rows.grid',
      { role: 'region', 'aria-label': 'Rows', 'aria-busy': String(rows === undefined && error === undefined) },
      tableOf([h('th.position', { scope: 'col' }, h('span.hidden', {}, 'Row')), ...head], body),
      rows === undefined && error === undefined && h('p.quiet.late', {}, 'Loading …'),
      rows?.length === 0 && h('p.quiet', {}, empty),
    ),
  ];
}
