// The view of the logs: a row of entries for each member, coloured by term. All rows show the same
// range of indexes.

import { html, set } from './dom.js';
import { termAt } from './recording.js';
import { termClass } from './theme.js';

/** @typedef {import('./player.js').Player} Player */

/** The width of a cell in CSS pixels: with the entry's content, and with only its term. */
const [CELL, TIGHT_CELL] = [46, 27];
const NAMES = 34;
const MANY_TERMS = 4;

export class Logs {
  /** @param {Player} player */
  constructor(player) {
    this.player = player;
    this.grid = html('div', { class: 'logs', role: 'img' });
    this.element = html('section', { class: 'box logs-box' }, html('h2', {}, 'Logs'), this.grid, html('p', { class: 'legend' },
      html('span', { class: 'cell t1 committed' }), 'committed ', html('span', { class: 'cell t1' }), 'on its disk ', html('span', { class: 'cell t1 volatile' }), 'in memory only'));
    // Hide the box if no member ever has an entry, as in protocols that only elect a leader.
    this.element.hidden = player.run.tracks.every((track) => track.every(({ state }) => !state.last));
    this.columns = 0;
    /** @type {any[][]} */
    this.rows = [];
    new ResizeObserver(([entry]) => {
      const room = entry.contentRect.width - NAMES;
      const ends = player.run.tracks.map((track) => track.at(-1)?.state);
      const longest = Math.max(...ends.map((state) => state?.last ?? 0));
      const wide = Math.floor(room / CELL);
      // In a run with many terms, showing more entries matters more than showing their content.
      const isTight = wide < longest && ends.some((state) => (state?.term ?? 0) > MANY_TERMS);
      const columns = Math.max(4, isTight ? Math.min(longest, Math.floor(room / TIGHT_CELL)) : Math.min(wide, 24));
      this.grid.classList.toggle('tight', isTight);
      if (columns !== this.columns) this.build(columns);
    }).observe(this.grid);
  }

  /** Rebuilds the grid with this number of entries per row. @param {number} columns */
  build(columns) {
    this.columns = columns;
    this.grid.style.gridTemplateColumns = `${NAMES}px repeat(${columns}, minmax(0, 1fr))`;
    const cells = (/** @type {string} */ name) => Array.from({ length: columns }, () => html('span', { class: name }, html('b'), html('i')));
    this.heads = Array.from({ length: columns }, () => html('span', { class: 'head' }));
    this.rows = Array.from({ length: this.player.run.machines }, () => cells('cell'));
    const rows = this.rows.flatMap((row, machine) => [html('span', { class: 'who' }, `n${machine + 1}`), ...row]);
    this.grid.replaceChildren(html('span'), ...this.heads, ...rows);
    this.player.draw();
  }

  draw() {
    const { run, t } = this.player;
    const states = this.rows.map((_, machine) => run.stateAt(machine, t));
    const last = Math.max(0, ...states.map((state) => state.last));
    const first = Math.max(1, last - this.columns + 1);
    this.heads?.forEach((head, column) => set(head, { text: String(first + column) }));
    states.forEach((state, machine) => this.rows[machine].forEach((cell, column) => {
      const index = first + column;
      const term = termAt(state, index);
      const isGone = index <= state.start && state.last >= index;
      const how = !term ? (isGone ? ' gone' : ' none') : index <= state.commit ? ' committed' : index <= state.durable ? '' : ' volatile';
      set(cell, { class: `cell ${termClass(term)}${how}${state.health === 'down' ? ' down' : ''}${term && index <= state.applied ? ' applied' : ''}` });
      set(cell.firstChild, { text: term && run.termName ? String(term) : isGone ? '·' : '' });
      set(cell.lastChild, { text: term ? short(state.texts[index - 1] ?? run.entry(index, term)) : '' });
    }));
    set(this.grid, { 'aria-label': states.map((state, machine) => `n${machine + 1}: ${state.last} entries, ${state.commit} committed`).join('; ') });
  }
}

/** Returns the first word of an entry's label, shortened to fit a cell. @param {string} text */
function short(text) {
  const word = text.split(' ')[0];
  return word.length > 7 ? `${word.slice(0, 6)}…` : word;
}
