/** The metrics page: throughput, latency, memory and disk use over the last hour. */

import { fact, h, labeledSelect, type Child } from './dom.ts';
import { electionTimes, eventList } from './events.ts';
import { fetchJson } from './node.ts';
import {
  alignToAxis,
  hitRate,
  busiestSeries,
  currentValue,
  memberSeries,
  timeAxis,
  totalSeries,
  type Point,
} from './series.ts';
import { recentActivity, type MemberHistory } from './watch.ts';
import { bytes, duration, percent, rate } from './words.ts';
import type * as plotModule from './plot.ts';
import type { Status } from './responses.ts';
import type { Page, Section } from './section.ts';

type Histories = readonly MemberHistory[];
type Format = (value: number) => string;

interface Line {
  readonly name: string;
  readonly points: readonly Point[];
}

interface Chart {
  readonly title: string;
  readonly note?: string | undefined;
  readonly format: Format;
  readonly lines: readonly Line[];
}

export const metricsPage: Section<Status> = {
  name: 'Metrics',
  load,
  pollMs: () => 4000,
  view,
  open,
  link: () => ({ minutes: chosenRange }),
  leave: closeCharts,
};

const MINUTE_MS = 60_000;
const RANGE_MINUTES = [5, 15, 30, 60];

/** The time range of the charts, in minutes. If undefined, the shortest range that covers all samples is used. */
let chosenRange: number | undefined;

function open(values: URLSearchParams): void {
  if (values.has('minutes')) chosenRange = RANGE_MINUTES.find(minutes => String(minutes) === values.get('minutes'));
}

async function load(): Promise<Status> {
  const [status, module] = await Promise.all([fetchJson<Status>('status'), import('./plot.ts')]);
  ({ Plot } = module);
  return status;
}

function timeRangeMinutes(histories: Histories): number {
  const oldestMs = Math.min(...histories.flatMap(({ rows }) => rows[0]?.[0] ?? []), Date.now());
  return (
    chosenRange ?? RANGE_MINUTES.find(minutes => Date.now() - oldestMs <= minutes * MINUTE_MS) ?? RANGE_MINUTES.at(-1)!
  );
}

const spanText = (minutes: number): string => (minutes === 60 ? 'hour' : `${minutes} minutes`);

function spanField(span: number, page: Page): HTMLElement {
  const options = RANGE_MINUTES.map(minutes => [minutes, `Last ${spanText(minutes)}`] as const);
  const choose = (minutes: string): void => {
    chosenRange = Number(minutes);
    page.redraw();
  };
  return h('div.pager.field', {}, labeledSelect('span', 'Time range', options, span, choose));
}

function view(status: Status, page: Page): Child[] {
  const { histories, events } = recentActivity(status, page);
  const marks = electionTimes(events);
  const lines = (...pairs: [string, Point[]][]): Line[] => pairs.map(([name, points]) => ({ name, points }));
  const percentiles = (metric: string, rateName: string): Line[] =>
    lines(...[50, 99].map((p): [string, Point[]] => [`p${p}`, busiestSeries(histories, `${metric}${p}`, rateName)]));
  const each = (name: string): Line[] =>
    histories.map(history => ({ name: history.address, points: memberSeries(history, name) }));
  const charts: Chart[] = [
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
function freeSpace(histories: Histories): string | undefined {
  const free = histories.flatMap(history => memberSeries(history, 'diskFreeBytes').at(-1)?.[1] || []);
  return free.length === 0 ? undefined : ` at least ${bytes(Math.min(...free))} free`;
}

/** The latest cluster-wide metrics, for the home page. */
export function keyMetrics(status: Status, page: Page): HTMLElement {
  const { histories } = recentActivity(status, page);
  const last = (points: readonly Point[]): number | undefined => currentValue(points, histories);
  const lastLoad = (points: readonly Point[]): number | undefined => (status.canWrite ? last(points) : undefined);
  const lowest = (valueOf: (history: MemberHistory) => number | undefined): number | undefined => {
    const values = histories.map(valueOf).filter(value => value !== undefined);
    return values.length === 0 ? undefined : Math.min(...values);
  };
  const items: [string, number | undefined, Format][] = [
    ['Writes per second', lastLoad(totalSeries(histories, 'writes')), rate],
    ['Reads per second', lastLoad(totalSeries(histories, 'reads')), rate],
    ['Write latency (p99)', lastLoad(busiestSeries(histories, 'writeMs99', 'writes')), duration],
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

let Plot: typeof plotModule.Plot;
/** The charts, keyed by element id. A chart is recreated if `kind` changes. */
const plots = new Map<string, { plot: plotModule.Plot; host: HTMLElement; kind: string; spec: plotModule.PlotSpec }>();

function closeCharts(): void {
  for (const { plot } of plots.values()) plot.destroy();
  plots.clear();
}

/** All charts share the axis `times`. `marks` are the times of elections. */
function chart({ title, note, format, lines }: Chart, times: number[], marks: readonly number[]): HTMLElement {
  const id = `chart-${title.replaceAll(/\W+/g, '-')}`;
  const data: plotModule.PlotSpec['data'] = [times, ...lines.map(({ points }) => alignToAxis(points, times))];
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

function draw(id: string, spec: plotModule.PlotSpec): void {
  const host = document.getElementById(id);
  if (host === null) return;
  const kind = JSON.stringify([spec.names, DARK_MODE.matches]);
  let plot = plots.get(id)?.plot;
  if (plot !== undefined && plots.get(id)!.host === host && plots.get(id)!.kind === kind) plot.update(spec);
  else {
    plot?.destroy();
    plot = new Plot(host, spec);
  }
  plots.set(id, { plot, host, kind, spec });
}

DARK_MODE.addEventListener('change', () => {
  for (const [id, { spec }] of plots) draw(id, spec);
});
