// Confirmation dialogs and status messages. The page changes nothing in the cluster until a dialog
// has explained the effect and the user has confirmed it.

import { html } from '../dom.js';
import { Refusal } from './api.js';

/**
 * @typedef {object} Question The content and the action of a confirmation dialog.
 * @property {string} title
 * @property {import('../dom.js').Child[]} about The explanation of the change, and any input
 *   fields.
 * @property {string} action The label of the confirmation button.
 * @property {boolean} [isGrave] Whether the change cannot be undone.
 * @property {(form: FormData) => Promise<string | Node>} act Performs the change. Returns a status
 *   message, or content to show in the dialog.
 */

const told = html('p', { class: 'told', role: 'status' });
/** @type {number | undefined} */
let fading;

/** Returns the element that shows status messages. */
export const teller = () => told;

/** Shows a status message for six seconds. @param {string} text */
export function tell(text) {
  clearTimeout(fading);
  told.textContent = text;
  fading = setTimeout(() => (told.textContent = ''), 6000);
}

/** Opens a modal confirmation dialog. @param {Question} question */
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
        // Keep the dialog open, so that the user can read and copy the result.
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
  // Focus Cancel for an irreversible change, so that Enter alone does not confirm it.
  const first = form.querySelector('input, textarea, select') ?? (isGrave ? cancel : go);
  first.focus();
}
