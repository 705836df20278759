/** The dialog for restores and reverts. It previews the effect, and the node refuses to change more than the user has seen. */

import { checkbox, confirm } from './dialog.ts';
import { h, render, type Child } from './dom.ts';
import { failureOf, type Failure } from './node.ts';
import { requestHistory } from './past.ts';
import { counted, sentenceCase } from './words.ts';
import type { HelpfulOption, PreviewJson, TableDifference, UndoJson } from './responses.ts';

/** A request that has failed counts as a refusal. */
export type Preview = Partial<Omit<PreviewJson, 'refusal'>> & { readonly refusal: Failure | undefined };

interface UndoQuestion<Request extends object> {
  readonly database: string;
  readonly title: string;
  readonly action: string;
  /** The content before and after the preview. */
  readonly above: Child;
  readonly below: Child;
  /** Returns undefined if the form selects no table. */
  readonly buildRequest: (values: FormData) => Request | undefined;
  /** Returns the label of the button that skips the check against the preview, and says what that means. */
  readonly unconfirmedAction: (request: Request) => string;
  readonly describe: (preview: Preview, request: Request) => Child;
  /** Receives notes on anything that could not be undone exactly. Returns a status message without its period. */
  readonly onDone: (notes: readonly string[], request: Request) => string;
}

const changesSomething = ({ state, added, removed, changed, type }: TableDifference): boolean =>
  type !== undefined || state !== 'same' || added + removed + changed > 0;

const digestsOf = (tables: readonly TableDifference[] = []): string => tables.map(({ digest }) => digest).join('');

export function confirmUndo<Request extends object>(question: UndoQuestion<Request>): void {
  const { database, buildRequest } = question;
  const element = h('div.effects.preview', { role: 'status' });
  /** The request that the dialog describes, and its differences once they are known. */
  let shown: { readonly request: Request | undefined; confirmed?: readonly TableDifference[] | undefined };
  const unconfirmed = h('p', { hidden: true });
  let skipsCheck = false;
  const submitUnconfirmed = (): void => {
    skipsCheck = true;
    dialog.form.requestSubmit();
  };
  /** `rejected` is the preview whose confirmation has just failed, if any. */
  const update = async (rejected?: readonly TableDifference[]): Promise<void> => {
    unconfirmed.hidden = true;
    const request = buildRequest(new FormData(dialog.form));
    const current: typeof shown = (shown = { request });
    dialog.allowAction(false);
    if (request === undefined) return render(element, h('p', {}, 'Select at least one table.'));
    render(element, h('p.quiet', {}, 'Comparing …'));
    const preview: Preview = await requestHistory<PreviewJson>(database, {
      do: 'compare',
      console: true,
      ...request,
    }).catch((error: unknown) => ({ refusal: failureOf(error) }));
    if (current !== shown) return;
    current.confirmed = preview.tables;
    const tables = (preview.tables ?? []).filter(changesSomething);
    render(element, question.describe(preview, request));
    const isPossible = preview.refusal === undefined && tables.length > 0;
    dialog.allowAction(isPossible);
    // Beside a steady writer, every preview is outdated before it can be confirmed.
    if (isPossible && rejected !== undefined && digestsOf(rejected) !== digestsOf(preview.tables)) {
      const label = question.unconfirmedAction(request);
      render(unconfirmed, h('button.danger', { type: 'button', onclick: submitUnconfirmed }, label));
      unconfirmed.hidden = false;
    }
  };
  const perform = async (): Promise<string> => {
    const { request } = shown;
    const confirmed = skipsCheck ? undefined : shown.confirmed;
    skipsCheck = false;
    unconfirmed.hidden = true;
    try {
      const { notes } = await requestHistory<UndoJson>(database, { do: 'undo', console: true, ...request, confirmed });
      const summary = question.onDone(notes.map(sentenceCase), request!);
      return `${summary}${notes.length === 0 ? '' : ', except as noted on this page'}.`;
    } catch (error) {
      void update(shown.confirmed);
      throw error;
    }
  };
  const content = [question.above, element, unconfirmed, question.below];
  const dialog = confirm({ title: question.title, content, action: question.action, isDanger: true, perform });
  dialog.form.addEventListener('change', () => void update());
  void update();
}

/** Returns a checkbox that stays hidden until a preview shows that it would make a difference. */
export const hiddenOption = (name: string, text: string): HTMLElement =>
  h('div', { hidden: true }, checkbox(name, 'yes', text));

export const trustOption = (): HTMLElement =>
  hiddenOption('trust', 'Trust keys: the parent rows were edited, not replaced');

export const wouldHelp = ({ helpfulOptions = [] }: Preview, option: HelpfulOption): boolean =>
  helpfulOptions.includes(option);

/** Returns the preview: the effects and notes, or the error. `addedRow` labels a row that will be deleted. */
export function previewContent(
  { tables = [], notes = [], refusal }: Preview,
  missing: boolean,
  addedRow = 'newer row',
): Child[] {
  if (refusal !== undefined) {
    // The hint gets no period, because it can end with a command.
    return [h('p.problem', {}, `${sentenceCase(refusal.message)}. ${sentenceCase(refusal.hint ?? '')}`)];
  }
  const item = (table: TableDifference): HTMLElement =>
    h(
      'li',
      {},
      table.type && `${kindOf(table)} `,
      h('strong', {}, table.table),
      ` ${effectText(table, missing, addedRow)}`,
    );
  const items = tables.filter(changesSomething).map(item);
  return [
    items.length === 0 ? h('p', {}, 'Nothing will change.') : h('ul.effects', {}, items),
    ...notes.map(text => h('p.quiet', {}, `${sentenceCase(text)}.`)),
  ];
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
