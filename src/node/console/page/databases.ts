/** The databases page: a searchable list with the size and load of each database. */

import { may } from './access.ts';
import { databasesPollMs, noDatabasesBanner } from './database.ts';
import { h, rowPager, type Child } from './dom.ts';
import { linkTo, type LinkValues } from './link.ts';
import { fetchJson, ResponseError } from './node.ts';
import { compareNames, filterDatabases } from './picker.ts';
import { sortHeader, tableOf } from './table.ts';
import { bytes, counted, duration, limitBytes, number, percent, rate } from './words.ts';
import type { DatabaseStatistics, ListedDatabase, StatisticsReport } from './responses.ts';
import type { Page, Section } from './section.ts';

type Metric = 'bytes' | 'usage' | 'rate' | 'busy' | 'calls' | 'executionMs';
type Entry = ListedDatabase & { readonly [Name in Metric]?: number | undefined };
type Column = readonly [label: string, format: (value: number, entry: Entry) => string];

interface Listing {
  readonly databases: readonly Entry[];
  /** The leader's address; undefined if it has no statistics. */
  readonly node: string | undefined;
}

interface Sample {
  readonly atMs: number;
  readonly origin: string;
  readonly totals: ReadonlyMap<string, DatabaseStatistics>;
}

export const databaseList: Section<Listing> = {
  name: 'Databases',
  load,
  pollMs: listing => databasesPollMs(listing?.databases),
  view,
  open,
  link,
  leave,
};

const PAGE_ROWS = 50;

const COLUMNS: Readonly<Record<Metric, Column>> = {
  bytes: ['Size', bytes],
  usage: ['Quota used', (usage, { quota }) => `${percent(usage)} of ${limitBytes(quota!.bytes)}`],
  rate: ['Calls/s', rate],
  busy: ['Busy', percent],
  calls: ['Calls', number],
  executionMs: ['Total time', duration],
};
const METRICS = Object.keys(COLUMNS) as Metric[];

let search = '';
let sort: Metric | 'name' = 'name';
let offset = 0;
/** The totals from the previous poll. Rates are computed from the difference. */
let lastSample: Sample | undefined;

function open(values: URLSearchParams): void {
  if (values.size === 0) return;
  [search, offset] = [values.get('search') ?? '', 0];
  sort = METRICS.find(metric => metric === values.get('sort')) ?? 'name';
}

function link(): LinkValues {
  return { search, sort: sort === 'name' ? undefined : sort };
}

function leave(): void {
  lastSample = undefined;
}

async function load(): Promise<Listing> {
  // Ignore an error response to the statistics request, which a C dqlite leader does not support.
  const ignoreResponseError = (error: unknown): Promise<never> | undefined =>
    error instanceof ResponseError ? undefined : Promise.reject(error);
  const [listed, report] = await Promise.all([
    fetchJson<ListedDatabase[]>('databases'),
    fetchJson<StatisticsReport>('statements?limit=0').catch(ignoreResponseError),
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

function databaseLoad(name: string, previous: Sample | undefined, latest: Sample): Partial<Record<Metric, number>> {
  const idle = { calls: 0, executionMs: 0 };
  const { calls, executionMs } = latest.totals.get(name) ?? idle;
  // Totals from different leaders are not comparable, so no rates can be computed.
  if (previous?.origin !== latest.origin) return { calls, executionMs };
  const before = previous.totals.get(name) ?? idle;
  const ms = latest.atMs - previous.atMs;
  const growth = (now: number, then: number): number => Math.max(0, now - then) / ms;
  return {
    calls,
    executionMs,
    rate: 1000 * growth(calls, before.calls),
    busy: 100 * growth(executionMs, before.executionMs),
  };
}

function view({ databases, node }: Listing, page: Page): Child[] {
  if (databases.length === 0) return [noDatabasesBanner()];
  const found = filterDatabases(databases, search);
  const metric = sort;
  if (metric !== 'name') found.sort((a, b) => (b[metric] ?? 0) - (a[metric] ?? 0));
  if (offset >= found.length) offset = 0;
  const total = databases.reduce((sum, entry) => sum + entry.bytes, 0);
  const header = (key: typeof sort, text: string): HTMLElement =>
    sortHeader(text, key !== 'name', key === sort, () => {
      [sort, offset] = [key, 0];
      page.redraw();
    });
  const columns = METRICS.filter(key => key !== 'usage' || databases.some(entry => entry.quota));
  const head = [
    header('name', 'Name'),
    ...columns.map(key => header(key, COLUMNS[key][0])),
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

function toolbar(count: number, page: Page): HTMLElement {
  const range = `${number(offset + 1)}–${number(Math.min(offset + PAGE_ROWS, count))} of ${number(count)}`;
  const previous = offset >= PAGE_ROWS ? offset - PAGE_ROWS : undefined;
  const next = offset + PAGE_ROWS < count ? offset + PAGE_ROWS : undefined;
  return h(
    'div.toolbar',
    {},
    h('input', {
      ...{ id: 'search', type: 'search', value: search, placeholder: 'Search', 'aria-label': 'Search databases' },
      autocomplete: 'off',
      oninput: ({ target }) => {
        [search, offset] = [target.value, 0];
        page.redraw();
      },
    }),
    rowPager({
      range: count > 0 && range,
      previous,
      next,
      go: to => {
        offset = to;
        page.redraw();
      },
    }),
  );
}

function row(entry: Entry, columns: readonly Metric[]): HTMLElement {
  const { name: database } = entry;
  const to = (target: string, text: string): HTMLElement =>
    h('a', { href: linkTo(target, { database }), 'aria-label': `${text}: ${database}` }, text);
  return h(
    'tr',
    {},
    h(
      'td',
      { title: database },
      h('a', { href: linkTo('tables', { database }) }, database),
      entry.isFrozen && [' ', h('span.badge.warn', {}, 'frozen')],
      (entry.usage ?? 0) >= 100 && [' ', h('span.badge.bad', {}, 'quota reached')],
    ),
    ...columns.map(key =>
      h(
        entry[key] ? 'td.number' : 'td.number.quiet',
        {},
        entry[key] === undefined ? '–' : COLUMNS[key][1](entry[key], entry),
      ),
    ),
    h(
      'td.links',
      {},
      to('statements', 'Statements'),
      to('sql', 'SQL'),
      may('owner', database) && to('history', 'History'),
    ),
  );
}
