// The parts that the views of space and load share: lists of bars, a choice between options, and
// the check whether a view is on the screen.

import { html, set } from '../dom.js';
import { Rows } from './rows.js';

/**
 * @typedef {object} Bar
 * @property {string} name
 * @property {string} detail A secondary text after the name.
 * @property {string} amount The formatted value.
 * @property {number} share The bar's length, from 0 to 1.
 * @property {number} [live] The part of the bar that is not history, from 0 to 1.
 * @property {boolean} [isAlarming]
 * @property {() => void} [open] The action of a click on the name.
 */

/** Formats a fraction for CSS. @param {number} share */
export const percent = (share) => `${(100 * Math.min(share || 0, 1)).toFixed(2)}%`;

/** @param {Bar} first */
function barRow({ open }) {
  const name = open ? html('button', { type: 'button', class: 'key', onclick: open }) : html('span', { class: 'key' });
  const detail = html('span', { class: 'quiet' });
  const amount = html('span', { class: 'amount' });
  const fill = html('i');
  const element = html('li', {}, html('span', { class: 'subject' }, name, ' ', detail), amount, html('span', { class: 'gauge' }, fill));
  const draw = (/** @type {Bar} */ bar) => {
    set(element, { title: `${bar.name} ${bar.detail}`, class: bar.isAlarming ? 'alarming' : '' });
    set(name, { text: bar.name });
    set(detail, { text: bar.detail });
    set(amount, { text: bar.amount });
    fill.style.width = percent(bar.share);
    fill.style.setProperty('--live', percent(bar.live ?? 1));
  };
  return { element, draw };
}

/** A list of bars with a heading. */
export class Bars {
  /** @param {string} title */
  constructor(title) {
    this.rows = new Rows(html('ol', { class: 'bars', 'aria-label': title }), barRow);
    this.note = html('p', { class: 'quiet' });
    this.element = html('div', {}, html('h3', {}, title), this.rows.element, this.note);
  }

  /**
   * @param {[string, Bar][]} bars Each bar with a key that identifies it across redraws.
   * @param {number} limit The number of bars to show. The others are counted.
   */
  draw(bars, limit) {
    this.rows.draw(bars.slice(0, limit));
    set(this.note, { text: bars.length > limit ? `and ${bars.length - limit} more` : bars.length ? '' : 'None.' });
  }
}

/**
 * Creates a group of buttons of which one is pressed, initially the first.
 * @param {string} title
 * @param {string[]} names
 * @param {(position: number) => void} onchoose
 */
export function choice(title, names, onchoose) {
  const choose = (/** @type {number} */ chosen) => {
    buttons.forEach((button, at) => button.setAttribute('aria-pressed', String(at === chosen)));
    onchoose(chosen);
  };
  /** @type {HTMLElement[]} */
  const buttons = names.map((name, at) => html('button', { type: 'button', 'aria-pressed': String(at === 0), onclick: () => choose(at) }, name));
  return html('div', { class: 'views', role: 'group', 'aria-label': title }, ...buttons);
}

/** Returns whether a part of `element` is in the viewport. @param {HTMLElement} element */
export function isOnScreen(element) {
  const { top, bottom } = element.getBoundingClientRect();
  return bottom > 0 && top < innerHeight;
}
