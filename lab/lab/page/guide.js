// The box that shows a tour step by step, in place of the scene's captions. It detects when a
// step's task is done, and can perform the task for the user.

import { link, merged, place } from './address.js';
import { html, set } from './dom.js';
import { firstTime, Now } from './now.js';
import { TOURS } from './tours.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {(steps: string[], set?: string) => Promise<Player | null>} Change Plays the run again
 *   with more interventions or other settings.
 */

/**
 * Returns the number of the last step, up to and including `number`, that opens a new run.
 * @param {import('./tours.js').Tour} tour
 * @param {number} number
 */
const opening = (tour, number) => tour.steps.slice(0, number).findLastIndex(({ open }) => open) + 1;

/**
 * Returns the link to a step of a tour. The link keeps the current run if the step continues it,
 * and otherwise opens the step's own run.
 * @param {import('./tours.js').Tour} tour
 * @param {number} number
 * @param {number} [from] The number of the current step.
 * @param {number} [t]
 */
function linkTo(tour, number, from = 0, t = 0) {
  const first = opening(tour, number);
  return first === number || first !== opening(tour, from) ? `#${tour.steps[first - 1].open}&tour=${tour.name}&step=${number}` : link({ ...place(), tour: tour.name, step: number }, t);
}

/** Returns the link to the first step of a tour. @param {import('./tours.js').Tour} tour */
export const beginning = (tour) => linkTo(tour, 1);

export class Guide {
  /** @param {Player} player @param {Change} change */
  constructor(player, change) {
    this.player = player;
    this.change = change;
    this.element = html('section', { class: 'box words guide', 'aria-label': 'Tour' });
    /** The name of the displayed tour and the number of its step. */
    this.key = '';
    this.isDone = false;
    this.number = 1;
    this.follow();
  }

  /** The title of the tour in the URL, or undefined if there is none. */
  static get title() {
    return TOURS.find(({ name }) => name === place().tour)?.title;
  }

  /** Shows the step that the URL specifies. */
  follow() {
    const { tour: name, step = 1 } = place();
    const tour = TOURS.find((tour) => tour.name === name);
    if (!tour || this.key === `${name} ${step}`) return;
    this.key = `${name} ${step}`;
    this.tour = tour;
    this.number = Math.max(1, Math.min(step, tour.steps.length));
    this.isDone = false;
    this.fill(tour, tour.steps[this.number - 1]);
    this.draw();
  }

  /**
   * Builds the content of the box for a step.
   * @param {import('./tours.js').Tour} tour
   * @param {import('./tours.js').Step} step
   */
  fill(tour, { text, task }) {
    const { steps } = tour;
    const isLast = this.number === steps.length;
    this.mark = html('span', { class: 'sign' });
    this.task = html('p', { class: 'task', role: 'status' }, this.mark, html('span', {}, task ?? ''));
    this.show = html('button', { onclick: () => this.help(), title: 'Do it for me (s)' }, 'Show me');
    this.next = isLast ? html('a', { class: 'next', href: '#' }, 'All tours') : html('button', { class: 'next', onclick: () => this.go(1), title: 'Next step (n)' }, 'Next');
    const dots = steps.map((_, at) => html('li', {}, html('button', { 'aria-label': `Step ${at + 1}`, 'aria-current': at + 1 === this.number ? 'step' : 'false', onclick: () => this.go(at + 1 - this.number) })));
    const hadFocus = this.element.contains(document.activeElement);
    this.element.replaceChildren(
      html('button', { class: 'close', 'aria-label': 'Leave the tour', title: 'Leave the tour', onclick: () => this.leave() }, '×'),
      html('p', { class: 'text', 'aria-live': 'polite' }, text), task ? this.task : '',
      html('div', { class: 'way' }, html('ol', { class: 'dots', 'aria-label': `Step ${this.number} of ${steps.length}` }, ...dots), html('span', { class: 'quiet' }, `${this.number} of ${steps.length}`), task && this.show, this.next));
    if (hadFocus) this.next.focus({ preventScroll: true });
  }

  draw() {
    const step = this.tour?.steps[this.number - 1];
    if (!step?.done) return;
    // A completed task stays completed, even if the user rewinds.
    this.isDone ||= step.done(new Now(this.player.run, this.player.t));
    set(this.mark, { text: this.isDone ? '✓' : '○', 'aria-label': this.isDone ? 'done:' : 'to do:' });
    set(this.task, { class: this.isDone ? 'task done' : 'task' });
    set(this.next, { class: this.isDone ? 'next ready' : 'next' });
    set(this.show, { class: this.isDone ? 'useless' : '' });
  }

  /** Moves by `way` steps, backwards if it is negative. @param {number} way */
  go(way) {
    const { tour, number } = this;
    if (!tour?.steps[number - 1 + way]) return;
    location.hash = linkTo(tour, number + way, number, this.player.t);
  }

  /** Performs the step's task if necessary, and jumps to the time at which it is done. */
  async help() {
    const step = this.tour?.steps[this.number - 1];
    if (!step?.done) return;
    const { done, moves = [], set: wanted } = step;
    let { player } = this;
    let at = firstTime(player.run, player.t, done);
    if (at === null && (moves.length > 0 || wanted)) {
      const changed = await this.change(moves, wanted && merged(place().set, wanted));
      if (!changed) return;
      player = changed;
      at = firstTime(player.run, player.t, done);
    }
    // If `at` is null, the task was done only at an earlier time, or the user has made it
    // impossible.
    player.rest(at ?? firstTime(player.run, 0, done) ?? player.t);
  }

  leave() {
    location.hash = link({ ...place(), tour: undefined }, this.player.t);
  }
}
