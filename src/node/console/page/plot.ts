/** Draws a chart with uPlot. The build bundles this file with the library, and the page loads it on demand. */

import uPlot from 'uplot';

const HEIGHT = 170;
const FONT = '12px system-ui, sans-serif';
const COLORS = ['--accent', '--second', '--third', '--fourth', '--quiet'];
const DECIMAL_STEPS = [0.1, 0.2, 0.5, ...Array.from({ length: 9 }, (_, i) => [1, 2, 5].map(n => n * 10 ** i)).flat()];
const BINARY_STEPS = Array.from({ length: 50 }, (_, i) => 2 ** i);
const MINUTE_STEPS = [1, 2, 5, 10, 15, 30].map(minutes => minutes * 60_000);

const color = (name: string): string => getComputedStyle(document.documentElement).getPropertyValue(name);
const time = (ms: number, options?: Intl.DateTimeFormatOptions): string =>
  new Date(ms).toLocaleTimeString('en-GB', options);

export interface PlotSpec {
  readonly names: readonly string[];
  /** The times in milliseconds, then the values of each line. Null breaks a line, and undefined is skipped without a break. */
  readonly data: uPlot.AlignedData;
  /** The times at which to draw a vertical line. */
  readonly marks: readonly number[];
  readonly format: (value: number) => string;
  readonly isBinary: boolean;
}

/** A chart that resizes with its element. The cursor is synchronized across all charts. */
export class Plot {
  #spec: PlotSpec;
  readonly #chart: uPlot;
  readonly #observer: ResizeObserver;

  constructor(host: HTMLElement, spec: PlotSpec) {
    this.#spec = spec;
    this.#chart = new uPlot(this.#options(host.clientWidth), spec.data, host);
    this.#observer = new ResizeObserver(() => this.#chart.setSize({ width: host.clientWidth, height: HEIGHT }));
    this.#observer.observe(host);
  }

  /** Replaces the data. The names of the lines must not change. */
  update(spec: PlotSpec): void {
    this.#spec = spec;
    this.#chart.setData(spec.data);
  }

  destroy(): void {
    this.#observer.disconnect();
    this.#chart.destroy();
  }

  #options(width: number): uPlot.Options {
    const { names, format, isBinary } = this.#spec;
    const axis = {
      font: FONT,
      stroke: color('--quiet'),
      grid: { stroke: color('--line'), width: 1 },
      ticks: { show: false },
    };
    const minutes = (ms: number): string => time(ms, { hour: '2-digit', minute: '2-digit' });
    return {
      ...{ width, height: HEIGHT, ms: 1, padding: [10, 18, 0, 0] },
      cursor: { y: false, drag: { x: false, y: false }, sync: { key: 'time' } },
      scales: { y: { range: (_chart, _lowest, highest) => [0, Math.max(highest * 1.1, 0.5)] } },
      axes: [
        { ...axis, size: 26, gap: 6, space: 56, incrs: MINUTE_STEPS, values: (_chart, ticks) => ticks.map(minutes) },
        {
          ...{ ...axis, size: 60, gap: 6, space: 28, incrs: isBinary ? BINARY_STEPS : DECIMAL_STEPS },
          values: (_chart, ticks) => ticks.map(tick => (tick === 0 ? '0' : format(tick))),
        },
      ],
      series: [
        { label: 'Time', value: (_chart, ms) => (ms === null ? 'latest' : time(ms)) },
        ...names.map((label, position) => line(label, position, format)),
      ],
      hooks: { draw: [chart => drawMarks(chart, this.#spec.marks)] },
    };
  }
}

const isValue = (value: unknown): value is number => typeof value === 'number';

function line(label: string, position: number, format: PlotSpec['format']): uPlot.Series {
  const stroke = color(COLORS[position % COLORS.length]!);
  return {
    ...{ label, stroke, width: 1.75 },
    // Draw a point for a value between two gaps, which has no line to show it.
    points: {
      ...{ show: false, size: 4, fill: stroke },
      filter: ({ data }, series) => {
        const values = [...data[series]!];
        const isEnd = (i: number): boolean => values[i] === null || i < 0 || i === values.length;
        return values.flatMap((value, i) => (isValue(value) && isEnd(i - 1) && isEnd(i + 1) ? i : []));
      },
    },
    value: ({ data }, pointed, series, index) => {
      const isBridged = index !== null && pointed === undefined;
      const value =
        index === null || isBridged ? [...data[series]!].slice(0, index ?? undefined).findLast(isValue) : pointed;
      return isValue(value) ? format(value) : '–';
    },
  };
}

function drawMarks(chart: uPlot, marks: readonly number[]): void {
  const { ctx, bbox, scales } = chart;
  ctx.save();
  ctx.strokeStyle = color('--quiet');
  ctx.lineWidth = devicePixelRatio;
  ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio]);
  ctx.beginPath();
  for (const at of marks.filter(ms => ms >= scales['x']!.min! && ms <= scales['x']!.max!)) {
    const x = chart.valToPos(at, 'x', true);
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
  }
  ctx.stroke();
  ctx.restore();
}
