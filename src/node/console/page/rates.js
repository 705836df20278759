/** The metrics page: throughput, latency, memory and disk use over the last hour. */

import { chart, closeCharts, loadCharts } from './chart.js';
import { h } from './dom.js';
import { electionTimes, eventList } from './events.js';
import { fetchJson } from './node.js';
import { hitRate, busiestSeries, memberSeries, timeAxis, totalSeries } from './series.js';
import { recentActivity } from './watch.js';
import { bytes, duration, percent, rate } from './words.js';

export const metricsPage = {
  name: 'Metrics',
  load,
  everyMs: 4000,
  view,
  open,
  link: () => ({ minutes: chosenRange }),
  leave: closeCharts,
};

const MINUTE_MS = 60_000;
const RANGE_MINUTES = [5, 15, 30, 60];

/** The time range of the charts, in minutes. If undefined, the shortest range that covers all samples is used. */
let chosenRange;

function open(values) {
  if (values.has('minutes')) chosenRange = RANGE_MINUTES.find(minutes => String(minutes) === values.get('minutes'));
}

async function load() {
  const [status] = await Promise.all([fetchJson('status'), loadCharts()]);
  return status;
}

function timeRangeMinutes(histories) {
  const oldestMs = Math.min(...histories.flatMap(({ rows }) => rows[0]?.[0] ?? []), Date.now());
  return (
    chosenRange ?? RANGE_MINUTES.find(minutes => Date.now() - oldestMs <= minutes * MINUTE_MS) ?? RANGE_MINUTES.at(-1)
  );
}

const spanText = minutes => (minutes === 60 ? 'hour' : `${minutes} minutes`);

const spanField = (span, page) =>
  h(
    'div.pager.field',
    {},
    h('label', { for: 'span' }, 'Time range'),
    h(
      'select',
      { id: 'span', onchange: ({ target }) => page.redraw((chosenRange = Number(target.value))) },
      ...RANGE_MINUTES.map(value => h('option', { value, selected: value === span }, `Last ${spanText(value)}`)),
    ),
  );

function view(status, page) {
  const { histories, events } = recentActivity(status, page);
  const marks = electionTimes(events);
  const lines = (...pairs) => pairs.map(([name, points]) => ({ name, points }));
  const each = name => histories.map(history => ({ name: history.address, points: memberSeries(history, name) }));
  const charts = [
    {
      title: 'Statements per second',
      format: rate,
      lines: lines(['writes', totalSeries(histories, 'writes')], ['reads', totalSeries(histories, 'reads')]),
    },
    {
      title: 'Write latency',
      format: duration,
      lines: lines(
        ['p50', busiestSeries(histories, 'writeMs50', 'writes')],
        ['p99', busiestSeries(histories, 'writeMs99', 'writes')],
      ),
    },
    {
      title: 'Read latency',
      format: duration,
      lines: lines(
        ['p50', busiestSeries(histories, 'readMs50', 'reads')],
        ['p99', busiestSeries(histories, 'readMs99', 'reads')],
      ),
    },
    { title: 'Disk write latency (p99)', format: duration, lines: each('logWriteMs99') },
    { title: 'Memory', format: bytes, lines: each('memoryBytes') },
    { title: 'Disk', format: bytes, lines: each('diskBytes'), note: freeSpace(histories) },
  ];
  const paged = histories.filter(history => memberSeries(history, 'pageFileBytes').some(([, size]) => size > 0));
  if (paged.length > 0) {
    const hitRates = paged.map(history => ({ name: history.address, points: hitRate(history) }));
    charts.push(
      { title: 'Page file', format: bytes, lines: each('pageFileBytes') },
      { title: 'Page cache hit rate', format: percent, lines: hitRates },
    );
  }
  const isEmpty = histories.every(({ rows }) => rows.length === 0);
  const span = timeRangeMinutes(histories);
  const times = timeAxis(Date.now(), span * MINUTE_MS);
  return [
    h('div.toolbar', {}, h('h1', {}, `The last ${spanText(span)}`), spanField(span, page)),
    h('p.quiet', { hidden: !isEmpty }, 'Metrics appear 10 seconds after a node starts.'),
    h('section.charts', { 'aria-label': 'Metrics' }, ...charts.map(item => chart(item, times, marks))),
    h('section.events', { 'aria-label': 'Events' }, h('h2', {}, 'Events'), eventList(events)),
  ];
}

/** Returns the free space of the fullest disk. */
function freeSpace(histories) {
  const free = histories.flatMap(history => memberSeries(history, 'diskFreeBytes').at(-1)?.[1] || []);
  return free.length === 0 ? undefined : ` at least ${bytes(Math.min(...free))} free`;
}

/** The latest cluster-wide metrics, for the home page. */
export function keyMetrics(status, page) {
  const { histories } = recentActivity(status, page);
  const last = points => points.at(-1)?.[1];
  const lowest = valueOf => {
    const values = histories.map(valueOf).filter(value => value !== undefined);
    return values.length === 0 ? undefined : Math.min(...values);
  };
  const items = [
    ['Writes per second', last(totalSeries(histories, 'writes')), rate],
    ['Reads per second', last(totalSeries(histories, 'reads')), rate],
    ['Write latency (p99)', last(busiestSeries(histories, 'writeMs99', 'writes')), duration],
    [
      'Database size',
      Math.max(...histories.map(history => last(memberSeries(history, 'databaseBytes')) ?? 0), 0) || undefined,
      bytes,
    ],
    ['Least free disk', lowest(history => last(memberSeries(history, 'diskFreeBytes')) || undefined), bytes],
  ];
  const hits = lowest(history => last(hitRate(history)));
  if (hits !== undefined) items.push(['Lowest cache hit rate', hits, percent]);
  return h(
    'dl.figures',
    { 'aria-label': 'Load' },
    ...items.map(([name, value, format]) =>
      h('div', {}, h('dt', {}, name), h('dd', {}, value === undefined ? '–' : format(value))),
    ),
  );
}
