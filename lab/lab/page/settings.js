// The form for a scene's settings. Each change plays the run again.

import { place } from './address.js';
import { html } from './dom.js';

/** @typedef {import('./recording.js').Setting} Setting */

/** Whether the user has expanded the settings. Kept here because each change rebuilds the form. */
let isOpen = false;

/**
 * Builds the form.
 * @param {import('./recording.js').Recording} run
 * @param {(set: string) => void} change Receives the settings that differ from the scene's
 *   defaults, in URL notation.
 */
export function settings({ settings, engine }, change) {
  const inputs = settings.map((setting) => {
    const { name, least, most, value } = setting;
    return isSwitch(setting) ? html('input', { id: `set-${name}`, type: 'checkbox', checked: value === 1 })
      : html('input', { id: `set-${name}`, type: 'number', min: least, max: most, value, required: true });
  });
  const valueOf = (/** @type {number} */ at) => (isSwitch(settings[at]) ? Number(inputs[at].checked) : Number(inputs[at].value));
  const send = () => {
    const set = settings.map(({ name, usual }, at) => (valueOf(at) === usual ? '' : `${name}:${valueOf(at)}`));
    change(set.filter(Boolean).join(','));
  };
  const rows = (/** @type {boolean} */ switches) => settings.flatMap((setting, at) => {
    const { name, about, usual, value } = setting;
    return isSwitch(setting) !== switches ? []
      : [html('label', { for: `set-${name}`, class: usual === value ? '' : 'changed' }, html('span', {}, about), inputs[at])];
  });
  // The switches of the paper's Raft have a box of their own.
  const mistakes = engine === 'paper' ? [] : rows(true);
  const isNumberChanged = settings.some((setting) => !isSwitch(setting) && setting.usual !== setting.value);
  const form = html('form', { onchange: () => form.reportValidity() && send(), onsubmit: (/** @type {Event} */ event) => event.preventDefault() },
    mistakes.length > 0 && html('fieldset', { class: 'mistakes' }, html('legend', {}, engine === 'server' ? 'Options' : 'Mistakes that it can make'), ...mistakes),
    html('details', { open: isOpen || (isNumberChanged && !place().tour), ontoggle: (/** @type {Event} */ event) => (isOpen = /** @type {HTMLDetailsElement} */ (event.target).open) }, html('summary', {}, engine === 'paper' ? 'Seed, members and more' : engine === 'server' ? 'Timeouts, members and more' : 'Timeouts and more'),
      html('div', { class: 'settings' }, ...rows(false), isNumberChanged && html('button', { type: 'button', onclick: () => change('') }, 'As the scene has them'))));
  return form;
}

/**
 * Returns whether a setting is a switch, which enables one of a protocol's known mistakes.
 * @param {Setting} setting
 */
const isSwitch = ({ least, most }) => least === 0 && most === 1;
