/** Confirmation dialogs, information dialogs and status notes. */

import { h, render, type Child } from './dom.ts';
import { failureText, ResponseError } from './node.ts';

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

interface Confirmation {
  readonly form: HTMLFormElement;
  allowAction(isAllowed: boolean): void;
}

const LOST_RESPONSE = 'The response was lost, so the outcome is unknown. Check the result before you try again.';

/** Asks before an action. The node cannot stop an action that it has begun, so the dialog then stays open until it ends. */
export function confirm({ title, content, action, isDanger = false, perform }: Question): Confirmation {
  const problem = h('p.problem', { role: 'alert', hidden: true });
  const button = h(isDanger ? 'button.danger' : 'button', { id: 'confirm' }, action);
  const cancel = h('button.plain', { type: 'button', onclick: () => dialog.close() }, 'Cancel');
  let [isWorking, isAllowed] = [false, true];
  const updateControls = (): void => {
    button.disabled = isWorking || !isAllowed;
    button.textContent = isWorking ? 'Working …' : action;
    cancel.hidden = isWorking;
    dialog.setAttribute('closedby', isWorking ? 'none' : 'closerequest');
    for (const input of form.querySelectorAll('input')) input.inert = isWorking;
  };
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    isWorking = problem.hidden = true;
    updateControls();
    try {
      const outcome = await perform(new FormData(form));
      dialog.close();
      if (outcome !== undefined) showNote(outcome);
    } catch (error) {
      problem.textContent = error instanceof ResponseError ? failureText(error) : LOST_RESPONSE;
      if (!dialog.open) showNote(problem.textContent);
      isWorking = problem.hidden = false;
      updateControls();
    }
  };
  const heading = h('h2', { id: 'question' }, title);
  const form = h('form', { onsubmit: submit }, heading, content, problem, h('p.actions', {}, cancel, button));
  const dialog: HTMLDialogElement = h('dialog', { 'aria-labelledby': 'question' }, form);
  dialog.addEventListener('cancel', event => isWorking && event.preventDefault());
  openModal(dialog);
  const allowAction = (isPossible: boolean): void => {
    isAllowed = isPossible;
    updateControls();
  };
  return { form, allowAction };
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
