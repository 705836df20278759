/** Keeps the charts of a page alive across redraws. */

import { h } from './dom.js';
import { alignToAxis } from './series.js';
import { bytes } from './words.js';

const DARK_MODE = matchMedia('(prefers-color-scheme: dark)');

let Plot;
/** The live charts as `{ plot, host, kind, spec }`, keyed by element id. */
const plots = new Map();

export async function loadCharts() {
  ({ Plot } = await import('./plot.js'));
}

export function closeCharts() {
  for (const { plot } of plots.values()) plot.destroy();
  plots.clear();
}

/**
 * @param {{ title: string, note?: string, format: (value: number) => string, lines: { name: string, points: number[][] }[] }} chart
 * @param {number[]} times the time axis, which all charts share
 * @param {number[]} marks the times of elections
 */
export function chart({ title, note, format, lines }, times, marks) {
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
