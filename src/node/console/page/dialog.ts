/** Confirmation dialogs, information dialogs and status notes. */

import { h, render, type Child } from './dom.ts';
import { capitalize } from './words.ts';

const NOTE_DURATION_MS = 8000;
let timer: ReturnType<typeof setTimeout> | undefined;

interface Question {
  readonly title: string;
  readonly content: Child;
  readonly action: string;
  readonly isDanger?: boolean;
  /** Receives the form's values, and may resolve with a status message. If it rejects, the dialog stays open and shows the error. */
  readonly perform: (values: FormData) => Promise<string | undefined>;
}

export type Choice = readonly [value: string, text: string, detail?: string | undefined];

export function confirm({ title, content, action, isDanger = false, perform }: Question): void {
  const problem = h('p.problem', { role: 'alert', hidden: true });
  const button = h(isDanger ? 'button.danger' : 'button', { id: 'confirm' }, action);
  const close = (): void => dialog.close();
  const submit = async (event: SubmitEvent & { readonly target: HTMLFormElement }): Promise<void> => {
    event.preventDefault();
    button.disabled = true;
    button.textContent = 'Working …';
    problem.hidden = true;
    try {
      const outcome = await perform(new FormData(event.target));
      dialog.close();
      if (outcome !== undefined) showNote(outcome);
    } catch (error) {
      problem.textContent = `${capitalize((error as Error).message)}.`;
      problem.hidden = false;
      button.disabled = false;
      button.textContent = action;
    }
  };
  const dialog: HTMLDialogElement = h(
    'dialog',
    { 'aria-labelledby': 'question' },
    h(
      'form',
      { onsubmit: submit },
      h('h2', { id: 'question' }, title),
      content,
      problem,
      h('p.actions', {}, h('button.plain', { type: 'button', onclick: close }, 'Cancel'), button),
    ),
  );
  openModal(dialog);
}

/** Shows a dialog with only a Close button. */
export function showDialog(title: string, content: Child): void {
  const close = h('button.plain', { type: 'button', onclick: () => dialog.close() }, 'Close');
  const dialog: HTMLDialogElement = h(
    'dialog.wide',
    { 'aria-labelledby': 'question' },
    h('form', {}, h('div.toolbar', {}, h('h2', { id: 'question' }, title), h('div.pager', {}, close)), content),
  );
  openModal(dialog);
}

function openModal(dialog: HTMLDialogElement): void {
  dialog.addEventListener('close', () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

export const checkbox = (name: string, value: string, text: string, checked = false): HTMLElement =>
  h('label.switch', {}, h('input', { type: 'checkbox', name, value, checked }), text);

/** Shows a status message for a few seconds. */
export function showNote(text: string): void {
  clearTimeout(timer);
  const container = document.querySelector('#note')!;
  render(container, h('span', {}, text));
  timer = setTimeout(() => render(container), NOTE_DURATION_MS);
}

/** Returns a group of radio buttons with the first one selected. */
export function radioGroup(name: string, label: string, options: readonly Choice[]): HTMLElement {
  return h(
    'fieldset',
    {},
    h('legend', {}, label),
    ...options.map(([value, text, detail], position) =>
      h(
        'label.choice',
        {},
        h('input', { type: 'radio', name, value, checked: position === 0 }),
        h('span', {}, text, detail !== undefined && h('small', {}, detail)),
      ),
    ),
  );
}
