// Nothing is changed before a dialog has said what will happen, and a button in it was pressed.

import { html } from '../dom.js';
import { Refusal } from './api.js';

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {import('../dom.js').Child[]} about What will happen.
 * @property {string} action What the button says.
 * @property {boolean} [isGrave] It cannot be undone.
 * @property {(form: FormData) => Promise<string | Node>} act Does it, and returns what to tell.
 */

const told = html('p', { class: 'told', role: 'status' });
/** @type {number | undefined} */
let fading;

/** Where the page tells how things went. */
export const teller = () => told;

/** @param {string} text */
export function tell(text) {
  clearTimeout(fading);
  told.textContent = text;
  fading = setTimeout(() => (told.textContent = ''), 6000);
}

/** @param {Question} question */
export function ask({ title, about, action, isGrave = false, act }) {
  const cause = html('p', { class: 'cause', role: 'alert', hidden: true });
  const cancel = html('button', { type: 'button', class: 'cancel', onclick: () => dialog.close() }, 'Cancel');
  const go = html('button', { class: isGrave ? 'go grave' : 'go' }, action);
  const form = html('form', { method: 'dialog' }, html('h2', { id: 'question' }, title), ...about, cause, html('div', { class: 'answers' }, cancel, go));
  const dialog = html('dialog', { 'aria-labelledby': 'question' }, form);
  form.addEventListener('submit', async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    go.disabled = true;
    try {
      const done = await act(new FormData(form));
      if (typeof done === 'string') {
        dialog.close();
        tell(done);
      } else {
        // There is something to read, and perhaps to copy.
        form.replaceChildren(done, html('div', { class: 'answers' }, html('button', { type: 'button', class: 'go', autofocus: true, onclick: () => dialog.close() }, 'Done')));
        form.querySelector('button')?.focus();
      }
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      const isOpen = error instanceof Refusal && error.isOpen;
      cause.textContent = isOpen ? `There was no answer, so it may have been done or not: ${message}. Look before you repeat it.` : `Nothing was changed: ${message}`;
      cause.hidden = false;
      go.disabled = false;
    }
  });
  const before = /** @type {HTMLElement | null} */ (document.activeElement);
  dialog.addEventListener('close', () => {
    dialog.remove();
    before?.focus();
  });
  document.body.append(dialog);
  dialog.showModal();
  // What cannot be undone takes more than Enter.
  const first = form.querySelector('input, textarea, select') ?? (isGrave ? cancel : go);
  first.focus();
}
