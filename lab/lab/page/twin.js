// A second ring that shows another run at the same time: a scene with the same faults, or the run
// without the user's last change.

import { html } from './dom.js';
import { marksOf } from './marks.js';
import { TrafficRing } from './traffic.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {{title: import('./dom.js').Child[], run: Recording | Promise<Recording>}} Other
 */

/**
 * Returns a stand-in player for another run. It follows the time of `player`, and has no selection.
 * @param {Player} player
 * @param {Recording} run
 */
export function shadow(player, run) {
  const it = { run, marks: marksOf(run), selection: null, select: () => {}, rest: (/** @type {number} */ t) => player.rest(t), draw: () => player.draw(), get t() { return Math.min(player.t, run.length); } };
  return /** @type {Player} */ (/** @type {unknown} */ (it));
}

export class Twin {
  /** @param {Player} player @param {Other | null} other */
  constructor(player, other) {
    this.player = player;
    /** @type {TrafficRing | null} */
    this.ring = null;
    this.element = html('section', { class: 'twin', hidden: true, 'aria-label': 'Another run at the same moment' });
    if (other) Promise.resolve(other.run).then((run) => this.show(other.title, run), () => {});
  }

  /** @param {import('./dom.js').Child[]} title @param {Recording} run */
  show(title, run) {
    this.ring = new TrafficRing(shadow(this.player, run));
    this.element.replaceChildren(html('p', {}, ...title), this.ring.element);
    this.element.hidden = false;
    this.player.draw();
  }

  draw() {
    this.ring?.draw();
  }
}
