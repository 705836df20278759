/** The dialogs that restore tables or a whole database. Each one previews the affected rows. */

import { checkbox, radioGroup, confirm } from './dialog.js';
import { h, render } from './dom.js';
import { requestHistory } from './past.js';
import { counted, capitalize } from './words.js';

/** The maximum number of tables that a dialog lists. */
const MAX_LISTED = 8;

const reversibilityNote = () =>
  h('p.quiet', {}, 'The restore runs as one transaction and blocks other writes. You can undo it later.');

/** Returns a checkbox that stays hidden until a preview shows that it would make a difference. */
export const hiddenOption = (name, text) => h('div', { hidden: true }, checkbox(name, 'yes', text));
export const trustOption = () => hiddenOption('trust', 'Trust keys: the parent rows were edited, not replaced');

/** Runs the undo, passes its notes to `done`, and returns a summary. */
async function undo(database, request, name, done) {
  const { notes } = await requestHistory(database, { do: 'undo', ...request });
  done(notes);
  return notes.length === 0 ? `Restored ${name}.` : `Restored ${name}, except as noted on this page.`;
}

const OBJECT_LABELS = { fts5: 'search index', sequence: 'AUTOINCREMENT counter of', pragma: 'setting' };

/** Returns the label for the type of a changed object, such as "index" or "view". Returns undefined for a table. */
export const kindOf = ({ type }) => OBJECT_LABELS[type] ?? type;

const revertedRowsText = changed => `${counted(changed, 'changed row')} will be reverted`;

function effectText({ type, state, added, removed, changed }, missing, addedRow) {
  if (type !== undefined)
    return { new: 'will be dropped', gone: 'will be recreated', other: 'will be restored' }[state];
  if (state === 'new') return `will be dropped with its ${counted(added, 'row')}`;
  if (state === 'other') return `will be recreated with its earlier definition and ${counted(removed, 'row')}`;
  return [
    state === 'gone' && `will be recreated with ${counted(removed, 'row')}`,
    state === 'same' && removed > 0 && `${counted(removed, 'deleted row')} will be restored`,
    changed > 0 && (missing ? `${counted(changed, 'row')} will be skipped` : revertedRowsText(changed)),
    added > 0 && `${counted(added, addedRow)} will be deleted`,
  ]
    .filter(Boolean)
    .join(', ');
}

function effectList(tables, missing, addedRow = 'newer row') {
  const item = table =>
    h(
      'li',
      {},
      table.type && `${kindOf(table)} `,
      h('strong', {}, table.table),
      ` ${effectText(table, missing, addedRow)}`,
    );
  const others = tables.length - MAX_LISTED;
  return h('ul.effects', {}, ...tables.slice(0, MAX_LISTED).map(item), others > 0 && h('li', {}, `and ${others} more`));
}

/** Opens the dialog that restores a whole database. The second argument is the comparison result plus the restore point. */
export function confirmRestoreAll(database, { at, since, tables }, done) {
  confirm({
    title: `Restore all of ${database}?`,
    content: [
      h('p', {}, `All tables will be restored to their state ${since.when}:`),
      effectList(tables, false),
      reversibilityNote(),
    ],
    action: 'Restore',
    isDanger: true,
    perform: () => undo(database, { at }, database, done),
  });
}

export function confirmRestoreTable(database, { at, since, tables }, { table, type, state, removed, changed }, done) {
  const all = [
    'all',
    `All rows, as they were ${since.when}`,
    type === undefined ? 'Newer rows will be deleted' : undefined,
  ];
  const missing = ['missing', 'Missing rows only', 'Existing rows are not changed'];
  const modes = type !== undefined || state === 'other' || removed + changed === 0 ? [all] : [missing, all];
  const others = tables.filter(other => other.table !== table && other.type === undefined && other.state !== 'new');
  const buildRequest = values => ({
    ...{ at, tables: [table, ...values.getAll('also')] },
    ...{ missing: values.get('what') === 'missing', trustKeys: values.has('trust') },
  });
  const preview = h('div.effects', { role: 'status' });
  const trust = trustOption();
  let latest;
  const update = async () => {
    const request = (latest = buildRequest(new FormData(preview.closest('form'))));
    render(preview, h('p.quiet', {}, 'Comparing …'));
    const answer = await requestHistory(database, { do: 'compare', ...request }).catch(refusal => ({ refusal }));
    if (request !== latest) return;
    if (JSON.stringify(answer).includes('trustKeys')) trust.hidden = false;
    render(preview, ...previewContent(answer, request.missing));
  };
  const also = others.map(other => checkbox('also', other.table, other.table));
  confirm({
    title: `Restore ${table}?`,
    content: [
      h(
        'div.effects',
        { onchange: update },
        radioGroup('what', 'What to restore', removed > 0 ? modes : modes.toReversed()),
        also.length > 0 && h('fieldset', {}, h('legend', {}, 'Also restore'), ...also),
        trust,
      ),
      preview,
      reversibilityNote(),
    ],
    action: 'Restore',
    isDanger: true,
    perform: values => undo(database, buildRequest(values), buildRequest(values).tables.join(', '), done),
  });
  void update();
}

/** Replaces the API option names in a message from the node with the console's labels. */
export function toConsoleWording(text) {
  const words = text
    .replaceAll(/\. The "force" option [^.]*/g, '')
    .replaceAll('use the "trustKeys" option', 'select "Trust keys"')
    .replaceAll('set "allOrNothing" to false', 'select "Skip conflicts"')
    .replaceAll('use the "merge" option', 'select "Merge"')
    .replaceAll('the "missing" option', '"Missing rows only"');
  // Do not capitalize a leading "name:", which is a table name.
  return /^\S+: /.test(words) ? words : capitalize(words);
}

/** Returns the preview: the effects and notes, or the error. `addedRow` labels a row that will be deleted. */
export function previewContent({ tables = [], notes = [], refusal }, missing, addedRow) {
  if (refusal !== undefined) {
    const texts = [refusal.message, refusal.hint].filter(Boolean);
    return [h('p.problem', {}, texts.map(text => `${toConsoleWording(text)}.`).join(' '))];
  }
  return [
    tables.length === 0 ? h('p', {}, 'Nothing will change.') : effectList(tables, missing, addedRow),
    ...notes.map(text => h('p.quiet', {}, `${toConsoleWording(text)}.`)),
  ];
}
