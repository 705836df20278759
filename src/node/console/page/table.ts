/** Displays result rows. Values that JSON cannot represent arrive as tagged objects. */

import { h, type Child } from './dom.ts';
import { number } from './words.ts';
import type { JsonValue } from './responses.ts';
import { MAX_LENGTH, type ShownValue } from './select.ts';

/** The maximum number of rows to display. More would make the page slow. */
export const MAX_ROWS = 1000;

export const isNumber = (value: ShownValue | undefined): value is number | { readonly integer: string } =>
  typeof value === 'number' || (typeof value === 'object' && value !== null && 'integer' in value);

/** Returns a table with one header row. */
export const tableOf = (head: readonly Child[], rows: readonly Child[]): HTMLElement =>
  h('table', {}, h('thead', {}, h('tr', {}, ...head)), h('tbody', {}, ...rows));

/** Returns a result table and a function that appends rows. The row `first` determines which columns are right-aligned. */
export function growingTable(
  columns: readonly string[],
  first: readonly JsonValue[] = [],
): { readonly element: HTMLElement; add(rows: readonly (readonly JsonValue[])[]): void } {
  const head = columns.map((name, i) => h(isNumber(first[i]) ? 'th.number' : 'th', { scope: 'col' }, name));
  const body = h('tbody');
  const element = h(
    'div.rows',
    { tabindex: '0', role: 'region', 'aria-label': 'Rows' },
    h('table', {}, h('thead', {}, h('tr', {}, ...head)), body),
  );
  return { element, add: rows => body.append(...rows.map(row => h('tr', {}, ...row.map(cell)))) };
}

/** Returns the table cell for a value. A BLOB has either its content in `base64` or only its size in `bytes`. */
export function cell(value: ShownValue): HTMLElement {
  if (value === null) return h('td.quiet', {}, 'NULL');
  if (isNumber(value)) return h('td.number', {}, typeof value === 'number' ? String(value) : value.integer);
  if (typeof value === 'object')
    return h('td.quiet', {}, `BLOB of ${number('bytes' in value ? value.bytes : sizeOf(value.base64))} bytes`);
  return h('td', {}, value.length > MAX_LENGTH ? `${value.slice(0, MAX_LENGTH)} …` : value);
}

const sizeOf = (base64: string): number => Math.floor((base64.replaceAll('=', '').length * 3) / 4);

/** Matches text that spreadsheets evaluate as a formula, even if it is quoted or follows whitespace. */
const FORMULA = /^[\s\p{Cc}]*[=+\-@＝＋－＠]|^[\t\r\n]/u;
const NUMBER = /^[+-]?\d+(?:\.\d+)?(?:e[+-]?\d+)?$/i;
/** Matches a separator before a formula. In many locales, spreadsheets split at `;` or tabs even inside quotes. */
const FORMULA_AFTER_SEPARATOR = /[;\t\r\n](?=[ "]*[=+\-@＝＋－＠])/g;

/** Returns the rows as CSV, with BLOBs in base64. Text that a spreadsheet could run as a formula is prefixed with `'`. */
export function csvOf(columns: readonly string[], rows: readonly (readonly JsonValue[])[]): string {
  const field = (value: JsonValue): string => {
    const exact =
      value === null
        ? ''
        : String(typeof value === 'object' ? ('integer' in value ? value.integer : value.base64) : value);
    const prefix = FORMULA.test(exact) && !NUMBER.test(exact) ? "'" : '';
    const text = prefix + exact.replaceAll(FORMULA_AFTER_SEPARATOR, "$&'");
    // An import would take an unquoted NULL or \N for a missing value.
    return /[",;\t\r\n]|^(?:NULL|\\N)$/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
  };
  return [columns, ...rows].map(row => `${row.map(field).join(',')}\r\n`).join('');
}

/** Returns a column header that sorts the list when clicked. Numeric columns sort in descending order. */
export const sortHeader = (text: string, isNumeric: boolean, isSorted: boolean, onclick: () => void): HTMLElement =>
  h(
    isNumeric ? 'th.number' : 'th',
    { scope: 'col', 'aria-sort': isSorted && (isNumeric ? 'descending' : 'ascending') },
    h('button', { type: 'button', onclick }, text),
  );
