/** The history page: the log entries that changed a database, with their rows, newest first. */

import { quoteName } from '../../../base/sql/quote.ts';
import { may, ownsAnyDatabase } from './access.ts';
import { currentSchema, database, databasePicker, openDatabase, requireDatabase } from './database.ts';
import { banner, h, labeledSelect, pageButton, rowPager, smallButton, type Child } from './dom.ts';
import { atEntry, zonedTime } from './moments.ts';
import { failureText, fetchJson } from './node.ts';
import { requestHistory } from './past.ts';
import { showRecord } from './record.ts';
import { confirmRevert } from './revert.ts';
import { openInEditor } from './sql.ts';
import { cell } from './table.ts';
import { isNumber, isSameValue } from './value.ts';
import { formatTime, counted, number } from './words.ts';
import type { LinkValues } from './link.ts';
import type { EntryJson, HistoryPageJson, ListedDatabase, RowJson, RowsPageJson, Status } from './responses.ts';
import type { Page, Section } from './section.ts';

interface HistoryData {
  readonly archive: Status['archive'];
  readonly databases: readonly ListedDatabase[];
}

/** A request to the archive. Its `result` or `problem` is set when it finishes. */
interface Request<Result> {
  readonly controller: AbortController;
  result?: Result;
  problem?: string;
  /** How far a long request has got. */
  progress?: string;
}

type Listing = Request<HistoryPageJson> & { readonly trail: readonly number[] };
type OpenEntry = Request<RowsPageJson> & { readonly entry: number; readonly offset: number };

export const historyPage: Section<HistoryData> = {
  name: 'History',
  isOffered: ownsAnyDatabase,
  load,
  view,
  leave,
  open: openLink,
  link,
};

const PAGE_ENTRIES = 30;
const PAGE_ROWS = 50;
const MIN_ROWS = [1, 10, 100, 1000];

let filter = { database: '', table: '', minRows: 1 };
/** The current page of entries. Each request gets a new object, so a late response cannot overwrite a newer one. */
let listing: Listing | undefined;
/** The expanded log entry, and the current page of its rows. */
let openEntry: OpenEntry | undefined;
/** Notes on anything that the last revert could not undo. */
let revertNotes: readonly string[] = [];

async function load(): Promise<HistoryData> {
  const [{ archive }, databases] = await Promise.all([
    fetchJson<Status>('status'),
    fetchJson<ListedDatabase[]>('databases'),
  ]);
  return { archive, databases };
}

function openLink(values: URLSearchParams): void {
  openDatabase(values);
  if (values.has('database')) filter = { ...filter, database, table: values.get('table') ?? '' };
}

function link(): LinkValues {
  return { database, table: filter.database === database ? filter.table : undefined };
}

function leave(): void {
  for (const request of [listing, openEntry]) request?.controller.abort();
  [listing, openEntry, revertNotes] = [undefined, undefined, []];
}

function startRequest<Result>(run: (state: Request<Result>) => Promise<Result>, page: Page): Request<Result> {
  const state: Request<Result> = { controller: new AbortController() };
  void run(state).then(
    result => {
      state.result = result;
      page.redraw();
    },
    (error: unknown) => {
      state.problem = failureText(error);
      page.redraw();
    },
  );
  return state;
}

const selectedTables = (): string[] | undefined => (filter.table === '' ? undefined : [filter.table]);

/** Loads a page of entries. `trail` holds the `before` cursor of each page from the second to the requested one. */
function loadEntries(trail: readonly number[], page: Page): void {
  leave();
  const minRows = filter.minRows > 1 ? filter.minRows : undefined;
  const body = { do: 'history', tables: selectedTables(), minRows, limit: PAGE_ENTRIES };
  const name = database;
  // The node ends a page after a number of commits, even if none has matched.
  const search = async (state: Request<HistoryPageJson>): Promise<HistoryPageJson> => {
    for (let before = trail.at(-1); ;) {
      const found = await requestHistory<HistoryPageJson>(
        name,
        { ...body, before },
        undefined,
        state.controller.signal,
      );
      if (found.entries.length > 0 || found.next === null || found.gap !== undefined) return found;
      before = found.next;
      state.progress = `Searching: no match back to entry ${number(before)} …`;
      page.redraw();
    }
  };
  listing = Object.assign(startRequest(search, page), { trail });
}

function loadEntryRows(entry: number, offset: number, page: Page): void {
  openEntry?.controller.abort();
  const body = { do: 'rows', entry, tables: selectedTables(), offset, limit: PAGE_ROWS };
  const read = ({ controller }: Request<RowsPageJson>): Promise<RowsPageJson> =>
    requestHistory(database, body, undefined, controller.signal);
  openEntry = Object.assign(startRequest(read, page), { entry, offset });
}

function view({ archive, databases }: HistoryData, page: Page): Child[] {
  if (archive === undefined) return [withoutArchive()];
  const notice = requireDatabase(databases, page);
  if (notice !== undefined) return [notice];
  if (!may('owner', database)) return [withoutPermission(databases, page)];
  if (filter.database !== database) [filter, listing] = [{ ...filter, database, table: '' }, undefined];
  if (listing === undefined) loadEntries([], page);
  return [
    h(
      'div.intro',
      {},
      h('h1', {}, 'History'),
      h('p.quiet', {}, 'Every write in the archive, newest first. Open an entry to see its rows or to revert it.'),
    ),
    controls(databases, page),
    h(
      'section.work',
      { 'aria-label': 'Log entries' },
      h(
        'div.effects',
        { hidden: revertNotes.length === 0 },
        ...revertNotes.map(text => h('p.conflicts', {}, `${text}.`)),
      ),
      h('div', {}, pendingView(listing!) ?? entryList(listing!.result!, page)),
      pager(page),
    ),
  ];
}

const withoutPermission = (databases: readonly ListedDatabase[], page: Page): HTMLElement =>
  h(
    'div.work',
    {},
    banner('warn', 'Access denied', `The history of ${database} requires the owner permission.`),
    databasePicker(databases, page),
  );

const withoutArchive = (): HTMLElement =>
  banner('warn', 'History needs an archive', [
    'Start every node with ',
    h('code', {}, '--archive DIRECTORY'),
    ' or ',
    h('code', {}, '--archive s3://BUCKET/PREFIX'),
    ', or with the ',
    h('code', {}, 'archive'),
    ' option of an embedded node. This page then lists every later write, and can revert it.',
  ]);

function controls(databases: readonly ListedDatabase[], page: Page): HTMLElement {
  const select = <Value extends string | number>(
    id: string,
    label: string,
    options: readonly (readonly [Value, string])[],
    chosen: Value,
    changes: (value: string) => Partial<typeof filter>,
  ): HTMLElement => {
    const choose = (value: string): void => {
      leave();
      Object.assign(filter, changes(value));
      page.redraw();
    };
    return h('span.field', {}, labeledSelect(id, label, options, chosen, choose));
  };
  const names = [...(currentSchema(page) ?? [])]
    .filter(([, { type }]) => type === 'table')
    .map(([name]) => [name, name] as const);
  const sizes = MIN_ROWS.map(count => [count, count === 1 ? 'Any' : `${number(count)} rows or more`] as const);
  return h(
    'div.toolbar.fields',
    {},
    databasePicker(databases, page),
    // Use a different element id for each database, so that the drop-down list resets when the database changes.
    select(`table-of-${encodeURIComponent(database)}`, 'Table', [['', 'All'], ...names], filter.table, table => ({
      table,
    })),
    select('size', 'Size', sizes, filter.minRows, count => ({ minRows: Number(count) })),
    h(
      'button.plain',
      {
        type: 'button',
        onclick: () => {
          leave();
          page.redraw();
        },
      },
      'Refresh',
    ),
  );
}

/** Returns a loading or error message for a request, or undefined if its result has arrived. */
function pendingView({ result, problem, progress }: Request<unknown>): HTMLElement | undefined {
  if (result !== undefined) return undefined;
  if (problem === undefined) return h('p.quiet.late', {}, progress ?? 'Reading the archive …');
  return h('p.problem', { role: 'alert' }, problem);
}

function pager(page: Page): HTMLElement {
  const { trail, result } = listing!;
  const next = result?.next ?? undefined;
  return h(
    'div.pager',
    { hidden: trail.length === 0 && next === undefined },
    pageButton('Newer', trail.length > 0, () => {
      loadEntries(trail.slice(0, -1), page);
      page.redraw();
    }),
    pageButton('Older', next !== undefined, () => {
      loadEntries([...trail, next!], page);
      page.redraw();
    }),
  );
}

function entryList({ entries, gap, stoppedAt }: HistoryPageJson, page: Page): Child {
  const end = gap
    ? `The archive is missing entries ${number(gap.first)} to ${number(gap.last)}. Select Older for the writes before them.`
    : stoppedAt &&
      `The search stopped at ${zonedTime(stoppedAt)}, in an earlier timeline. "dqlite-node history" searches further.`;
  if (entries.length === 0 && !end)
    return h('p.quiet', {}, 'No writes found. A write appears here once it is archived.');
  return [
    entries.length > 0 && h('ol.timeline', {}, ...entries.map(item => entryItem(item, page))),
    end && h('p.conflicts', {}, end),
  ];
}

/** Returns one element for each table that an entry changed. */
function summaryOf({ tables, schema, virtualTables }: EntryJson): HTMLElement[] {
  const names = new Set([...tables.map(({ table }) => table), ...schema, ...virtualTables]);
  return [...names].map(name => {
    const { inserted = 0, updated = 0, deleted = 0 } = tables.find(({ table }) => table === name) ?? {};
    return h(
      'span.counts',
      {},
      h('strong', {}, name),
      schema.includes(name) && h('span.badge', {}, 'schema changed'),
      virtualTables.includes(name) && h('span.badge', {}, 'virtual table changed'),
      inserted > 0 && h('span.badge.good', {}, `${number(inserted)} inserted`),
      updated > 0 && h('span.badge.warn', {}, `${number(updated)} updated`),
      deleted > 0 && h('span.badge.bad', {}, `${number(deleted)} deleted`),
    );
  });
}

function entryItem(item: EntryJson, page: Page): HTMLElement {
  const { entry, at, pages } = item;
  const isOpen = openEntry?.entry === entry;
  const toggle = (): void => {
    openEntry?.controller.abort();
    if (isOpen) openEntry = undefined;
    else loadEntryRows(entry, 0, page);
    page.redraw();
  };
  const summary = summaryOf(item);
  if (item.otherTables !== undefined) summary.push(h('span.quiet', {}, `also changed: ${item.otherTables.join(', ')}`));
  return h(
    'li',
    {},
    h(
      'button.entry',
      { type: 'button', 'aria-expanded': String(isOpen), onclick: toggle },
      h('time', { datetime: at }, formatTime(at)),
      h('span.tables', {}, summary.length > 0 ? summary : h('span.quiet', {}, `${counted(pages, 'page')}, no rows`)),
      h('span.quiet', {}, `Entry ${number(entry)}`),
    ),
    isOpen && details(item, page),
  );
}

function details(item: EntryJson, page: Page): HTMLElement {
  const { entry, offset, result } = openEntry!;
  const next = result?.next ?? undefined;
  const rows = result?.rows ?? [];
  const range = rows.length > 0 && `Rows ${number(offset + 1)}–${number(offset + rows.length)}`;
  const previous = offset > 0 ? Math.max(0, offset - PAGE_ROWS) : undefined;
  const go = (to: number): void => {
    loadEntryRows(entry, to, page);
    page.redraw();
  };
  const onReverted = (notes: readonly string[]): void => {
    loadEntries([], page);
    revertNotes = notes;
    page.redraw();
  };
  return h(
    'div.details',
    {},
    h(
      'div.toolbar',
      {},
      (item.tables.length > 0 || item.virtualTables.length > 0) &&
        smallButton('Revert …', () => confirmRevert(database, item, selectedTables()?.[0], onReverted)),
      smallButton('Query earlier data', () => queryEarlierData(item)),
      rowPager({ range, previous, next, go }, { hidden: offset === 0 && next === undefined }),
    ),
    pendingView(openEntry!) ?? (rows.length === 0 ? h('p.quiet', {}, 'This entry changed no rows.') : diffTables(rows)),
  );
}

function queryEarlierData({ entry, at, tables }: EntryJson): void {
  const table = quoteName(tables[0]?.table ?? 'sqlite_schema');
  openInEditor(database, `SELECT * FROM ${table} LIMIT 100`, atEntry(entry - 1, `just before ${zonedTime(at)}`));
}

// --- Changed rows, with one line for the old values and one for the new ones ------------------------------------------

const differs = ({ before, after }: RowJson, column: string): boolean =>
  before !== null && after !== null && !isSameValue(before[column], after[column]);

/** Returns one diff per table. */
function diffTables(rows: readonly RowJson[]): HTMLElement[] {
  const names = [...new Set(rows.map(({ table }) => table))];
  return names.map(name =>
    diffTable(
      name,
      rows.filter(({ table }) => table === name),
    ),
  );
}

function diffTable(name: string, rows: readonly RowJson[]): HTMLElement {
  const all = [...new Set(rows.flatMap(({ before, after }) => Object.keys({ ...before, ...after })))];
  // Put the changed columns first, so that they are visible in a wide table.
  const changed = all.filter(column => rows.some(row => differs(row, column)));
  const columns = [...new Set([...Object.keys(rows[0]!.key), ...changed, ...all])];
  const isNumeric = (column: string): boolean =>
    rows.some(({ key, before, after }) => isNumber({ ...key, ...(after ?? before) }[column]));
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

function diffRow(row: RowJson, side: 'before' | 'after', columns: readonly string[]): HTMLElement | undefined {
  if (row[side] === null) return undefined;
  const values = { ...row.key, ...row[side] };
  const cells = columns.map(column => {
    const element = Object.hasOwn(values, column) ? cell(values[column]!) : h('td');
    element.classList.toggle('differs', row.kind !== 'update' || differs(row, column));
    return element;
  });
  const label = { insert: 'inserted', delete: 'deleted', update: side }[row.kind];
  const onclick = (): void => showRecord(`Row of ${row.table} (${label})`, Object.keys(values), Object.values(values));
  return h(`tr.${side}`, {}, h('th.side', { scope: 'row' }, h('button', { type: 'button', onclick }, label)), ...cells);
}
