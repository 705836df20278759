/**
 * Formats results in several modes. A formatter receives rows as they arrive and returns text as early as possible. The
 * first rows determine the column widths, and a wider value later on shifts only its own line. If the screen width is
 * known, values are wrapped to fit.
 */

import { onOneLine } from '../../base/lib/terminal-text.ts';
import { csvRecord, realJson, valueText } from '../../base/lib/value-text.ts';
import type { ShellValue } from './session.ts';
import { displayWidth, padEnd, padStart, wrapText } from './width.ts';
import { isBareIdentifier } from '../../base/sql/keywords.ts';
import { quoteName, quoteText } from '../../base/sql/quote.ts';

export const OUTPUT_MODES = [
  'box',
  'table',
  'column',
  'csv',
  'tabs',
  'json',
  'markdown',
  'line',
  'list',
  'quote',
  'insert',
] as const;
export type OutputMode = (typeof OUTPUT_MODES)[number];

export interface FormatSettings {
  readonly mode: OutputMode;
  /** Whether to print column names. If undefined, the mode's default applies. */
  readonly headers: boolean | undefined;
  /** The text to print for NULL. If undefined, the mode's default applies. */
  readonly nullText: string | undefined;
  /** The column separator in csv and list modes. If undefined, the mode's default applies. */
  readonly separator?: string | undefined;
  /** The table name for insert mode. */
  readonly table?: string | undefined;
  /** The width of the terminal; undefined if the output is not a terminal. */
  readonly screenWidth?: number | undefined;
}

export interface Formatter {
  rows(rows: readonly (readonly ShellValue[])[]): string;
  /** Returns any buffered text. More rows may follow. */
  flush(): string;
  /** Returns the text after the last row. */
  end(): string;
}

/** The number of rows used to determine column widths. */
const WIDTH_SAMPLE_ROWS = 100;
/** The minimum column width. If the table does not fit at this width, each value is printed on its own line. */
const MIN_COLUMN_WIDTH = 8;

export function createFormatter(columns: readonly string[], settings: FormatSettings): Formatter {
  switch (settings.mode) {
    case 'box':
      return new GridFormatter(columns, settings, BOX_STYLE);
    case 'table':
      return new GridFormatter(columns, settings, ASCII_STYLE);
    case 'column':
      return new GridFormatter(columns, { ...settings, nullText: settings.nullText ?? '' }, COLUMN_STYLE);
    case 'markdown':
      return new GridFormatter(columns, { ...settings, screenWidth: undefined }, MARKDOWN_STYLE);
    case 'csv':
      return csvFormatter(columns, settings);
    case 'json':
      return jsonFormatter(columns);
    case 'line':
      return lineFormatter(columns, settings);
    case 'list':
      return listFormatter(columns, settings);
    case 'tabs':
      return listFormatter(columns, { ...settings, separator: settings.separator ?? '\t' });
    case 'quote':
      return unbufferedFormatter('', row => `${row.map(valueSql).join(',')}\n`);
    case 'insert': {
      const { table = 'table' } = settings;
      const nameSql = (name: string): string => (isBareIdentifier(name) ? name : quoteName(name));
      const target = nameSql(table) + (settings.headers === true ? `(${columns.map(nameSql).join(',')})` : '');
      return unbufferedFormatter('', row => `INSERT INTO ${target} VALUES(${row.map(valueSql).join(',')});\n`);
    }
  }
}

type HorizontalRule = readonly [left: string, line: string, cross: string, right: string];

interface GridStyle {
  readonly top: HorizontalRule | undefined;
  readonly middle: HorizontalRule;
  readonly bottom: HorizontalRule | undefined;
  readonly left: string;
  readonly between: string;
  readonly right: string;
  /** Returns the lines of a value's cell. */
  readonly cell: (text: string) => readonly string[];
}

const splitLines = (text: string): string[] => text.split(/\r?\n/).map(onOneLine);

const BOX_STYLE: GridStyle = {
  top: ['┌', '─', '┬', '┐'],
  middle: ['├', '─', '┼', '┤'],
  bottom: ['└', '─', '┴', '┘'],
  left: '│ ',
  between: ' │ ',
  right: ' │',
  cell: splitLines,
};
const ASCII_STYLE: GridStyle = {
  top: ['+', '-', '+', '+'],
  middle: ['+', '-', '+', '+'],
  bottom: ['+', '-', '+', '+'],
  left: '| ',
  between: ' | ',
  right: ' |',
  cell: splitLines,
};
const COLUMN_STYLE: GridStyle = {
  top: undefined,
  middle: ['', '-', '  ', ''],
  bottom: undefined,
  left: '',
  between: '  ',
  right: '',
  cell: splitLines,
};
const MARKDOWN_STYLE: GridStyle = {
  ...ASCII_STYLE,
  top: undefined,
  middle: ['|', '-', '|', '|'],
  bottom: undefined,
  cell: text => [splitLines(text.replaceAll('\\', '\\\\').replaceAll('|', '\\|')).join('<br>')],
};

interface Cell {
  readonly lines: readonly string[];
  readonly isNumber: boolean;
}

/** Narrows the widest columns until all fit into `availableWidth`. Returns undefined if they would become too narrow. */
function fitWidths(widths: readonly number[], availableWidth: number): readonly number[] | undefined {
  let left = availableWidth;
  for (const [position, width] of widths.toSorted((a, b) => a - b).entries()) {
    const share = Math.floor(left / (widths.length - position));
    if (width > share) return share < MIN_COLUMN_WIDTH ? undefined : widths.map(natural => Math.min(natural, share));
    left -= width;
  }
  return widths;
}

const widthOf = ({ lines }: Cell): number => lines.reduce((widest, line) => Math.max(widest, displayWidth(line)), 1);

class GridFormatter implements Formatter {
  readonly #columns: readonly string[];
  readonly #settings: FormatSettings;
  readonly #style: GridStyle;
  /** The screen width minus the borders. */
  readonly #availableWidth: number;
  #bufferedRows: (readonly ShellValue[])[] = [];
  #widths: readonly number[] | undefined = undefined;
  /** The fallback formatter, used if the screen is too narrow for a table. */
  #fallback: Formatter | undefined = undefined;

  constructor(columns: readonly string[], settings: FormatSettings, style: GridStyle) {
    const { left, between, right } = style;
    this.#columns = columns;
    this.#settings = settings;
    this.#style = style;
    this.#availableWidth =
      (settings.screenWidth ?? Infinity) - left.length - right.length - between.length * (columns.length - 1);
  }

  rows(rows: readonly (readonly ShellValue[])[]): string {
    if (this.#fallback !== undefined) return this.#fallback.rows(rows);
    if (this.#widths !== undefined) return this.#formatRows(rows.map(row => this.#toCells(row)));
    this.#bufferedRows.push(...rows);
    return this.#bufferedRows.length < WIDTH_SAMPLE_ROWS ? '' : this.flush();
  }

  flush(): string {
    const waiting = this.#bufferedRows;
    if (waiting.length === 0) return '';
    this.#bufferedRows = [];
    const header = this.#columns.map(name => ({ lines: this.#style.cell(name), isNumber: false }));
    const rows = waiting.map(row => this.#toCells(row));
    const sampleRows = rows.slice(0, WIDTH_SAMPLE_ROWS);
    const widths = header.map((cell, column) =>
      sampleRows.reduce((widest, row) => Math.max(widest, widthOf(row[column]!)), widthOf(cell)),
    );
    this.#widths = fitWidths(widths, this.#availableWidth);
    if (this.#widths === undefined) {
      this.#fallback = lineFormatter(this.#columns, this.#settings);
      return this.#fallback.rows(waiting);
    }
    const { top, middle } = this.#style;
    return this.#formatRule(top) + this.#formatRows([header]) + this.#formatRule(middle) + this.#formatRows(rows);
  }

  end(): string {
    const head = this.flush();
    return this.#widths === undefined ? head : head + this.#formatRule(this.#style.bottom);
  }

  #toCells(row: readonly ShellValue[]): Cell[] {
    const { nullText = 'NULL' } = this.#settings;
    return row.map(value => {
      const isNumber = typeof value === 'bigint' || typeof value === 'number';
      return { lines: this.#style.cell(valueText(value, nullText)), isNumber };
    });
  }

  #formatRule(rule: HorizontalRule | undefined): string {
    if (rule === undefined) return '';
    const [left, line, cross, right] = rule;
    const more = this.#style.between.length - cross.length;
    return `${left}${this.#widths!.map(width => line.repeat(width + more)).join(cross)}${right}\n`;
  }

  #formatRows(rows: readonly (readonly Cell[])[]): string {
    const { left, between, right } = this.#style;
    const widths = this.#widths!;
    let text = '';
    for (const row of rows) {
      const wrappedRow = this.#availableWidth === Infinity ? row : this.#wrapRow(row);
      const height = wrappedRow.reduce((most, cell) => Math.max(most, cell.lines.length), 1);
      for (let line = 0; line < height; line++) {
        const cells = wrappedRow.map(({ lines, isNumber }, column) =>
          (isNumber ? padStart : padEnd)(lines[line] ?? '', widths[column]!),
        );
        text += `${left}${cells.join(between)}${right}\n`;
      }
    }
    return text;
  }

  /** Wraps values that are wider than their columns, after letting them use any spare screen width. */
  #wrapRow(row: readonly Cell[]): Cell[] {
    const widths = this.#widths!;
    let free = widths.reduce((left, width) => left - width, this.#availableWidth);
    return row.map((cell, column) => {
      const width = widths[column]!;
      const more = Math.min(Math.max(widthOf(cell) - width, 0), free);
      free -= more;
      return { ...cell, lines: cell.lines.flatMap(text => wrapText(text, width + more)) };
    });
  }
}

function unbufferedFormatter(header: string, row: (values: readonly ShellValue[]) => string): Formatter {
  let isFirst = true;
  return {
    rows(rows) {
      const head = isFirst ? header : '';
      isFirst = false;
      return head + rows.map(row).join('');
    },
    flush: () => '',
    end: () => (isFirst ? header : ''),
  };
}

function csvFormatter(
  columns: readonly string[],
  { headers = true, nullText = '', separator = ',' }: FormatSettings,
): Formatter {
  return unbufferedFormatter(headers ? csvRecord(columns, separator) : '', row => csvRecord(row, separator, nullText));
}

function listFormatter(
  columns: readonly string[],
  { headers = false, nullText = '', separator = '|' }: FormatSettings,
): Formatter {
  const record = (fields: readonly string[]): string => `${fields.join(separator)}\n`;
  return unbufferedFormatter(headers ? record(columns) : '', row =>
    record(row.map(value => valueText(value, nullText))),
  );
}

function lineFormatter(columns: readonly string[], { nullText = 'NULL' }: FormatSettings): Formatter {
  const names = columns.map(onOneLine);
  const width = names.reduce((widest, name) => Math.max(widest, displayWidth(name)), 0);
  let isFirst = true;
  return unbufferedFormatter('', row => {
    const gap = isFirst ? '' : '\n';
    isFirst = false;
    const lines = row.map((value, column) => {
      const [first, ...rest] = splitLines(valueText(value, nullText));
      const more = rest.map(text => `\n${' '.repeat(width + 3)}${text}`).join('');
      return `${padStart(names[column]!, width)} = ${first}${more}\n`;
    });
    return gap + lines.join('');
  });
}

function jsonFormatter(columns: readonly string[]): Formatter {
  const names = columns.map(name => JSON.stringify(name));
  let count = 0;
  const formatRow = (row: readonly ShellValue[]): string => {
    const fields = row.map((value, column) => `${names[column]}:${valueJson(value)}`);
    return `${count++ === 0 ? '[' : ',\n'}{${fields.join(',')}}`;
  };
  return { ...unbufferedFormatter('', formatRow), end: () => (count === 0 ? '[]\n' : ']\n') };
}

/** Returns a value as JSON. Integers keep all digits. */
export function valueJson(value: ShellValue): string {
  if (value === null) return 'null';
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value === 'number') return realJson(value);
  return typeof value === 'bigint' ? String(value) : `"${valueText(value, '')}"`;
}

export function valueSql(value: ShellValue): string {
  if (typeof value === 'string') return quoteText(value);
  if (typeof value === 'number' && !Number.isFinite(value)) return value > 0 ? '9e999' : '-9e999';
  return valueText(value, 'NULL');
}
