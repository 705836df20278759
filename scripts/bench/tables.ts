/** Formats results as table cells, and tables as aligned text or Markdown. */

import { median } from '../../test/support/median.ts';
import type { Interference } from './interference.ts';

/** The first row has the headings. */
export type Table = readonly (readonly string[])[];

export type CaptionedTable = readonly [caption: string, table: Table];

export interface Tables {
  readonly tables: readonly CaptionedTable[];
  /** Printed, but left out of the performance page. */
  readonly details?: readonly CaptionedTable[];
  /** Why the results are not acceptable. The run then exits with 1. */
  readonly failure?: string | undefined;
}

export interface Result extends Tables {
  /** Undefined if the system does not report it. */
  readonly interference: Interference | undefined;
}

/** One value for each round. Undefined if the side did not run. */
type Rounds = readonly number[] | undefined;

export const number = (value: number): string =>
  Number.isNaN(value) ? '' : value.toLocaleString('en-US', { maximumFractionDigits: value < 100 ? 1 : 0 });

/** Takes sorted milliseconds, and returns microseconds. */
export function percentile(sorted: readonly number[], part: number): number {
  return Math.round((sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))] ?? 0) * 1000);
}

/** Takes milliseconds in any order, and returns a cell in milliseconds for each of `parts`. */
export function percentileCells(timesMs: readonly number[], parts: readonly number[]): string[] {
  const sorted = timesMs.toSorted((a, b) => a - b);
  return parts.map(part => number(percentile(sorted, part) / 1000));
}

export function medianCell<Turn>(turns: readonly Turn[] | undefined, ...fields: ((turn: Turn) => number)[]): string {
  return turns === undefined ? '' : fields.map(field => number(median(turns.map(field)))).join(' / ');
}

const sortedRatios = (dividends: readonly number[], divisors: readonly number[]): number[] =>
  dividends.map((value, round) => value / divisors[round]!).sort((a, b) => a - b);

/** Two builds differ by a few percent, which two digits would hide. */
export const ratioDigits = (side: string): number => (/baseline|twin/.test(side) ? 3 : 2);

/** The median of the rounds' ratios, and their quartiles, with `digits` significant digits. */
export function ratioCell(dividends: Rounds, divisors: Rounds, digits = 2): string {
  if (dividends === undefined || divisors === undefined) return '';
  const ratios = sortedRatios(dividends, divisors);
  const format = (ratio: number): string =>
    ratio.toLocaleString('en-US', { minimumSignificantDigits: digits, maximumSignificantDigits: digits });
  const quarter = ratios.length >> 2;
  const quartiles = [ratios[quarter]!, ratios.at(-1 - quarter)!].map(format);
  return format(median(ratios)) + (ratios.length > 1 ? ` (${quartiles.join('-')})` : '');
}

/** `speeds` has one entry for each row: the speeds of this build and of the baseline. */
export function baselineSummary(speeds: readonly (readonly Rounds[])[]): string {
  const logs = speeds.flatMap(([ours, other]) => (ours && other ? [Math.log(median(sortedRatios(ours, other)))] : []));
  if (logs.length === 0) return '';
  const mean = Math.exp(logs.reduce((sum, log) => sum + log) / logs.length);
  return ` Speed relative to the baseline: ${mean.toFixed(3)} (geometric mean of ${logs.length} rows).`;
}

export function render(tables: readonly CaptionedTable[], format: (table: Table) => string[]): string {
  return tables.map(([caption, table]) => [caption, '', ...format(withoutEmptyColumns(table))].join('\n')).join('\n\n');
}

export function textTable(table: Table): string[] {
  const widths = table[0]!.map((_, column) => Math.max(...table.map(line => line[column]!.length)));
  return table.map(line =>
    line.map((cell, column) => (column === 0 ? cell.padEnd(widths[0]!) : cell.padStart(widths[column]!))).join('  '),
  );
}

export function markdownTable([headings, ...lines]: Table): string[] {
  const row = (values: readonly string[]): string => `| ${values.join(' | ')} |`;
  return [row(headings!), row(headings!.map((_, column) => (column === 0 ? '---' : '--:'))), ...lines.map(row)];
}

function withoutEmptyColumns(table: Table): Table {
  const isUsed = table[0]!.map((_, column) => table.slice(1).some(line => line[column] !== ''));
  return table.map(line => line.filter((_, column) => isUsed[column]));
}
