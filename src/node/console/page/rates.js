/** The metrics page: throughput, latency, memory and disk use over the last hour. */

import { fact, h, labeledSelect } from './dom.js';
import { electionTimes, eventList } from './events.js';
import { fetchJson } from './node.js';
import { alignToAxis, hitRate, busiestSeries, memberSeries, timeAxis, totalSeries } from './series.js';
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
  const [status, module] = await Promise.all([fetchJson('status'), import('./plot.js')]);
  ({ Plot } = module);
  return status;
}

function timeRangeMinutes(histories) {
  const oldestMs = Math.min(...histories.flatMap(({ rows }) => rows[0]?.[0] ?? []), Date.now());
  return (
    chosenRange ?? RANGE_MINUTES.find(minutes => Date.now() - oldestMs <= minutes * MINUTE_MS) ?? RANGE_MINUTES.at(-1)
  );
}

const spanText = minutes => (minutes === 60 ? 'hour' : `${minutes} minutes`);

function spanField(span, page) {
  const options = RANGE_MINUTES.map(minutes => [minutes, `Last ${spanText(minutes)}`]);
  const choose = minutes => page.redraw((chosenRange = Number(minutes)));
  return h('div.pager.field', {}, labeledSelect('span', 'Time range', options, span, choose));
}

function view(status, page) {
  const { histories, events } = recentActivity(status, page);
  const marks = electionTimes(events);
  const lines = (...pairs) => pairs.map(([name, points]) => ({ name, points }));
  const percentiles = (metric, rateName) =>
    lines(...[50, 99].map(p => [`p${p}`, busiestSeries(histories, `${metric}${p}`, rateName)]));
  const each = name => histories.map(history => ({ name: history.address, points: memberSeries(history, name) }));
  const charts = [
    {
      title: 'Statements per second',
      format: rate,
      lines: lines(['writes', totalSeries(histories, 'writes')], ['reads', totalSeries(histories, 'reads')]),
    },
    { title: 'Write latency', format: duration, lines: percentiles('writeMs', 'writes') },
    { title: 'Read latency', format: duration, lines: percentiles('readMs', 'reads') },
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

/** Returns a caption with the lowest free disk space among the members. */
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
    ...items.map(([name, value, format]) => fact(name, value === undefined ? '–' : format(value))),
  );
}

// --- Charts, which stay alive across redraws -------------------------------------------------------------------------

const DARK_MODE = matchMedia('(prefers-color-scheme: dark)');

let Plot;
/** The charts as `{ plot, host, kind, spec }`, keyed by element id. A chart is recreated if `kind` changes. */
const plots = new Map();

function closeCharts() {
  for (const { plot } of plots.values()) plot.destroy();
  plots.clear();
}

/**
 * @param {{ title: string, note?: string, format: (value: number) => string, lines: { name: string, points: number[][] }[] }} chart
 * @param {number[]} times the time axis, which all charts share
 * @param {number[]} marks the times of elections
 */
function chart({ title, note, format, lines }, times, marks) {
  const id = `chart-${title.replaceAll(/\W+/g, '-')}`;
  const data = [times, ...lines.map(({ points }) => alignToAxis(points, times))];
  // Draw later, because the element is added to the page only after this function returns.
  queueMicrotask(() =>
    draw(id, { names: lines.map(({ name }) => name), data, marks, format, isBinary: format === bytes }),
  );
  return h(
    'figure.chart',
    {},
    h('figcaption', {}, title, note !== undefined && h('small', {}, note)),
    h('div.plot', { id, 'data-own': true }),
  );
}

function draw(id, spec) {
  const host = document.getElementById(id);
  if (host === null) return;
  const kind = JSON.stringify([spec.names, DARK_MODE.matches]);
  let plot = plots.get(id)?.plot;
  if (plots.get(id)?.host === host && plots.get(id).kind === kind) plot.update(spec);
  else {
    plot?.destroy();
    plot = new Plot(host, spec);
  }
  plots.set(id, { plot, host, kind, spec });
}

DARK_MODE.addEventListener('change', () => {
  for (const [id, { spec }] of plots) draw(id, spec);
});
