// The box in which the user changes a run. It lists the added interventions, or a hint if there are
// none, and contains the etcdctl prompt and the settings.

import { html, set } from './dom.js';
import { Prompt } from './prompt.js';
import { settings } from './settings.js';
import { differences } from './text.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {{intervene: (...steps: string[]) => Promise<unknown>, undo: () => void, compare: () => void, set: (set: string) => void}} Hands
 *   The callbacks that change the run and play it again.
 */

export class Changes {
  /** @param {Player} player @param {Hands | null} hands Null if the page has only recordings. */
  constructor(player, hands) {
    this.player = player;
    const { added, script } = player.run;
    const list = (/** @type {import('./recording.js').Step[]} */ all, name = '') => html('ol', { class: `steps ${name}` }, ...all.map(({ t, text }) =>
      html('li', {}, html('button', { onclick: () => player.rest(t) }, html('time', {}, t.toFixed(0)), ` ${text}`))));
    this.heal = html('button', { onclick: () => hands?.intervene('heal') }, 'Heal all links');
    /** The etcdctl prompt. Only the server's code supports etcdctl's commands. */
    this.prompt = hands && player.run.engine === 'server' ? new Prompt(player, hands.intervene) : null;
    const hint = hands ? 'Choose a member, a link or a message, and decide what happens to it now. The past stays as it is; the future is played again.'
      : 'Choose a member or a message to see more. To intervene, run “tenure lab”.';
    const later = script.filter(({ t }) => t >= (added.at(-1)?.t ?? Infinity));
    this.element = html('section', { class: 'box changes' },
      html('h2', {}, added.length > 0 ? 'You did' : hands ? 'Break something' : 'Look closer'),
      added.length > 0 ? list(added, 'added') : html('p', {}, hint),
      player.other && html('p', { class: 'quiet' }, ...this.difference()),
      later.length > 0 && html('p', { class: 'quiet' }, `The scene goes on with its own steps until ${Math.max(...later.map(({ t }) => t)).toFixed(0)} ms, and may undo yours.`),
      hands && html('div', { class: 'choices' }, added.length > 0 && html('button', { onclick: hands.undo }, 'Undo the last'), added.length > 0 && html('button', { onclick: hands.compare, 'aria-pressed': String(player.isCompared) }, 'Two futures'), this.heal),
      this.prompt && this.prompt.element,
      player.run.engine === 'server' && differences(),
      script.length > 0 && html('details', {}, html('summary', {}, 'What the scene itself does'), list(script)),
      hands && player.run.settings.length > 0 && settings(player.run, hands.set));
  }

  draw() {
    set(this.heal, { class: this.player.run.cutsAt(this.player.t).size ? '' : 'useless' });
    this.prompt?.draw();
  }

  /**
   * Returns a sentence that describes the first effect of the user's last change.
   * @returns {import('./dom.js').Child[]}
   */
  difference() {
    const { player } = this;
    if (!player.parting) return ['Your last change has changed nothing.'];
    const { t, here, there } = player.parting;
    return [html('button', { class: 'parting', onclick: () => player.rest(t) }, `After ${t.toFixed(0)} ms`), ` the run differs by your last change. The first event that shows it: ${here}${there ? `; without it: ${there}` : ''}.`];
  }
}
