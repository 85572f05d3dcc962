// The view of a tested program's stdin, stdout and stderr, step by step. It follows the player's
// time. All of the program's text goes into text nodes, and nowhere else.

import { html, set } from './dom.js';
import { lastUntil } from './recording.js';

/** @typedef {import('./report.js').Exchange} Exchange */

/** The number of steps that are in the list on each side of the current one. */
const AROUND = 20;

export class Output {
  /**
   * @param {import('./player.js').Player} player
   * @param {import('./report.js').Report} report
   */
  constructor(player, { exchanges }) {
    this.player = player;
    this.all = exchanges;
    /** The step that violates the protocol, whose exact text matters. */
    this.invalid = player.run.verdict?.checker === 'Protocol' ? exchanges.at(-1) : undefined;
    /** The steps that pass the filters. */
    this.steps = exchanges;
    /** The position of the current step in `steps`. One millisecond may have several steps. */
    this.at = -1;
    /** The time for which `at` was chosen. */
    this.t = NaN;
    /** The machine whose steps are shown, or -1 for all. */
    this.machine = -1;
    /** The elements in the list. @type {Map<Exchange, HTMLElement>} */
    this.items = new Map();
    const names = ['All', ...player.run.tracks.map((_, machine) => `n${machine + 1}`)];
    this.nodes = names.map((name, at) => html('button', { onclick: () => this.filter(at - 1) }, name));
    this.search = html('input', { type: 'search', placeholder: 'Filter by text', 'aria-label': 'Filter by text', oninput: () => this.filter(this.machine) });
    this.position = html('span', { class: 'quiet' });
    this.list = html('ol', { class: 'exchanges', tabindex: 0, 'aria-label': 'Steps' });
    this.raw = html('input', { type: 'checkbox', onchange: () => {
      this.items.clear();
      this.show(this.at);
    } });
    const stepper = (/** @type {number} */ way, /** @type {string} */ label, /** @type {string} */ sign) =>
      html('button', { onclick: () => this.go(this.at + way), 'aria-label': label, title: label }, sign);
    this.element = html('section', { class: 'box output' },
      html('header', {}, html('h2', {}, 'Input and output ', this.position), html('label', { class: 'quiet' }, this.raw, ' Raw JSON')),
      html('div', { class: 'choices' }, ...this.nodes, this.search, stepper(-1, 'Previous step', '↑'), stepper(1, 'Next step', '↓')), this.list);
    this.filter(-1);
  }

  /** Shows only the steps of a machine that contain the search text. @param {number} machine */
  filter(machine) {
    const wanted = this.search.value.toLowerCase();
    const has = (/** @type {string} */ text) => text.toLowerCase().includes(wanted);
    this.machine = machine;
    this.steps = this.all.filter(({ m, input, output, stderr }) => (machine < 0 || m === machine) && (has(input) || has(stderr) || output.some(([, line]) => has(line))));
    this.nodes.forEach((button, at) => set(button, { 'aria-pressed': String(at - 1 === machine) }));
    this.t = NaN;
    this.player.draw();
  }

  /** Moves the player to the step at this position. @param {number} at */
  go(at) {
    if (!this.steps[at]) return;
    this.t = this.steps[at].t;
    this.player.rest(this.t);
    this.show(at);
  }

  draw() {
    const { t } = this.player;
    if (t === this.t) return;
    const at = lastUntil(this.steps, t);
    if (at !== this.at || Number.isNaN(this.t)) this.show(at);
    this.t = t;
  }

  /** @param {number} at */
  show(at) {
    this.at = at;
    const from = Math.max(0, at - AROUND);
    const near = this.steps.slice(from, at + AROUND + 1);
    this.items = new Map(near.map((step) => [step, this.items.get(step) ?? this.item(step)]));
    const items = [...this.items.values()];
    items.forEach((item, offset) => set(item, { class: from + offset === at ? 'now' : from + offset > at ? 'later' : '' }));
    const more = (/** @type {number} */ target, /** @type {string} */ label) => (this.steps[target] ? html('li', {}, html('button', { onclick: () => this.go(target) }, label)) : '');
    this.list.replaceChildren(more(from - 1, 'Earlier steps…'), ...items, more(from + near.length, 'Later steps…'));
    set(this.position, { text: `step ${at + 1} of ${this.steps.length}` });
    const item = items[at - from];
    this.list.scrollTop = item ? item.offsetTop - Math.max(0, this.list.clientHeight - item.offsetHeight) / 2 : 0;
  }

  /** @param {Exchange} step */
  item(step) {
    const { t, m, input, output, lost_from: lostFrom, stderr } = step;
    const row = (/** @type {string} */ kind, /** @type {string} */ label, /** @type {string} */ text) => html('div', { class: kind }, html('span', {}, label), html('samp', {}, text));
    const format = (/** @type {string} */ line, /** @type {'src' | 'dest'} */ peer) => (this.raw.checked || step === this.invalid ? line : readable(line, peer));
    const lines = output.flatMap(([number, line], at) => {
      const skipped = at && number - output[at - 1][0] - 1;
      return [
        skipped > 0 && row('note', '', `${skipped} lines are omitted`),
        number === lostFrom && row('note', '', 'The node crashes here, so the following lines have no effect.'),
        row(number >= (lostFrom ?? Infinity) ? 'stdout void' : 'stdout', `out ${number}`, format(line, 'dest')),
      ];
    });
    return html('li', {},
      html('button', { onclick: () => this.go(this.steps.indexOf(step)) }, html('time', {}, `${t} ms`), ` n${m + 1} handles ${subject(input)}`),
      row('stdin', 'in', format(input, 'src')), ...lines, stderr !== '' && row('stderr', 'stderr', stderr.trimEnd()));
  }
}

/**
 * Returns a line without the envelope and the quotes of JSON, or as it is if it is not a message.
 * @param {string} line
 * @param {'src' | 'dest'} peer The field that names the other side.
 */
function readable(line, peer) {
  /** @type {(object: object) => string} */
  const fields = (object) => Object.entries(object).map(([name, it]) => `${name}=${value(it)}`).join(' ');
  /** @type {(it: any) => string} */
  const value = (it) => (Array.isArray(it) ? `[${it.map(value).join(', ')}]` : it && typeof it === 'object' ? `{${fields(it)}}` : JSON.stringify(it));
  // JavaScript would round a long number.
  if (/\d{16}/.test(line)) return line;
  try {
    const { [peer]: name, now, body: { type, ...rest } } = JSON.parse(line);
    return peer === 'src' ? fields({ now, ...rest }) : `${type}${name === 'lab' ? '' : ` → ${name}`} ${fields(rest)}`;
  } catch {
    return line;
  }
}

/** Returns the type and the sender of an input. @param {string} input */
function subject(input) {
  try {
    const { src, body } = JSON.parse(input);
    return `${String(body.type).slice(0, 40)}${src === 'lab' ? '' : ` from ${src}`}`;
  } catch {
    // The line was shortened, and is no longer JSON.
    return 'a long message';
  }
}
