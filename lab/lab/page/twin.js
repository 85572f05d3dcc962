// Another run at the same moment, as a second ring: a scene with the same faults, or what would
// have happened without the last change.

import { html } from './dom.js';
import { Ring } from './ring.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {{title: import('./dom.js').Child[], run: Recording | Promise<Recording>}} Other
 */

/** A player of another run that has no time and no selection of its own. @param {Player} player @param {Recording} run */
export function shadow(player, run) {
  const it = { run, selection: null, select: () => {}, rest: (/** @type {number} */ t) => player.rest(t), draw: () => player.draw(), get t() { return Math.min(player.t, run.length); } };
  return /** @type {Player} */ (/** @type {unknown} */ (it));
}

export class Twin {
  /** @param {Player} player @param {Other | null} other */
  constructor(player, other) {
    this.player = player;
    /** @type {Ring | null} */
    this.ring = null;
    this.element = html('section', { class: 'twin', hidden: true, 'aria-label': 'Another run at the same moment' });
    if (other) Promise.resolve(other.run).then((run) => this.show(other.title, run), () => {});
  }

  /** @param {import('./dom.js').Child[]} title @param {Recording} run */
  show(title, run) {
    this.ring = new Ring(shadow(this.player, run));
    this.element.replaceChildren(html('p', {}, ...title), this.ring.element);
    this.element.hidden = false;
    this.player.draw();
  }

  draw() {
    this.ring?.draw();
  }
}
