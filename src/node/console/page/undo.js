/** The dialogs that restore tables or a whole database. Each one previews the affected rows. */

import { checkbox, choices, confirm } from './dialog.js';
import { h, show } from './dom.js';
import { askPast } from './past.js';
import { counted, sentence } from './words.js';

/** The maximum number of tables that a dialog lists. */
const MAX_NAMED = 8;

const reversible = () =>
  h('p.quiet', {}, 'The restore runs as one transaction and blocks other writes. You can undo it later.');

/** Runs the undo, passes its notes to `done`, and returns a summary. */
async function undo(database, question, name, done) {
  const { notes } = await askPast(database, { do: 'undo', ...question });
  done(notes);
  return notes.length === 0 ? `Restored ${name}.` : `Restored ${name}, except as noted on this page.`;
}

const OBJECTS = { fts5: 'search index', sequence: 'AUTOINCREMENT counter of', pragma: 'setting' };

/** Returns the kind of object in a difference, such as "index" or "view". Undefined for a table. */
export const kindOf = ({ type }) => OBJECTS[type] ?? type;

const earlierValues = changed => `${counted(changed, 'changed row')} will be reverted`;

function effect({ type, state, added, removed, changed }, missing, addedRow) {
  if (type !== undefined)
    return { new: 'will be dropped', gone: 'will be recreated', other: 'will be restored' }[state];
  if (state === 'new') return `will be dropped with its ${counted(added, 'row')}`;
  if (state === 'other') return `will be recreated with its earlier definition and ${counted(removed, 'row')}`;
  return [
    state === 'gone' && `will be recreated with ${counted(removed, 'row')}`,
    state === 'same' && removed > 0 && `${counted(removed, 'deleted row')} will be restored`,
    changed > 0 && (missing ? `${counted(changed, 'row')} will be skipped` : earlierValues(changed)),
    added > 0 && `${counted(added, addedRow)} will be deleted`,
  ]
    .filter(Boolean)
    .join(', ');
}

function effects(tables, missing, addedRow = 'newer row') {
  const item = table =>
    h(
      'li',
      {},
      table.type && `${kindOf(table)} `,
      h('strong', {}, table.table),
      ` ${effect(table, missing, addedRow)}`,
    );
  const others = tables.length - MAX_NAMED;
  return h('ul.effects', {}, ...tables.slice(0, MAX_NAMED).map(item), others > 0 && h('li', {}, `and ${others} more`));
}

/** Opens the dialog that restores a whole database. The second argument is the comparison result plus the restore point. */
export function bringAllBack(database, { at, since, tables }, done) {
  confirm({
    title: `Restore all of ${database}?`,
    content: [
      h('p', {}, `All tables will be restored to their state ${since.when}:`),
      effects(tables, false),
      reversible(),
    ],
    action: 'Restore',
    isDanger: true,
    perform: () => undo(database, { at }, database, done),
  });
}

export function bringBack(database, { at, since, tables }, { table, type, state, removed, changed }, done) {
  const all = [
    'all',
    `All rows, as they were ${since.when}`,
    type === undefined ? 'Newer rows will be deleted' : undefined,
  ];
  const missing = ['missing', 'Missing rows only', 'Existing rows are not changed'];
  const modes = type !== undefined || state === 'other' || removed + changed === 0 ? [all] : [missing, all];
  const others = tables.filter(other => other.table !== table && other.type === undefined && other.state !== 'new');
  const questionOf = values => ({
    ...{ at, tables: [table, ...values.getAll('also')] },
    ...{ missing: values.get('what') === 'missing', trustKeys: values.has('trust') },
  });
  const preview = h('div.effects', { role: 'status' });
  const trust = h(
    'div',
    { hidden: true },
    checkbox('trust', 'yes', 'Trust keys: the parent rows were edited, not replaced'),
  );
  let latest;
  const update = async () => {
    const question = (latest = questionOf(new FormData(preview.closest('form'))));
    show(preview, h('p.quiet', {}, 'Comparing …'));
    const answer = await askPast(database, { do: 'compare', ...question }).catch(refusal => ({ refusal }));
    if (question !== latest) return;
    if (JSON.stringify(answer).includes('trustKeys')) trust.hidden = false;
    show(preview, ...previewOf(answer, question.missing));
  };
  const also = others.map(other => checkbox('also', other.table, other.table));
  confirm({
    title: `Restore ${table}?`,
    content: [
      h(
        'div.effects',
        { onchange: update },
        choices('what', 'What to restore', removed > 0 ? modes : modes.toReversed()),
        also.length > 0 && h('fieldset', {}, h('legend', {}, 'Also restore'), ...also),
        trust,
      ),
      preview,
      reversible(),
    ],
    action: 'Restore',
    isDanger: true,
    perform: values => undo(database, questionOf(values), questionOf(values).tables.join(', '), done),
  });
  void update();
}

/** Rewrites the API option names in a message from the node to the console's labels. */
export function inConsoleWords(text) {
  const words = text
    .replaceAll(/\. The "force" option [^.]*/g, '')
    .replaceAll('use the "trustKeys" option', 'select "Trust keys"')
    .replaceAll('use the "merge" option', 'select "Merge"')
    .replaceAll('the "missing" option', '"Missing rows only"');
  // Do not capitalize a leading "name:", which is a table name.
  return /^\S+: /.test(words) ? words : sentence(words);
}

/** Returns the effects or the error, followed by the notes. `addedRow` is the name for a row that will be deleted. */
export function previewOf({ tables = [], notes = [], refusal }, missing, addedRow) {
  if (refusal !== undefined) {
    const texts = [refusal.message, refusal.hint].filter(Boolean);
    return [h('p.problem', {}, texts.map(text => `${inConsoleWords(text)}.`).join(' '))];
  }
  return [
    tables.length === 0 ? h('p', {}, 'Nothing will change.') : effects(tables, missing, addedRow),
    ...notes.map(text => h('p.quiet', {}, `${inConsoleWords(text)}.`)),
  ];
}
