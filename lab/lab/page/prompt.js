// The command line for etcdctl commands. A command becomes interventions at the current time, and
// its response appears once playback reaches the time at which the client receives it.

import { html, set } from './dom.js';
import { COMMANDS, meaningOf } from './etcdctl.js';

/**
 * @typedef {import('./player.js').Player} Player
 *
 * @typedef {object} Line A command that the user has entered.
 * @property {string} command
 * @property {number} t The simulated time at which the command was entered.
 * @property {string} [output] The output of a command that completed immediately.
 * @property {string} [last] The command's last intervention, whose response is displayed.
 * @property {number} [at] The simulated time of `last`.
 * @property {string} [heard] Text in the event that marks the command's completion.
 */

/**
 * The command history. It is kept outside `Prompt`, because each new run creates a new prompt.
 * @type {Line[]}
 */
let lines = [];
/** The title of the scene to which `lines` belongs. */
let scene = '';
/** Whether the next redraw focuses the input, so that the user can keep typing after a command. */
let isTyping = false;
const MOST_LINES = 50;

export class Prompt {
  /** @param {Player} player @param {(...steps: string[]) => Promise<unknown>} intervene */
  constructor(player, intervene) {
    this.player = player;
    this.intervene = intervene;
    const { run } = player;
    // Drop the commands whose interventions were undone, and all commands if the scene has changed.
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

  /**
   * Returns the output of a command at the current time, or undefined if it is still pending.
   * @param {Line} line
   */
  answer({ output, last, at, heard }) {
    if (output !== undefined) return output;
    const { run, t } = this.player;
    if (heard) return run.moments.find((moment) => moment.t > /** @type {number} */ (at) && moment.t <= t && moment.text.includes(heard))?.text;
    const machine = Number(/n(\d)/.exec(last ?? '')?.[1]) - 1;
    const request = run.requests.find((request) => request.asked === at && request.machine === machine);
    return request && request.known <= t ? request.response : undefined;
  }

  /** Executes the command in the input field. @param {Event} event */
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
      // On success, the new run has its own prompt. On failure, the page shows the error.
      if (await this.intervene(...steps)) return;
      lines.pop();
    } else this.input.value = '';
    this.past = lines.length;
    this.fill();
  }

  /**
   * Handles a key press in the input field: the up and down arrows recall earlier commands.
   * @param {KeyboardEvent} event
   */
  recall(event) {
    const way = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (event.key === 'Escape') this.input.blur();
    if (!way) return;
    this.past = Math.max(0, Math.min(this.past + way, lines.length));
    this.input.value = lines[this.past]?.command ?? '';
    event.preventDefault();
  }
}
