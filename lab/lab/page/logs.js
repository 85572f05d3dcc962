// The view of the logs: a row of entries for each member, coloured by term. All rows show the same
// range of indexes. A follower's row also has the leader's nextIndex and matchIndex for it.

import { html, set } from './dom.js';
import { NO_MARKS } from './marks.js';
import { termAt } from './recording.js';
import { compact, termClass } from './theme.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').State} State
 */

/** The width of a cell in CSS pixels: with the entry's content, and with only its term. */
const [CELL, TIGHT_CELL] = [44, 22];
/** The widths of the column of names, and of each of the columns for nextIndex and matchIndex. */
const [NAMES, NUMBER] = [26, 36];
const MANY_TERMS = 4;

export class Logs {
  /** @param {Player} player */
  constructor(player) {
    this.player = player;
    const { run } = player;
    const ever = (/** @type {(state: State) => unknown} */ holds) => run.tracks.some((track) => track.some(({ state }) => holds(state)));
    this.hasProgress = ever((state) => state.progress?.length);
    this.grid = html('div', { class: 'logs', role: 'img' });
    this.owner = html('span');
    /** The number of entries by which the user has scrolled back, or forward if it is negative. */
    this.back = 0;
    this.pagers = [1, -1].map((way) => html('button', { 'aria-label': way > 0 ? 'Earlier entries' : 'Later entries', onclick: () => {
      this.back += way * (this.columns - 1);
      player.draw();
    } }, way > 0 ? '‹' : '›'));
    this.longest = run.tracks.flat().reduce((most, { state }) => Math.max(most, state.last + 1), 0);
    // In a report or with many terms, showing more entries matters more than showing their content.
    this.commands = html('input', { type: 'checkbox', checked: !run.report && !ever((state) => state.term > MANY_TERMS), onchange: () => this.fit() });
    const key = (/** @type {string} */ look, /** @type {string} */ text) => html('span', {}, html('span', { class: look }), text);
    this.element = html('section', { class: 'box logs-box' }, html('h2', {}, 'Logs'), html('div', { class: 'zoom' }, html('label', { class: 'quiet' }, this.commands, ' Commands'), ...this.pagers), this.grid,
      html('p', { class: 'legend' }, key('cell t1 committed', run.engine === 'model' ? 'committed' : 'up to commitIndex'), key('cell t1', run.isTested ? 'after it' : 'on disk'),
        !run.isTested && key('cell t1 volatile', 'in memory'), ever((state) => state.start) && key('cell gone', 'in a snapshot'),
        player.marks.index > 0 && key('cell none marked', 'violation'),
        run.engine !== 'model' && html('span', {}, 'one colour per term')),
      this.hasProgress && html('p', { class: 'legend' }, key('slot next', 'nextIndex'), key('slot matched', 'matchIndex'), this.owner));
    // Hide the box if no member ever has an entry, as in protocols that only elect a leader.
    this.element.hidden = run.engine !== 'paper' && !ever((state) => state.last);
    this.columns = 0;
    /** @type {{name: HTMLElement, slots: any[], numbers: HTMLElement[]}[]} */
    this.rows = [];
    new ResizeObserver(() => this.fit()).observe(this.grid);
  }

  /** Chooses the width and the number of the cells. */
  fit() {
    const room = this.grid.clientWidth - NAMES - (this.hasProgress ? 2 * NUMBER : 0);
    const wide = Math.min(Math.floor(room / CELL), 24);
    const isTight = wide < this.longest && !this.commands.checked;
    const columns = Math.max(4, isTight ? Math.min(this.longest, Math.floor(room / TIGHT_CELL)) : wide);
    this.commands.parentElement.hidden = wide >= this.longest;
    this.grid.classList.toggle('tight', isTight);
    if (columns !== this.columns) this.build(columns);
  }

  /** Rebuilds the grid with this number of entries per row. @param {number} columns */
  build(columns) {
    this.columns = columns;
    const titles = this.hasProgress ? ['next', 'match'] : [];
    this.grid.style.gridTemplateColumns = `${NAMES}px repeat(${columns}, minmax(0, 1fr))${` ${NUMBER}px`.repeat(titles.length)}`;
    this.heads = Array.from({ length: columns }, () => html('span', { class: 'head' }));
    this.rows = this.player.run.tracks.map((_, machine) => ({
      name: html('span', {}, `n${machine + 1}`),
      slots: Array.from({ length: columns }, () => html('span', {}, html('span', {}, html('b'), html('i')))),
      numbers: titles.map((title) => html('span', { class: `number ${title}-index` })),
    }));
    const rows = this.rows.flatMap(({ name, slots, numbers }) => [name, ...slots, ...numbers]);
    this.grid.replaceChildren(html('span'), ...this.heads, ...titles.map((title) => html('span', { class: 'head' }, title)), ...rows);
    this.player.draw();
  }

  draw() {
    const { run, t, selection } = this.player;
    const states = this.rows.map((_, machine) => run.stateAt(machine, t));
    const chosen = selection && 'machine' in selection ? states[selection.machine] : undefined;
    // Of several leaders, show the selected one, or else the newest.
    const leader = [chosen, ...states.toSorted((one, other) => other.term - one.term)].find((state) => state?.progress?.length);
    const marks = t >= run.verdict?.t ? this.player.marks : NO_MARKS;
    const first = this.scroll(chosen ? [chosen] : states, t === run.verdict?.t ? marks.index : 0);
    set(this.owner, { text: leader ? `as leader n${states.indexOf(leader) + 1} has them` : '(no leader)' });
    this.heads?.forEach((head, column) => set(head, { text: compact(first + column), title: first + column, class: first + column === marks.index ? 'head marked' : 'head' }));
    const descriptions = states.map((state, machine) => {
      const [, next = null, matched = null] = leader?.progress?.find(([follower]) => follower === machine) ?? [];
      const { name, slots, numbers } = this.rows[machine];
      set(name, { class: `who ${marks.machines.get(machine) ?? ''}` });
      slots.forEach((slot, column) => {
        const index = first + column;
        set(slot, { class: `slot${index === next ? ' next' : ''}${index <= (matched ?? 0) ? ' matched' : ''}` });
        this.drawCell(slot.firstChild, state, index, index === marks.index && marks.machines.has(machine));
      });
      numbers.forEach((number, at) => {
        const value = at ? matched : next;
        set(number, { text: value === null ? '' : compact(value) });
      });
      return `n${machine + 1}: ${state.last} entries, ${state.commit} committed${next === null ? '' : `, nextIndex ${next}`}${matched === null ? '' : `, matchIndex ${matched}`}`;
    });
    set(this.grid, { 'aria-label': descriptions.join('; ') });
  }

  /**
   * Returns the first index to show. Unless the user has scrolled, the range ends with the longest
   * of these logs and has room for a nextIndex after it, or else has `focus` in its middle.
   * @param {State[]} states
   * @param {number} focus An index that must be visible, or 0.
   */
  scroll(states, focus) {
    const most = Math.max(0, focus - this.columns, ...states.map((state) => state.last + Number(this.hasProgress) - this.columns));
    const clamp = (/** @type {number} */ count) => Math.max(0, Math.min(count, most));
    const usual = focus ? clamp(focus - Math.ceil(this.columns / 2)) : most;
    const hidden = clamp(usual - this.back);
    this.back = usual - hidden;
    set(this.pagers[0], { class: hidden > 0 ? '' : 'useless' });
    set(this.pagers[1], { class: hidden < most ? '' : 'useless' });
    return 1 + hidden;
  }

  /** @param {any} cell @param {State} state @param {number} index @param {boolean} isMarked */
  drawCell(cell, state, index, isMarked) {
    const { run } = this.player;
    const term = termAt(state, index);
    const isGone = index <= state.start && state.last >= index;
    const label = term ? state.texts.at(index - state.last - 1) ?? run.entry(index, term) : '';
    const how = !term ? (isGone ? ' gone' : ' none') : index <= state.commit ? ' committed' : index <= state.durable ? '' : ' volatile';
    // A snapshot keeps the term of its last entry (paper §7).
    const shownTerm = index === state.start ? state.start_term ?? 0 : term;
    const title = isGone ? `snapshot up to entry ${state.start}${state.start_term ? ` of term ${state.start_term}` : ''}` : label;
    set(cell, { class: `cell ${termClass(shownTerm)}${how}${isMarked ? ' marked' : ''}${state.health === 'down' ? ' down' : ''}${term && index <= state.applied ? ' applied' : ''}`, title });
    set(cell.firstChild, { text: shownTerm && run.termName ? compact(shownTerm) : '' });
    set(cell.lastChild, { text: short(run.report ? label : label.split(' ')[0]) });
  }
}

/** Shortens an entry's label to fit a cell. @param {string} text */
function short(text) {
  return text.length > 7 ? `${text.slice(0, 6)}…` : text;
}
