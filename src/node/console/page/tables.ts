/** The table browser: one page of a table, sorted and filtered by the node, and updated when the table changes. */

import {
  checkSchema,
  currentSchema,
  database,
  databasePicker,
  openDatabase,
  databasePath,
  databasesPollMs,
  requireDatabase,
  schemaPlaceholder,
} from './database.ts';
import { showNote } from './dialog.ts';
import { h, rowPager, smallButton, type Child } from './dom.ts';
import { refreshOnChange } from './live.ts';
import { failureText, fetchJson, fetchRows, ResponseError } from './node.ts';
import { showRecord } from './record.ts';
import { needsValue, OPERATORS, PAGE_ROWS, pageQuery, parseRow, rowQuery } from './select.ts';
import { cell, positionCell, positionHeader, tableOf } from './table.ts';
import { isNumber, isSameValue, isWhole, type ShownValue, type CellValue } from './value.ts';
import { number } from './words.ts';
import type { LinkValues } from './link.ts';
import type { ListedDatabase, QueryResponse } from './responses.ts';
import type { Schema, Table } from './schema.ts';
import type { Page, Section } from './section.ts';
import type { Filter, PageSelection, TableQuery, ShownRow } from './select.ts';

type Selection = PageSelection & { readonly database: string; readonly name: string };
type Row = ShownRow & { readonly changed: readonly boolean[] };

/** The query for a selection, and its latest result. */
interface Display {
  readonly id: string;
  readonly table: Table;
  readonly query: TableQuery;
  readonly path: string;
  round: number;
  controller?: AbortController;
  isLive?: boolean | undefined;
  rows?: readonly Row[];
  hasMore?: boolean;
  error?: unknown;
}

export const tables: Section<readonly ListedDatabase[]> = {
  name: 'Tables',
  load: () => fetchJson('databases'),
  pollMs: databasesPollMs,
  view,
  leave,
  open: openLink,
  link,
};

/** The name is empty until a table is selected. */
let selection: Selection = { database: '', name: '', filters: [], sort: undefined, offset: 0 };
/** Each selection gets a new object, so late responses are ignored. */
let display: Display | undefined;
let isPaused = false;
let operator = '=';

function leave(): void {
  display?.controller?.abort();
  display = undefined;
}

function selectTable(name: string): void {
  selection = { database, name, filters: [], sort: undefined, offset: 0 };
}

function openLink(values: URLSearchParams): void {
  openDatabase(values);
  if (!values.has('table')) return;
  const [column, offset] = [values.get('sort'), values.get('offset') ?? ''];
  const sort = column === null ? undefined : { column, isDescending: values.get('order') === 'desc' };
  selection = {
    database,
    name: values.get('table')!,
    filters: values.getAll('filter').flatMap(parseFilter),
    sort,
    offset: /^\d{1,15}$/.test(offset) ? Number(offset) : 0,
  };
}

/** In a link, a filter is a JSON array of the column, the operator and the value. */
function parseFilter(text: string): Filter | [] {
  try {
    const [column = '', name = '', value] = (JSON.parse(text) as unknown[]).map(String);
    return Object.hasOwn(OPERATORS, name) ? { column, operator: name, value: value ?? '' } : [];
  } catch {
    return [];
  }
}

function link(): LinkValues {
  if (selection.database !== database) return { database };
  const { name, filters, sort, offset } = selection;
  return {
    ...{ database, table: name, sort: sort?.column, order: sort?.isDescending ? 'desc' : undefined },
    filter: filters.map(filter => JSON.stringify([filter.column, filter.operator, filter.value])),
    offset: offset > 0 ? offset : undefined,
  };
}

function view(databases: readonly ListedDatabase[], page: Page): Child[] {
  const notice = requireDatabase(databases, page);
  if (notice !== undefined) return [notice];
  const schema = currentSchema(page);
  if (schema !== undefined && (selection.database !== database || selection.name === '')) {
    // Keep the selected table when switching databases, because tenants usually have the same tables.
    selectTable(schema.has(selection.name) ? selection.name : ([...schema.keys()][0] ?? ''));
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
      table === undefined && Boolean(schema?.size) && h('p.quiet', {}, `${database} has no table ${selection.name}.`),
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

function tableList(schema: Schema | undefined, page: Page): HTMLElement {
  if (schema === undefined) return schemaPlaceholder();
  if (schema.size === 0) return h('p.quiet', {}, 'No tables.');
  const item = ([name, { type }]: [string, Table]): HTMLElement =>
    h(
      'button',
      {
        type: 'button',
        title: name,
        'aria-current': name === selection.name && 'true',
        onclick: () => {
          selectTable(name);
          page.redraw();
        },
      },
      name,
      type !== 'table' && h('span.quiet', {}, ` ${type}`),
    );
  return h('ul.names', {}, ...[...schema].map(entry => h('li', {}, item(entry))));
}

// --- Loading ----------------------------------------------------------------------------------------------------------

/** Starts a new query if the selection or the table's definition has changed. */
function syncQuery(table: Table, page: Page): void {
  const columns = new Set(table.columns.map(({ column }) => column));
  const { filters, sort } = selection;
  selection = {
    ...selection,
    filters: filters.filter(({ column }) => columns.has(column)),
    sort: sort && columns.has(sort.column) ? sort : undefined,
  };
  const query = pageQuery(selection.name, table, selection);
  const id = JSON.stringify([database, query]);
  if (display?.id === id) return;
  leave();
  display = { id, table, query, path: databasePath('read'), round: 0 };
  startQuery(page);
}

function feedPath({ type }: Table): string | undefined {
  // Virtual tables have no change feed. Watch all tables for a view, or for a name with a comma, which `tables=` would split.
  if (type === 'virtual') return undefined;
  const isNamed = type === 'table' && !selection.name.includes(',');
  return databasePath(isNamed ? `changes?tables=${encodeURIComponent(selection.name)}` : 'changes');
}

function startQuery(page: Page): void {
  const state = display!;
  const { signal } = (state.controller = new AbortController());
  const refresh = async (isLive: boolean): Promise<boolean> => {
    if (state.isLive !== isLive) queueMicrotask(page.redraw);
    state.isLive = isLive;
    const outcome = await fetchRows(state.path, state.query, signal).then(
      rows => ({ rows }),
      (error: unknown) => ({ error }),
    );
    if (signal.aborted) return false;
    state.error = 'error' in outcome ? outcome.error : undefined;
    if ('rows' in outcome) storeRows(state, outcome.rows);
    // Check the schema, because a schema change may have caused this refresh or its error.
    if (state.round++ > 0) void checkSchema(page);
    page.redraw();
    return 'rows' in outcome;
  };
  if (isPaused) void refresh(false);
  else void refreshOnChange(feedPath(state.table), refresh, signal);
}

/** Stores the rows, and marks the values that differ from the previous result. */
function storeRows(state: Display, rows: QueryResponse['rows']): void {
  const earlier = state.rows && new Map(state.rows.map(({ key, values }) => [JSON.stringify(key), values]));
  state.hasMore = rows.length > PAGE_ROWS;
  state.rows = rows.slice(0, PAGE_ROWS).map(raw => {
    const { key, values } = parseRow(raw, state.table);
    const before = earlier?.get(JSON.stringify(key));
    const differs = (value: ShownValue, i: number): boolean => !isSameValue(value, before?.[i]);
    return { key, values, changed: earlier === undefined || key.length === 0 ? [] : values.map(differs) };
  });
}

// --- Controls ---------------------------------------------------------------------------------------------------------

const updateSelection = (changes: Partial<Selection>, page: Page): void => {
  selection = { ...selection, offset: 0, ...changes };
  page.redraw();
};

function heading(page: Page): HTMLElement {
  const state = display!;
  const { rows = [], hasMore, isLive } = state;
  const { name, offset } = selection;
  const toggle = (): void => {
    isPaused = !isPaused;
    state.controller!.abort();
    state.isLive = undefined;
    if (!isPaused || state.rows === undefined) startQuery(page);
    page.redraw();
  };
  const range = rows.length > 0 && `Rows ${number(offset + 1)}–${number(offset + rows.length)}`;
  const previous = offset > 0 ? Math.max(0, offset - PAGE_ROWS) : undefined;
  const next = hasMore ? offset + PAGE_ROWS : undefined;
  const [level, mode] = isPaused ? ['quiet', 'Paused'] : isLive ? ['good', 'Live'] : ['warn', 'Polling'];
  return h(
    'div.toolbar',
    {},
    h('h2', {}, name),
    h('span.mode', {}, (isPaused || isLive !== undefined) && [h(`span.light.${level}`), mode]),
    smallButton(isPaused ? 'Resume' : 'Pause', toggle),
    rowPager({ range, previous, next, go: to => updateSelection({ offset: to }, page) }),
  );
}

function filterForm({ columns }: Table, page: Page): HTMLElement {
  const add = (event: SubmitEvent & { readonly target: HTMLFormElement }): void => {
    event.preventDefault();
    const { column, value } = event.target.elements as unknown as Record<'column' | 'value', HTMLInputElement>;
    const filter = { column: column.value, operator, value: needsValue(operator) ? value.value : '' };
    value.value = '';
    updateSelection({ filters: [...selection.filters, filter] }, page);
  };
  const chip = (filter: Filter): HTMLElement => {
    const text = `${filter.column} ${filter.operator} ${filter.value}`.trim();
    const remove = (): void => {
      updateSelection({ filters: selection.filters.filter(other => other !== filter) }, page);
      document.querySelector<HTMLElement>('#filter-column')!.focus();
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
        onchange: ({ target }) => {
          operator = target.value;
          page.redraw();
        },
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

function header({ column, declared }: Table['columns'][number], position: number, page: Page): HTMLElement {
  const sort = selection.sort?.column === column ? selection.sort : undefined;
  const next = sort?.isDescending ? undefined : { column, isDescending: sort !== undefined };
  return h(
    display!.rows?.some(({ values }) => isNumber(values[position])) ? 'th.number' : 'th',
    { scope: 'col', 'aria-sort': sort && (sort.isDescending ? 'descending' : 'ascending') },
    h('button', { type: 'button', onclick: () => updateSelection({ sort: next }, page) }, column),
    h('small', {}, declared.toLowerCase() || 'any'),
  );
}

/** Opens a row. If the page has only a part of a value, it fetches the row again. */
async function openRow({ values, key }: Row, offset: number): Promise<void> {
  const { table, path } = display!;
  const title = `Row ${number(offset + 1)} of ${selection.name}`;
  const show = (whole: readonly CellValue[]): void =>
    showRecord(
      title,
      table.columns.map(({ column }) => column),
      whole,
    );
  if (values.every(isWhole)) return show(values);
  try {
    const [row] = await fetchRows(path, rowQuery(selection.name, table, { ...selection, offset }, key));
    // Without a key, another row may have moved to this position.
    const isOther = key.length === 0 && values.some((value, i) => isWhole(value) && !isSameValue(value, row?.[i]));
    if (row === undefined || isOther) showNote('The row has changed or was deleted since it was loaded.');
    else show(row);
  } catch (error) {
    showNote(failureText(error));
  }
}

function tableRow(row: Row, position: number): HTMLElement {
  const { values, changed } = row;
  const offset = selection.offset + position;
  const cells = values.map(value => cell(value));
  // Alternate the class name, so that the animation restarts when a value changes twice in a row.
  for (const [i, element] of cells.entries()) if (changed[i]) element.classList.add(`fresh${display!.round % 2}`);
  return h(
    'tr',
    {},
    positionCell(number(offset + 1), () => openRow(row, offset)),
    ...cells,
  );
}

function grid({ columns }: Table, page: Page): Child[] {
  const { rows, error } = display!;
  const head = columns.map((column, position) => header(column, position, page));
  const body = (rows ?? []).map(tableRow);
  const problem = error instanceof ResponseError ? failureText(error) : 'The node is not responding. Retrying …';
  const empty = selection.offset > 0 ? 'No more rows.' : selection.filters.length > 0 ? 'No rows match.' : 'No rows.';
  return [
    h('p.problem', { role: 'alert', hidden: error === undefined }, error !== undefined && problem),
    h(
      'div.rows.grid',
      { role: 'region', 'aria-label': 'Rows', 'aria-busy': String(rows === undefined && error === undefined) },
      tableOf([positionHeader(), ...head], body),
      rows === undefined && error === undefined && h('p.quiet.late', {}, 'Loading …'),
      rows?.length === 0 && h('p.quiet', {}, empty),
    ),
  ];
}
