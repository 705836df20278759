/** The database picker: a drop-down list for a few databases, or a search dialog for many. */

import { showDialog } from './dialog.ts';
import { h, render, type Child } from './dom.ts';
import { bytes, number } from './words.ts';
import type { ListedDatabase } from './responses.ts';

const MAX_OPTIONS = 30;
const MAX_MATCHES = 10;
const ALL_LABEL = 'All databases';

/** Sorts `tenant-2` before `tenant-10`. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare;

/** Returns the databases whose names contain the parts of `search` in order, ignoring case. `*` separates the parts. */
export function filterDatabases<Database extends ListedDatabase>(
  databases: readonly Database[],
  search: string,
): Database[] {
  const parts = search.trim().toLowerCase().split('*');
  return databases.filter(({ name }) => {
    const text = name.toLowerCase();
    let end = 0;
    return parts.every(part => {
      const start = text.indexOf(part, end);
      end = start + part.length;
      return start >= 0;
    });
  });
}

type Choose = (name: string | undefined) => void;

interface Picker {
  readonly databases: readonly ListedDatabase[];
  readonly chosen: string | undefined;
  readonly choose: Choose;
  /** Adds an "All databases" option, whose value is undefined. */
  readonly hasAll?: boolean;
}

export function picker({ databases, chosen, choose, hasAll = false }: Picker): HTMLElement {
  const options = (): Child[] => [
    hasAll && h('option', { value: '', selected: chosen === undefined }, ALL_LABEL),
    chosen !== undefined &&
      databases.every(({ name }) => name !== chosen) &&
      h('option', { value: chosen, selected: true }, `${chosen} (missing)`),
    ...databases
      .toSorted((a, b) => compareNames(a.name, b.name))
      .map(({ name, bytes: size }) =>
        h('option', { value: name, selected: name === chosen }, `${name} (${bytes(size)})`),
      ),
  ];
  return h(
    'span.field',
    {},
    h('label', { for: 'database' }, 'Database'),
    databases.length <= MAX_OPTIONS
      ? h('select', { id: 'database', onchange: ({ target }) => choose(target.value || undefined) }, ...options())
      : h(
          'button.plain.picker',
          {
            ...{
              id: 'database',
              type: 'button',
              'aria-haspopup': 'dialog',
              'aria-label': `Database: ${chosen ?? ALL_LABEL}`,
            },
            onclick: () => openSearchDialog(databases, choose, hasAll),
          },
          chosen ?? ALL_LABEL,
        ),
  );
}

function openSearchDialog(databases: readonly ListedDatabase[], choose: Choose, hasAll: boolean): void {
  const sorted = databases.toSorted((a, b) => compareNames(a.name, b.name));
  const [list, count] = [h('ul.names.matches'), h('p.quiet', { role: 'status' })];
  const select = (name: string | undefined): void => {
    list.closest('dialog')!.close();
    choose(name);
  };
  const item = ({ name, bytes: size }: Partial<ListedDatabase>): HTMLElement =>
    h(
      'li',
      {},
      h(
        'button',
        { type: 'button', onclick: () => select(name) },
        name ?? ALL_LABEL,
        size !== undefined && h('span.quiet', {}, ` ${bytes(size)}`),
      ),
    );
  const update = (text: string): void => {
    const isExact = ({ name }: ListedDatabase): number => Number(name === text.trim());
    const found = filterDatabases(sorted, text).toSorted((a, b) => isExact(b) - isExact(a));
    render(list, hasAll && text === '' && item({}), ...found.slice(0, MAX_MATCHES).map(item));
    const more = found.length - MAX_MATCHES;
    render(
      count,
      found.length === 0 ? 'No database matches.' : more > 0 && `${number(more)} more. Type to narrow the list.`,
    );
  };
  const onkeydown = (event: KeyboardEvent): void => {
    if (event.key !== 'Enter') return;
    event.preventDefault();
    list.querySelector('button')?.click();
  };
  const input = h('input', {
    ...{
      type: 'search',
      'aria-label': 'Search databases',
      placeholder: 'Search',
      autocomplete: 'off',
      autofocus: true,
    },
    oninput: ({ target }) => update(target.value),
    onkeydown,
  });
  update('');
  showDialog('Choose a database', h('div.work', {}, input, list, count));
}
