/** The dialog that shows the whole values of one row, and copies them. */

import { showDialog } from './dialog.ts';
import { h, smallButton } from './dom.ts';
import { visibleText, wholeText, type CellValue } from './value.ts';
import { number } from './words.ts';

/** More text than this would make the page slow. */
const MAX_SHOWN_LENGTH = 200_000;

export function showRecord(title: string, columns: readonly string[], values: readonly CellValue[]): void {
  const status = h('p.quiet', { role: 'status' });
  const line = (column: string, value: CellValue): HTMLElement => {
    const text = wholeText(value);
    const content = h('span', {}, visibleText(text, MAX_SHOWN_LENGTH));
    const isCut = text.length > MAX_SHOWN_LENGTH;
    const onclick = (): void => {
      status.textContent = copy(text, content) ? `Copied ${column}.` : 'The browser did not allow the copy.';
    };
    return h(
      'tr',
      {},
      h('th', { scope: 'row' }, column),
      h(
        value === null ? 'td.quiet' : 'td',
        {},
        isCut && h('p.quiet', {}, `The first ${number(MAX_SHOWN_LENGTH)} characters. Copy takes the whole value.`),
        content,
      ),
      h('td.copy', {}, value !== null && smallButton('Copy', onclick, { 'aria-label': `Copy ${column}` })),
    );
  };
  const lines = columns.map((column, position) => line(column, values[position]!));
  showDialog(title, [status, h('table.record', {}, h('tbody', {}, lines))]);
}

/** Does not use `navigator.clipboard`, which a page does not get over plain HTTP. */
function copy(text: string, source: HTMLElement): boolean {
  const fill = (event: ClipboardEvent): void => {
    event.clipboardData!.setData('text/plain', text);
    event.preventDefault();
  };
  getSelection()!.selectAllChildren(source);
  document.addEventListener('copy', fill);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', fill);
  return isCopied;
}
