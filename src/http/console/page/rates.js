/** The metrics page: throughput, latency, memory and disk use over the last hour. */

import { chart } from './chart.js';
import { h } from './dom.js';
import { elections, eventList } from './events.js';
import { ask } from './node.js';
import { hitRate, ofBusiest, ofMember, total } from './series.js';
import { recent } from './watch.js';
import { bytes, duration, number } from './words.js';

export const rates = { name: 'Metrics', load: () => ask('status'), everyMs: 4000, view };

const rate = value => (value < 10 ? String(Math.round(value * 10) / 10) : number(Math.round(value)));

const percent = value => `${Math.round(value * 10) / 10}%`;

function view(status, page) {
  const { histories, events } = recent(status, page);
  const marks = elections(events);
  const lines = (...pairs) => pairs.map(([name, points]) => ({ name, points }));
  const each = (name, detail) =>
    histories.map(history => ({
      name: history.address,
      points: ofMember(history, name),
      detail: detail?.(history),
    }));
  const charts = [
    {
      title: 'Statements per second',
      format: rate,
      lines: lines(['writes', total(histories, 'writes')], ['reads', total(histories, 'reads')]),
    },
    {
      title: 'Write latency',
      format: duration,
      lines: lines(
        ['p50', ofBusiest(histories, 'writeMs50', 'writes')],
        ['p99', ofBusiest(histories, 'writeMs99', 'writes')],
      ),
    },
    {
      title: 'Read latency',
      format: duration,
      lines: lines(
        ['p50', ofBusiest(histories, 'readMs50', 'reads')],
        ['p99', ofBusiest(histories, 'readMs99', 'reads')],
      ),
    },
    { title: 'Disk write latency (p99)', format: duration, lines: each('logWriteMs99') },
    { title: 'Memory', format: bytes, lines: each('memoryBytes') },
    { title: 'Disk', format: bytes, lines: each('diskBytes', freeSpace) },
  ];
  const paged = histories.filter(history => ofMember(history, 'pageFileBytes').some(([, size]) => size > 0));
  if (paged.length > 0) {
    const hitRates = paged.map(history => ({ name: history.address, points: hitRate(history) }));
    charts.push(
      { title: 'Page file', format: bytes, lines: each('pageFileBytes') },
      { title: 'Page cache hit rate', format: percent, lines: hitRates },
    );
  }
  const isEmpty = histories.every(({ rows }) => rows.length === 0);
  return [
    h('h1', {}, 'The last hour'),
    isEmpty && h('p.quiet', {}, 'Metrics appear 10 seconds after a node starts.'),
    h('section.charts', { 'aria-label': 'Metrics' }, ...charts.map(item => chart(item, marks, page))),
    h('section.events', { 'aria-label': 'Events' }, h('h2', {}, 'Events'), eventList(events)),
  ];
}

function freeSpace(history) {
  const free = ofMember(history, 'diskFreeBytes').at(-1)?.[1] ?? 0;
  return free === 0 ? undefined : `${bytes(free)} free`;
}

/** The latest cluster-wide metrics, for the home page. */
export function figures(status, page) {
  const { histories } = recent(status, page);
  const last = points => points.at(-1)?.[1];
  const lowest = valueOf => {
    const values = histories.map(valueOf).filter(value => value !== undefined);
    return values.length === 0 ? undefined : Math.min(...values);
  };
  const items = [
    ['Writes per second', last(total(histories, 'writes')), rate],
    ['Reads per second', last(total(histories, 'reads')), rate],
    ['Write latency (p99)', last(ofBusiest(histories, 'writeMs99', 'writes')), duration],
    [
      'Databases',
      Math.max(...histories.map(history => last(ofMember(history, 'databaseBytes')) ?? 0), 0) || undefined,
      bytes,
    ],
    ['Least free disk', lowest(history => last(ofMember(history, 'diskFreeBytes')) || undefined), bytes],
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
