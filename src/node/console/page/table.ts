/** Displays result rows. */

import { h, type Child } from './dom.ts';
import { showRecord } from './record.ts';
import { isNumber, shortText, type ShownValue, type CellValue } from './value.ts';
import { number } from './words.ts';

/** The maximum number of rows to display. More would make the page slow. */
export const MAX_ROWS = 1000;

/** Returns a table with one header row. */
export const tableOf = (head: readonly Child[], rows: readonly Child[]): HTMLTableElement =>
  h('table', {}, h('thead', {}, h('tr', {}, ...head)), h('tbody', {}, ...rows));

/** The header and the cells of the first column, whose buttons open a row. */
export const positionHeader = (): HTMLElement => h('th.position', { scope: 'col' }, h('span.hidden', {}, 'Row'));
export const positionCell = (name: string, onclick: () => unknown): HTMLElement =>
  h('td.position', {}, h('button', { type: 'button', onclick, 'aria-label': `Show row ${name}` }, name));

/** The result of one statement, which grows as its rows arrive. */
export class ResultTable {
  readonly element: HTMLElement;
  /** Includes the rows that are not shown. */
  rowCount = 0;
  readonly #columns: readonly string[];
  readonly #headers: readonly HTMLElement[];
  readonly #table: HTMLTableElement;

  constructor(columns: readonly string[]) {
    this.#columns = columns;
    this.#headers = columns.map(name => h('th', { scope: 'col' }, name));
    this.#table = tableOf([positionHeader(), this.#headers], []);
    this.element = h('div.rows', { tabindex: '0', role: 'group', 'aria-label': 'Rows' }, this.#table);
  }

  add(row: readonly CellValue[]): void {
    this.rowCount++;
    if (this.rowCount === MAX_ROWS + 1)
      this.element.before(h('p.quiet', {}, `This result has more rows. Only the first ${number(MAX_ROWS)} are shown.`));
    if (this.rowCount > MAX_ROWS) return;
    if (this.rowCount === 1)
      for (const [i, header] of this.#headers.entries()) header.classList.toggle('number', isNumber(row[i]));
    const name = number(this.rowCount);
    const open = (): void => showRecord(`Row ${name}`, this.#columns, row);
    this.#table.tBodies[0]!.append(h('tr', {}, positionCell(name, open), row.map(cell)));
  }
}

export function cell(value: ShownValue): HTMLElement {
  const isText = typeof value === 'string' || (typeof value === 'object' && value !== null && 'start' in value);
  if (isText) return h('td', {}, withMarkedPadding(shortText(value)));
  return h(isNumber(value) ? 'td.number' : 'td.quiet', {}, shortText(value));
}

/** Highlights the whitespace at either end of a text, which would otherwise be invisible. */
function withMarkedPadding(text: string): Child {
  const start = text.length - text.trimStart().length;
  const end = Math.max(start, text.trimEnd().length);
  const mark = (padding: string): Child => padding !== '' && h('span.padding', {}, padding);
  return [mark(text.slice(0, start)), text.slice(start, end), mark(text.slice(end))];
}

/** Returns a column header that sorts the list when clicked. Numeric columns sort in descending order. */
export const sortHeader = (text: string, isNumeric: boolean, isSorted: boolean, onclick: () => void): HTMLElement =>
  h(
    isNumeric ? 'th.number' : 'th',
    { scope: 'col', 'aria-sort': isSorted && (isNumeric ? 'descending' : 'ascending') },
    h('button', { type: 'button', onclick }, text),
  );
