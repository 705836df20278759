/** The dialogs that restore tables or a whole database. Each one previews the affected rows. */

import { checkbox, radioGroup, confirm, type Choice } from './dialog.ts';
import { h, render, type Child } from './dom.ts';
import { requestHistory } from './past.ts';
import { counted, capitalize } from './words.ts';
import type { RestorePoint } from './moments.ts';
import type { PreviewJson, TableDifference, UndoJson } from './responses.ts';
import type { Failure } from './node.ts';

/** The maximum number of tables that a dialog lists. */
const MAX_LISTED = 8;

/** How a database differs from a restore point. `at` identifies that point for the node. */
export type Comparison = Omit<PreviewJson, 'at'> & { readonly at: RestorePoint['at']; readonly since: RestorePoint };
/** A request that has failed counts as a refusal. */
export type Preview = Partial<Omit<PreviewJson, 'refusal'>> & { readonly refusal: Failure | undefined };
export type OnUndone = (notes: readonly string[]) => void;

export const requestPreview = (database: string, request: object): Promise<Preview> =>
  requestHistory<PreviewJson>(database, { do: 'compare', ...request }).catch((refusal: Failure) => ({ refusal }));

const reversibilityNote = (): HTMLElement =>
  h('p.quiet', {}, 'The restore runs as one transaction and blocks other writes. You can undo it later.');

/** Returns a checkbox that stays hidden until a preview shows that it would make a difference. */
export const hiddenOption = (name: string, text: string): HTMLElement =>
  h('div', { hidden: true }, checkbox(name, 'yes', text));
export const trustOption = (): HTMLElement =>
  hiddenOption('trust', 'Trust keys: the parent rows were edited, not replaced');

/** Runs the undo, passes its notes to `done`, and returns a summary. */
async function undo(database: string, request: object, name: string, done: OnUndone): Promise<string> {
  const { notes } = await requestHistory<UndoJson>(database, { do: 'undo', ...request });
  done(notes);
  return notes.length === 0 ? `Restored ${name}.` : `Restored ${name}, except as noted on this page.`;
}

const OBJECT_LABELS: Readonly<Record<string, string>> = {
  fts5: 'search index',
  sequence: 'AUTOINCREMENT counter of',
  pragma: 'setting',
};

/** Returns the label for the type of a changed object, such as "index" or "view". Returns undefined for a table. */
export const kindOf = ({ type }: TableDifference): string | undefined => type && (OBJECT_LABELS[type] ?? type);

const revertedRowsText = (changed: number): string => `${counted(changed, 'changed row')} will be reverted`;

function effectText(
  { type, state, added, removed, changed }: TableDifference,
  missing: boolean,
  addedRow: string,
): string {
  if (type !== undefined)
    return { new: 'will be dropped', gone: 'will be recreated', other: 'will be restored', same: '' }[state];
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

function effectList(tables: readonly TableDifference[], missing: boolean, addedRow = 'newer row'): HTMLElement {
  const item = (table: TableDifference): HTMLElement =>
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
export function confirmRestoreAll(database: string, { at, since, tables }: Comparison, done: OnUndone): void {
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

export function confirmRestoreTable(
  database: string,
  { at, since, tables }: Comparison,
  { table, type, state, removed, changed }: TableDifference,
  done: OnUndone,
): void {
  const all: Choice = [
    'all',
    `All rows, as they were ${since.when}`,
    type === undefined ? 'Newer rows will be deleted' : undefined,
  ];
  const missing: Choice = ['missing', 'Missing rows only', 'Existing rows are not changed'];
  const modes = type !== undefined || state === 'other' || removed + changed === 0 ? [all] : [missing, all];
  const others = tables.filter(other => other.table !== table && other.type === undefined && other.state !== 'new');
  const buildRequest = (values: FormData) => ({
    ...{ at, tables: [table, ...(values.getAll('also') as string[])] },
    ...{ missing: values.get('what') === 'missing', trustKeys: values.has('trust') },
  });
  const preview = h('div.effects', { role: 'status' });
  const trust = trustOption();
  let latest: object;
  const update = async (): Promise<void> => {
    const request = (latest = buildRequest(new FormData(preview.closest('form')!)));
    render(preview, h('p.quiet', {}, 'Comparing …'));
    const answer = await requestPreview(database, request);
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
export function toConsoleWording(text: string): string {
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
export function previewContent(
  { tables = [], notes = [], refusal }: Preview,
  missing: boolean,
  addedRow?: string,
): Child[] {
  if (refusal !== undefined) {
    const texts = [refusal.message, refusal.hint].filter(text => text !== undefined);
    return [h('p.problem', {}, texts.map(text => `${toConsoleWording(text)}.`).join(' '))];
  }
  return [
    tables.length === 0 ? h('p', {}, 'Nothing will change.') : effectList(tables, missing, addedRow),
    ...notes.map(text => h('p.quiet', {}, `${toConsoleWording(text)}.`)),
  ];
}
