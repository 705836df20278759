/** The dialogs that restore tables or a whole database. */

import { checkbox, radioGroup, type Choice } from './dialog.ts';
import { h } from './dom.ts';
import { confirmUndo, previewContent, trustOption, wouldHelp } from './preview.ts';
import type { ChosenPoint } from './moments.ts';
import type { PreviewJson, TableDifference } from './responses.ts';

/** How a database differs from a restore point. `at` identifies that point for the node. */
export type Comparison = Omit<PreviewJson, 'at'> & { readonly at: ChosenPoint['at']; readonly since: ChosenPoint };
export type OnUndone = (notes: readonly string[]) => void;

const DISCARD_ACTION = 'Restore, and discard later writes too';

const reversibilityNote = (): HTMLElement =>
  h('p.quiet', {}, 'The restore runs as one transaction and blocks other writes. You can undo it later.');

export function confirmRestoreAll(database: string, { at, since }: Comparison, done: OnUndone): void {
  confirmUndo({
    database,
    title: `Restore all of ${database}?`,
    action: 'Restore',
    above: h('p', {}, `All tables will be restored to their state ${since.when}:`),
    below: reversibilityNote(),
    buildRequest: () => ({ at }),
    unconfirmedAction: () => DISCARD_ACTION,
    describe: preview => previewContent(preview, false),
    onDone: notes => {
      done(notes);
      return `Restored ${database}`;
    },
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
  const also = others.map(other => checkbox('also', other.table, other.table));
  const trust = trustOption();
  confirmUndo({
    database,
    title: `Restore ${table}?`,
    action: 'Restore',
    above: h(
      'div.effects',
      {},
      radioGroup('what', 'What to restore', removed > 0 ? modes : modes.toReversed()),
      also.length > 0 && h('fieldset', {}, h('legend', {}, 'Also restore'), ...also),
      trust,
    ),
    below: reversibilityNote(),
    buildRequest: values => ({
      at,
      tables: [table, ...(values.getAll('also') as string[])],
      missing: values.get('what') === 'missing',
      trustKeys: values.has('trust'),
    }),
    unconfirmedAction: ({ missing }) => (missing ? 'Restore, including rows that are deleted later' : DISCARD_ACTION),
    describe: (preview, { missing }) => {
      if (wouldHelp(preview, 'trustKeys')) trust.hidden = false;
      return previewContent(preview, missing);
    },
    onDone: (notes, request) => {
      done(notes);
      return `Restored ${request.tables.join(', ')}`;
    },
  });
}
