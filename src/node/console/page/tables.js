/** The table browser: one page of a table, sorted and filtered by the node, and updated when the table changes. */

import {
  checkSchema,
  currentSchema,
  database,
  databasePicker,
  openDatabase,
  pathOf,
  requireDatabase,
} from './database.js';
import { inform } from './dialog.js';
import { h, smallButton } from './dom.js';
import { keepFresh } from './live.js';
import { ask, Refusal } from './node.js';
import { needsValue, OPERATORS, PAGE_ROWS, pageQuery, rowOf } from './select.js';
import { cell, isNumber } from './table.js';
import { number, sentence } from './words.js';

export const tables = { name: 'Tables', load: () => ask('databases'), view, leave, open: openLink, link };

/** The user's selection: `{ database, name, filters, sort, offset }`. */
let choice;
/** The query for the selection, and its latest result. Each selection gets a new object, so late responses are ignored. */
let shown;
let isPaused = false;
let operator = '=';

function leave() {
  shown?.controller.abort();
  shown = undefined;
}

const open = name => (choice = { database, name, filters: [], sort: undefined, offset: 0 });

function openLink(values) {
  openDatabase(values);
  if (!values.has('table')) return;
  open(values.get('table'));
  choice.filters = values.getAll('filter').flatMap(filterOf);
  if (values.has('sort')) choice.sort = { column: values.get('sort'), isDescending: values.get('order') === 'desc' };
}

/** In a link, a filter is a JSON array of the column, the operator and the value. */
function filterOf(text) {
  try {
    const [column, name, value] = JSON.parse(text).map(String);
    return Object.hasOwn(OPERATORS, name) ? { column, operator: name, value: value ?? '' } : [];
  } catch {
    return [];
  }
}

function link() {
  if (choice === undefined || choice.database !== database) return { database };
  const { name, filters, sort } = choice;
  return {
    ...{ database, table: name, sort: sort?.column, order: sort?.isDescending ? 'desc' : undefined },
    filter: filters.map(filter => JSON.stringify([filter.column, filter.operator, filter.value])),
  };
}

function view(databases, page) {
  const notice = requireDatabase(databases, page);
  if (notice !== undefined) return [notice];
  const schema = currentSchema(page);
  if (schema !== undefined && (choice?.database !== database || choice.name === undefined)) {
    // Keep the selected table when switching databases, because tenants usually have the same tables.
    open(schema.has(choice?.name) ? choice.name : [...schema.keys()][0]);
  }
  const table = schema?.get(choice.name);
  if (table === undefined) leave();
  else follow(table, page);
  return [
    h('h1.hidden', {}, 'Tables'),
    h(
      'div.desk',
      {},
      h('section.schema', { 'aria-label': 'Tables' }, databasePicker(databases, page), tableList(schema, page)),
      table === undefined && schema?.size > 0 && h('p.quiet', {}, `${database} has no table ${choice.name}.`),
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
        'aria-current': name === choice.name && 'true',
        onclick: () => page.redraw(open(name)),
      },
      name,
      type !== 'table' && h('span.quiet', {}, ` ${type}`),
    );
  return h('ul.names', {}, ...[...schema].map(entry => h('li', {}, item(entry))));
}

// --- Loading ----------------------------------------------------------------------------------------------------------

/** Starts a new query if the selection or the table's definition has changed. */
function follow(table, page) {
  const columns = new Set(table.columns.map(({ column }) => column));
  choice.filters = choice.filters.filter(({ column }) => columns.has(column));
  if (!columns.has(choice.sort?.column)) choice.sort = undefined;
  const query = pageQuery(choice.name, table, choice);
  const id = JSON.stringify([database, query]);
  if (shown?.id === id) return;
  leave();
  shown = { id, table, query, path: pathOf('read'), round: 0 };
  start(page);
}

function feedPath({ type }) {
  // Virtual tables have no feed. Watch all tables for a view, or for a name with a comma, which `tables` cannot
  // express.
  if (type === 'virtual') return undefined;
  const isNamed = type === 'table' && !choice.name.includes(',');
  return pathOf(isNamed ? `changes?tables=${encodeURIComponent(choice.name)}` : 'changes');
}

function start(page) {
  const own = shown;
  const { signal } = (own.controller = new AbortController());
  const refresh = async isLive => {
    if (own.isLive !== isLive) queueMicrotask(page.redraw);
    own.isLive = isLive;
    const outcome = await ask(own.path, own.query, signal).catch(error => ({ error }));
    if (signal.aborted) return false;
    own.error = outcome.error;
    if (outcome.error === undefined) take(own, outcome.rows);
    // Check the schema, because a schema change may have caused this refresh or its error.
    if (own.round++ > 0) void checkSchema(page);
    page.redraw();
    return outcome.error === undefined;
  };
  if (isPaused) void refresh(false);
  else void keepFresh(feedPath(own.table), refresh, signal);
}

/** Stores the rows, and marks the values that differ from the previous result. */
function take(own, rows) {
  const earlier = own.rows && new Map(own.rows.map(({ key, values }) => [key, values]));
  own.hasMore = rows.length > PAGE_ROWS;
  own.rows = rows.slice(0, PAGE_ROWS).map(raw => {
    const { key, values } = rowOf(raw, own.table);
    const differs = (value, i) => JSON.stringify(value) !== JSON.stringify(earlier.get(key)?.[i]);
    return { key, values, changed: earlier === undefined || key === undefined ? [] : values.map(differs) };
  });
}

// --- Controls ---------------------------------------------------------------------------------------------------------

const change = (changes, page) => page.redraw((choice = { ...choice, offset: 0, ...changes }));

function heading(page) {
  const { rows, hasMore, isLive } = shown;
  const { name, offset } = choice;
  const toggle = () => {
    isPaused = !isPaused;
    shown.controller.abort();
    shown.isLive = undefined;
    if (!isPaused || shown.rows === undefined) start(page);
    page.redraw();
  };
  // Use `aria-disabled`, because a disabled button would lose the keyboard focus.
  const turn = (text, isPossible, to) =>
    smallButton(text, () => isPossible && change({ offset: to }, page), { 'aria-disabled': !isPossible && 'true' });
  const [level, state] = isPaused ? ['quiet', 'Paused'] : isLive ? ['good', 'Live'] : ['warn', 'Polling'];
  return h(
    'div.toolbar',
    {},
    h('h2', {}, name),
    h('span.mode', {}, (isPaused || isLive !== undefined) && [h(`span.light.${level}`), state]),
    smallButton(isPaused ? 'Resume' : 'Pause', toggle),
    h(
      'div.pager',
      {},
      h(
        'span.quiet',
        { role: 'status' },
        rows?.length > 0 && `Rows ${number(offset + 1)}–${number(offset + rows.length)}`,
      ),
      turn('Previous', offset > 0, offset - PAGE_ROWS),
      turn('Next', hasMore === true, offset + PAGE_ROWS),
    ),
  );
}

function filterForm({ columns }, page) {
  const add = event => {
    event.preventDefault();
    const { column, value } = event.target.elements;
    const filter = { column: column.value, operator, value: needsValue(operator) ? value.value : '' };
    value.value = '';
    change({ filters: [...choice.filters, filter] }, page);
  };
  const chip = filter => {
    const text = `${filter.column} ${filter.operator} ${filter.value}`.trim();
    const remove = () => {
      change({ filters: choice.filters.filter(other => other !== filter) }, page);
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
    choice.filters.length > 0 && h('p.actions', {}, ...choice.filters.map(chip)),
  );
}

// --- Rows -------------------------------------------------------------------------------------------------------------

function header({ column, declared }, position, page) {
  const sort = choice.sort?.column === column ? choice.sort : undefined;
  const next = sort?.isDescending ? undefined : { column, isDescending: sort !== undefined };
  return h(
    shown.rows?.some(({ values }) => isNumber(values[position])) ? 'th.number' : 'th',
    { scope: 'col', 'aria-sort': sort && (sort.isDescending ? 'descending' : 'ascending') },
    h('button', { type: 'button', onclick: () => change({ sort: next }, page) }, column),
    h('small', {}, declared.toLowerCase() || 'any'),
  );
}

function line({ values, changed }, position, columns) {
  const name = number(choice.offset + position + 1);
  const details = () =>
    inform(
      `Row ${name} of ${choice.name}`,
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
  for (const [i, element] of cells.entries()) if (changed[i]) element.classList.add(`fresh${shown.round % 2}`);
  const button = h('button', { type: 'button', onclick: details, 'aria-label': `Show row ${name}` }, name);
  return h('tr', {}, h('td.position', {}, button), ...cells);
}

function grid({ columns }, page) {
  const { rows, error } = shown;
  const head = columns.map((column, position) => header(column, position, page));
  const problem = error instanceof Refusal ? `${sentence(error.message)}.` : 'The node is not responding. Retrying …';
  const empty = choice.offset > 0 ? 'No more rows.' : choice.filters.length > 0 ? 'No rows match.' : 'No rows.';
  return [
    h('p.problem', { role: 'alert', hidden: error === undefined }, error !== undefined && problem),
    h(
      'div.rows.grid',
      { role: 'region', 'aria-label': 'Rows', 'aria-busy': String(rows === undefined && error === undefined) },
      h(
        'table',
        {},
        h('thead', {}, h('tr', {}, h('th.position', { scope: 'col' }, h('span.hidden', {}, 'Row')), ...head)),
        h('tbody', {}, ...(rows ?? []).map((row, position) => line(row, position, columns))),
      ),
      rows === undefined && error === undefined && h('p.quiet.late', {}, 'Loading …'),
      rows?.length === 0 && h('p.quiet', {}, empty),
    ),
  ];
}
