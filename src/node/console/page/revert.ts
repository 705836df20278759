/** The dialog that reverts one log entry. It previews the effect and the conflicts. */

import { checkbox, confirm } from './dialog.ts';
import { h, render, type Child } from './dom.ts';
import { zonedTime } from './moments.ts';
import { requestHistory } from './past.ts';
import { hiddenOption, previewContent, requestPreview, toConsoleWording, trustOption, type OnUndone } from './undo.ts';
import { counted, number } from './words.ts';
import type { EntryJson, UndoJson } from './responses.ts';

/** Opens the dialog. `only` is the table that the user has filtered by, if any. `done` receives the notes of the revert. */
export function confirmRevert(
  database: string,
  { entry, at, tables }: EntryJson,
  only: string | undefined,
  done: OnUndone,
): void {
  const names = only === undefined ? tables.map(({ table }) => table) : [only];
  const buildRequest = (values: FormData) => {
    const chosen = names.length > 1 ? values.getAll('table') : names;
    const flags = { merge: values.has('merge'), trustKeys: values.has('trust'), allOrNothing: !values.has('skip') };
    return { entry, tables: only !== undefined || chosen.length < names.length ? chosen : undefined, ...flags };
  };
  const preview = h('div.effects.preview', { role: 'status' });
  const merge = hiddenOption('merge', 'Merge: also revert rows in which later writes changed only other columns');
  const skip = hiddenOption('skip', 'Skip conflicts: revert only the other rows');
  const trust = trustOption();
  let latest: object;
  const update = async (): Promise<void> => {
    const form = preview.closest('form')!;
    const button = form.querySelector<HTMLButtonElement>('#confirm')!;
    const request = (latest = buildRequest(new FormData(form)));
    button.disabled = true;
    if (request.tables?.length === 0) return render(preview, h('p', {}, 'Select at least one table.'));
    render(preview, h('p.quiet', {}, 'Comparing …'));
    const answer = await requestPreview(database, request);
    if (request !== latest) return;
    const all = answer.tables ?? [];
    const affected = all.filter(({ added, removed, changed }) => added + removed + changed > 0);
    const conflicts = all.reduce((sum, table) => sum + table.conflicts!, 0);
    if (conflicts > 0) merge.hidden = false;
    if (answer.refusal?.hint?.includes('allOrNothing')) skip.hidden = false;
    if (JSON.stringify(answer).includes('trustKeys')) trust.hidden = false;
    const [effects, ...notes] = previewContent({ ...answer, tables: affected }, false, 'inserted row');
    const warnings = (answer.warnings ?? []).map(text => h('p', {}, h('strong', {}, 'Warning: '), `${text}.`));
    const skipsConflicts = conflicts > 0 && answer.refusal === undefined;
    render(preview, effects, skipsConflicts ? conflictBox(conflicts, notes) : notes, warnings);
    button.disabled = answer.refusal !== undefined || affected.length === 0;
  };
  confirm({
    title: `Revert entry ${number(entry)}?`,
    content: [
      h(
        'p',
        {},
        `This reverts the rows${only === undefined ? '' : ` of ${only}`} that were written at ${zonedTime(at)}. Later writes are kept.`,
      ),
      names.length > 1 &&
        h(
          'fieldset',
          { onchange: update },
          h('legend', {}, 'Tables'),
          ...names.map(name => checkbox('table', name, name, true)),
        ),
      preview,
      h('div.effects', { onchange: update }, merge, skip, trust),
      h('p.quiet', {}, 'The revert is a new entry, which you can also revert.'),
    ],
    action: 'Revert',
    isDanger: true,
    perform: async values => {
      const { notes } = await requestHistory<UndoJson>(database, { do: 'undo', ...buildRequest(values) });
      done(notes.map(toConsoleWording));
      return `Reverted entry ${number(entry)}${notes.length === 0 ? '' : ', except as noted on this page'}.`;
    },
  });
  void update();
}

const conflictBox = (count: number, notes: Child): HTMLElement =>
  h(
    'div.conflicts',
    {},
    h('p', {}, h('strong', {}, counted(count, 'conflict')), ': these rows keep their current values.'),
    notes,
  );
