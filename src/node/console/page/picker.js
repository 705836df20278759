/** The database picker: a drop-down list for a few databases, or a search dialog for many. */

import { showDialog } from './dialog.js';
import { h, render } from './dom.js';
import { bytes, number } from './words.js';

const MAX_OPTIONS = 30;
const MAX_MATCHES = 10;
const ALL_LABEL = 'All databases';

/** Sorts `tenant-2` before `tenant-10`. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare;

/** Returns the databases whose names contain the parts of `search` in order, ignoring case. `*` separates the parts. */
export function filterDatabases(databases, search) {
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

/** Returns the database picker. `hasAll` adds an "All databases" option, whose value is undefined. */
export function picker({ databases, chosen, choose, hasAll = false }) {
  const options = () => [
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

function openSearchDialog(databases, choose, hasAll) {
  const sorted = databases.toSorted((a, b) => compareNames(a.name, b.name));
  const [list, count] = [h('ul.names.matches'), h('p.quiet', { role: 'status' })];
  const select = name => {
    list.closest('dialog').close();
    choose(name);
  };
  const item = ({ name, bytes: size }) =>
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
  const update = text => {
    const isExact = ({ name }) => name === text.trim();
    const found = filterDatabases(sorted, text).toSorted((a, b) => isExact(b) - isExact(a));
    render(list, hasAll && text === '' && item({}), ...found.slice(0, MAX_MATCHES).map(item));
    const more = found.length - MAX_MATCHES;
    render(
      count,
      found.length === 0 ? 'No database matches.' : more > 0 && `${number(more)} more. Type to narrow the list.`,
    );
  };
  const onkeydown = event => {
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
    ...{ oninput: ({ target }) => update(target.value), onkeydown },
  });
  update('');
  showDialog('Choose a database', h('div.work', {}, input, list, count));
}
