/** The databases page: a searchable list with the size and load of each database. */

import { banner, h, rowPager } from './dom.js';
import { linkTo } from './link.js';
import { fetchJson, ResponseError } from './node.js';
import { compareNames, filterDatabases } from './picker.js';
import { sortHeader, tableOf } from './table.js';
import { bytes, counted, duration, number, percent, rate } from './words.js';

export const databaseList = { name: 'Databases', load, everyMs: pollMs, view, open, link, leave };

const PAGE_ROWS = 50;

const COLUMNS = {
  bytes: ['Size', bytes],
  usage: ['Quota used', (usage, { quota }) => `${percent(usage)} of ${bytes(quota.bytes)}`],
  rate: ['Calls/s', rate],
  busy: ['Busy', percent],
  calls: ['Calls', number],
  executionMs: ['Total time', duration],
};

let search = '';
let sort = 'name';
let offset = 0;
/** The totals from the previous poll. Rates are computed from the difference. */
let lastSample;

/** Each response lists all databases, so a long list is polled less often. */
function pollMs(answer) {
  return Math.max(3000, answer?.databases.length ?? 0);
}

function open(values) {
  if (values.size === 0) return;
  [search, offset] = [values.get('search') ?? '', 0];
  sort = Object.hasOwn(COLUMNS, values.get('sort')) ? values.get('sort') : 'name';
}

function link() {
  return { search, sort: sort === 'name' ? undefined : sort };
}

function leave() {
  lastSample = undefined;
}

async function load() {
  // Ignore an error response to the statistics request, which a C dqlite leader does not support.
  const ignoreResponseError = error => (error instanceof ResponseError ? undefined : Promise.reject(error));
  const [listed, report] = await Promise.all([
    fetchJson('databases'),
    fetchJson('statements?limit=0').catch(ignoreResponseError),
  ]);
  const previous = lastSample;
  lastSample = report && {
    atMs: performance.now(),
    origin: `${report.node} ${report.since}`,
    totals: new Map(report.databases.map(totals => [totals.database, totals])),
  };
  const databases = listed.map(entry => ({
    ...entry,
    usage: entry.quota && (100 * entry.quota.usedBytes) / entry.quota.bytes,
    ...(lastSample && databaseLoad(entry.name, previous, lastSample)),
  }));
  return { databases: databases.toSorted((a, b) => compareNames(a.name, b.name)), node: report?.node };
}

function databaseLoad(name, previous, latest) {
  const idle = { calls: 0, executionMs: 0 };
  const { calls, executionMs } = latest.totals.get(name) ?? idle;
  // Totals from different leaders are not comparable, so no rates can be computed.
  if (previous?.origin !== latest.origin) return { calls, executionMs };
  const before = previous.totals.get(name) ?? idle;
  const ms = latest.atMs - previous.atMs;
  const growth = (now, then) => Math.max(0, now - then) / ms;
  return {
    calls,
    executionMs,
    rate: 1000 * growth(calls, before.calls),
    busy: 100 * growth(executionMs, before.executionMs),
  };
}

function view({ databases, node }, page) {
  if (databases.length === 0) return [banner('plain', 'No databases yet', 'The first write creates a database.')];
  const found = filterDatabases(databases, search);
  if (sort !== 'name') found.sort((a, b) => (b[sort] ?? 0) - (a[sort] ?? 0));
  if (offset >= found.length) offset = 0;
  const total = databases.reduce((sum, entry) => sum + entry.bytes, 0);
  const header = (key, text) =>
    sortHeader(text, key !== 'name', key === sort, () => page.redraw(([sort, offset] = [key, 0])));
  const columns = Object.entries(COLUMNS).filter(([key]) => key !== 'usage' || databases.some(entry => entry.quota));
  const head = [
    header('name', 'Name'),
    ...columns.map(([key, [text]]) => header(key, text)),
    h('th', { scope: 'col' }, h('span.hidden', {}, 'Pages')),
  ];
  return [
    h(
      'div.intro',
      {},
      h('h1', {}, 'Databases'),
      h(
        'p.quiet',
        {},
        `${counted(databases.length, 'database')}, ${bytes(total)} in total.`,
        node !== undefined && ` Busy is the percentage of time that the leader, ${node}, spends on a database.`,
      ),
    ),
    h(
      'section.work',
      { 'aria-label': 'Database list' },
      toolbar(found.length, page),
      h(
        'div.rows.grid.list',
        {},
        tableOf(
          head,
          found.slice(offset, offset + PAGE_ROWS).map(entry => row(entry, columns)),
        ),
        found.length === 0 && h('p.quiet', {}, 'No database matches.'),
      ),
    ),
  ];
}

function toolbar(count, page) {
  const range = `${number(offset + 1)}–${number(Math.min(offset + PAGE_ROWS, count))} of ${number(count)}`;
  const previous = offset >= PAGE_ROWS ? offset - PAGE_ROWS : undefined;
  const next = offset + PAGE_ROWS < count ? offset + PAGE_ROWS : undefined;
  return h(
    'div.toolbar',
    {},
    h('input', {
      ...{ id: 'search', type: 'search', value: search, placeholder: 'Search', 'aria-label': 'Search databases' },
      ...{ autocomplete: 'off', oninput: ({ target }) => page.redraw(([search, offset] = [target.value, 0])) },
    }),
    rowPager({ range: count > 0 && range, previous, next, go: to => page.redraw((offset = to)) }),
  );
}

function row(entry, columns) {
  const { name: database } = entry;
  const to = (target, text) =>
    h('a', { href: linkTo(target, { database }), 'aria-label': `${text}: ${database}` }, text);
  return h(
    'tr',
    {},
    h('td', { title: database }, h('a', { href: linkTo('tables', { database }) }, database)),
    ...columns.map(([key, [, format]]) =>
      h(entry[key] ? 'td.number' : 'td.number.quiet', {}, entry[key] === undefined ? '–' : format(entry[key], entry)),
    ),
    h('td.links', {}, to('statements', 'Statements'), to('sql', 'SQL'), to('history', 'History')),
  );
}
