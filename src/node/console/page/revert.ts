/** The dialog that reverts one log entry. It previews the effect and the conflicts. */

import { checkbox } from './dialog.ts';
import { h, type Child } from './dom.ts';
import { zonedTime } from './moments.ts';
import { confirmUndo, hiddenOption, previewContent, trustOption, wouldHelp, type Preview } from './preview.ts';
import { counted, number } from './words.ts';
import type { EntryJson } from './responses.ts';
import type { OnUndone } from './undo.ts';

/** Opens the dialog. `only` is the table that the user has filtered by, if any. `done` receives the notes of the revert. */
export function confirmRevert(
  database: string,
  { entry, at, tables }: EntryJson,
  only: string | undefined,
  done: OnUndone,
): void {
  const names = only === undefined ? tables.map(({ table }) => table) : [only];
  const merge = hiddenOption('merge', 'Merge: also revert rows in which later writes changed only other columns');
  const skip = hiddenOption('skip', 'Skip conflicts: revert only the other rows');
  const trust = trustOption();
  const rows = only === undefined ? 'rows' : `rows of ${only}`;
  confirmUndo({
    database,
    title: `Revert entry ${number(entry)}?`,
    action: 'Revert',
    above: [
      h('p', {}, `This reverts the ${rows} that were written at ${zonedTime(at)}. Later writes are kept.`),
      names.length > 1 &&
        h('fieldset', {}, h('legend', {}, 'Tables'), ...names.map(name => checkbox('table', name, name, true))),
    ],
    below: [
      h('div.effects', {}, merge, skip, trust),
      h('p.quiet', {}, 'The revert is a new entry, which you can also revert.'),
    ],
    buildRequest: values => {
      const chosen = names.length > 1 ? values.getAll('table') : names;
      if (chosen.length === 0 && names.length > 0) return undefined;
      const flags = { merge: values.has('merge'), trustKeys: values.has('trust'), allOrNothing: !values.has('skip') };
      return { entry, tables: only !== undefined || chosen.length < names.length ? chosen : undefined, ...flags };
    },
    unconfirmedAction: () => 'Revert without checking the preview',
    describe: preview => {
      if (wouldHelp(preview, 'merge')) merge.hidden = false;
      if (wouldHelp(preview, 'allOrNothing')) skip.hidden = false;
      if (wouldHelp(preview, 'trustKeys')) trust.hidden = false;
      return describeRevert(preview);
    },
    onDone: notes => {
      done(notes);
      return `Reverted entry ${number(entry)}`;
    },
  });
}

const conflictCount = ({ tables = [] }: Preview): number => tables.reduce((sum, table) => sum + table.conflicts!, 0);

function describeRevert(preview: Preview): Child {
  const conflicts = conflictCount(preview);
  const [effects, ...notes] = previewContent(preview, false, 'inserted row');
  const warnings = (preview.warnings ?? []).map(text => h('p', {}, h('strong', {}, 'Warning: '), `${text}.`));
  return [effects, conflicts > 0 && preview.refusal === undefined ? conflictBox(conflicts, notes) : notes, warnings];
}

const conflictBox = (count: number, notes: Child): HTMLElement =>
  h(
    'div.conflicts',
    {},
    h('p', {}, h('strong', {}, counted(count, 'conflict')), ': these rows keep their current values.'),
    notes,
  );
