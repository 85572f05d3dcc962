// A line for etcdctl's commands. Each is an intervention at the shown moment, and its response
// appears when the client has it.

import { html, set } from './dom.js';
import { COMMANDS, meaningOf } from './etcdctl.js';

/**
 * @typedef {import('./player.js').Player} Player
 *
 * @typedef {object} Line
 * @property {string} command
 * @property {number} t When it was given.
 * @property {string} [output] What was answered at once.
 * @property {string} [last] The last of its interventions, whose answer counts.
 * @property {number} [at] When that is.
 * @property {string} [heard] The words that tell that it was done.
 */

/** What was typed. The run is played again with every command, and all of them stay. @type {Line[]} */
let lines = [];
/** The scene that it was typed to. */
let scene = '';
/** Whether the reader is typing, and wants to go on when the run is played again. */
let isTyping = false;
const MOST_LINES = 50;

export class Prompt {
  /** @param {Player} player @param {(...steps: string[]) => Promise<unknown>} intervene */
  constructor(player, intervene) {
    this.player = player;
    this.intervene = intervene;
    const { run } = player;
    // What was undone was never asked.
    lines = scene === run.title ? lines.filter(({ at, last }) => !last || run.added.some(({ t, text }) => text === last && t === at)) : [];
    scene = run.title;
    this.past = lines.length;
    this.input = html('input', {
      'aria-label': 'A command of etcdctl', placeholder: COMMANDS[0], autocapitalize: 'off', autocomplete: 'off', spellcheck: 'false', enterkeyhint: 'send',
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.recall(event),
    });
    this.output = html('div', { class: 'answers', role: 'log' });
    this.element = html('form', { class: 'prompt', onsubmit: (/** @type {Event} */ event) => this.obey(event) }, this.output, html('label', {}, html('span', {}, 'etcdctl'), this.input));
    this.fill();
  }

  fill() {
    this.answers = lines.map(() => html('samp'));
    this.output.replaceChildren(...lines.flatMap(({ command }, at) => [html('kbd', {}, command), this.answers?.[at]]));
    this.output.hidden = lines.length === 0;
    this.player.draw();
  }

  draw() {
    lines.forEach((line, at) => set(this.answers?.[at], { text: this.answer(line) ?? '…' }));
    if (!isTyping) return;
    isTyping = false;
    this.input.focus({ preventScroll: true });
    this.output.scrollTop = this.output.scrollHeight;
  }

  /** What the client of a command knows by now. @param {Line} line */
  answer({ output, last, at, heard }) {
    if (output !== undefined) return output;
    const { run, t } = this.player;
    if (heard) return run.moments.find((moment) => moment.t > /** @type {number} */ (at) && moment.t <= t && moment.text.includes(heard))?.text;
    const machine = Number(/n(\d)/.exec(last ?? '')?.[1]) - 1;
    const request = run.requests.find((request) => request.asked === at && request.machine === machine);
    return request && request.known <= t ? request.response : undefined;
  }

  /** @param {Event} event */
  async obey(event) {
    event.preventDefault();
    const command = this.input.value.trim();
    if (!command) return;
    const { player } = this;
    const { run, t, selection } = player;
    const up = run.tracks.findIndex((_, machine) => run.stateAt(machine, t).health === 'up');
    const machine = selection && 'machine' in selection ? selection.machine : Math.max(0, up);
    /** @type {import('./etcdctl.js').Meaning} */
    let meaning;
    try {
      meaning = meaningOf(command, { run, t, machine });
    } catch (error) {
      meaning = { output: /** @type {Error} */ (error).message };
    }
    const { steps, heard, output } = meaning;
    /** @type {Line} */
    const line = { command, t, heard, output };
    if (steps) {
      const [, later = '0', last] = /** @type {RegExpMatchArray} */ (steps[steps.length - 1].match(/^(?:\+(\d+) )?(.*)$/));
      Object.assign(line, { last, at: Math.round((t + Number(later)) * 1000) / 1000 });
    }
    lines = [...lines, line].slice(-MOST_LINES);
    isTyping = true;
    if (steps) {
      // Either there is a new prompt for the new run, or the page says why it cannot be played.
      if (await this.intervene(...steps)) return;
      lines.pop();
    } else this.input.value = '';
    this.past = lines.length;
    this.fill();
  }

  /** The arrows bring back what was typed. @param {KeyboardEvent} event */
  recall(event) {
    const way = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (event.key === 'Escape') this.input.blur();
    if (!way) return;
    this.past = Math.max(0, Math.min(this.past + way, lines.length));
    this.input.value = lines[this.past]?.command ?? '';
    event.preventDefault();
  }
}
