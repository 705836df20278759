/** Confirmation dialogs, information dialogs and status notes. */

import { h, render } from './dom.js';
import { capitalize } from './words.js';

const NOTE_DURATION_MS = 8000;
let timer;

/**
 * Shows a confirmation dialog. `perform` receives the form's values, and may resolve with a status message. If it rejects, the
 * dialog stays open and shows the error.
 *
 * @param {{ title: string, content: unknown[], action: string, isDanger?: boolean, perform: (values: FormData) => Promise<string | void> }} question
 */
export function confirm({ title, content, action, isDanger = false, perform }) {
  const problem = h('p.problem', { role: 'alert', hidden: true });
  const button = h(isDanger ? 'button.danger' : 'button', { id: 'confirm' }, action);
  const close = () => dialog.close();
  const submit = async event => {
    event.preventDefault();
    button.disabled = true;
    button.textContent = 'Working …';
    problem.hidden = true;
    try {
      const outcome = await perform(new FormData(event.target));
      dialog.close();
      if (outcome !== undefined) showNote(outcome);
    } catch (error) {
      problem.textContent = `${capitalize(error.message)}.`;
      problem.hidden = false;
      button.disabled = false;
      button.textContent = action;
    }
  };
  const dialog = h(
    'dialog',
    { 'aria-labelledby': 'question' },
    h(
      'form',
      { onsubmit: submit },
      h('h2', { id: 'question' }, title),
      ...content,
      problem,
      h('p.actions', {}, h('button.plain', { type: 'button', onclick: close }, 'Cancel'), button),
    ),
  );
  openModal(dialog);
}

/** Shows a dialog with only a Close button. */
export function showDialog(title, content) {
  const close = h('button.plain', { type: 'button', onclick: () => dialog.close() }, 'Close');
  const dialog = h(
    'dialog.wide',
    { 'aria-labelledby': 'question' },
    h('form', {}, h('div.toolbar', {}, h('h2', { id: 'question' }, title), h('div.pager', {}, close)), content),
  );
  openModal(dialog);
}

function openModal(dialog) {
  dialog.addEventListener('close', () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

export const checkbox = (name, value, text, checked = false) =>
  h('label.switch', {}, h('input', { type: 'checkbox', name, value, checked }), text);

/** Shows a status message for a few seconds. */
export function showNote(text) {
  clearTimeout(timer);
  const container = document.querySelector('#note');
  render(container, h('span', {}, text));
  timer = setTimeout(() => render(container), NOTE_DURATION_MS);
}

/** Returns a group of radio buttons with the first one selected. */
export function radioGroup(name, label, options) {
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
