// The tree view of the keys, with a search field. It highlights keys as they change, and can be
// navigated with the arrow keys.

import { html, set } from '../dom.js';
import { bytesOf, count, of, shown } from './bytes.js';
import { Rows } from './rows.js';
import { SHOWN, list, search } from './tree.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./tree.js').Listing} Listing
 * @typedef {{path: string, name: string, level: number, kind: 'folder' | 'key' | 'more', keys: string}} Line
 *   A visible row of the tree: a directory, a key, or the link that loads more entries.
 */

const TYPING_MS = 200;
/**
 * The minimum time for which changes are batched before the tree is refreshed. The time is longer
 * if listing the keys is slow.
 */
const GATHER_MS = 250;

export class Keys {
  /** @param {Cluster} cluster @param {(key: string) => void} choose @param {() => void} create */
  constructor(cluster, choose, create) {
    this.cluster = cluster;
    this.choose = choose;
    /** @type {string | null} */
    this.chosen = null;
    /** The listings of the expanded directories, by path. @type {Map<string, Listing>} */
    this.open = new Map([['', { entries: [], next: null }]]);
    /** The search results, or null if there is no search. @type {string[] | null} */
    this.found = null;
    /** @type {Line[]} */
    this.lines = [];
    /** The id of the row that receives the focus when the user tabs into the tree. */
    this.current = '';
    /** @type {number | undefined} */
    this.waiting = undefined;
    this.input = html('input', { type: 'search', placeholder: 'Search keys', 'aria-label': 'Search keys', spellcheck: 'false', oninput: () => this.type(), onkeydown: (/** @type {KeyboardEvent} */ event) => this.leaveInput(event) });
    this.create = html('button', { onclick: create, hidden: true }, 'New key…');
    this.tree = html('div', { class: 'tree', role: 'tree', 'aria-label': 'Keys', onkeydown: (/** @type {KeyboardEvent} */ event) => this.press(event) });
    this.rows = new Rows(this.tree, (/** @type {Line} */ line) => this.row(line));
    this.note = html('p', { class: 'quiet', role: 'status' }, 'Looking…');
    this.element = html('section', { class: 'box key-tree', 'aria-labelledby': 'keys' }, html('header', {}, html('h2', { id: 'keys' }, 'Keys'), this.input, this.create), this.tree, this.note);
  }

  /** Creates the element of a row, and the function that updates it. @param {Line} line */
  row({ path, kind }) {
    const [name, keys] = [html('span', { class: 'key name' }), html('span', { class: 'quiet' })];
    const element = html('div', { role: 'treeitem', onclick: () => this.act(path, kind) }, name, keys);
    const draw = (/** @type {Line} */ line) => {
      const isChosen = line.kind === 'key' && line.path === this.chosen;
      set(element, { class: `line is-${line.kind}${isChosen ? ' chosen' : ''}`, 'aria-level': line.level, 'aria-selected': String(isChosen), tabindex: this.current === idOf(line) ? 0 : -1 });
      if (line.kind === 'folder') set(element, { 'aria-expanded': String(this.open.has(line.path)) });
      element.style.setProperty('--level', String(line.level - 1));
      set(name, { text: line.name });
      set(keys, { text: line.keys });
    };
    return { element, draw };
  }

  /**
   * Activates a row: expands or collapses a directory, selects a key, or loads more entries.
   * @param {string} path
   * @param {Line['kind']} kind
   */
  async act(path, kind) {
    this.current = idOf({ path, kind });
    if (kind === 'key') this.choose(path);
    else if (kind === 'folder' && this.open.has(path)) this.open.delete(path);
    else await this.fetch(path, (kind === 'more' ? this.open.get(path)?.entries.length ?? 0 : 0) + SHOWN);
    this.draw();
  }

  /**
   * Fetches up to `wanted` entries of a directory, and marks it as expanded.
   * @param {string} folder
   * @param {number} wanted
   */
  async fetch(folder, wanted) {
    try {
      this.open.set(folder, await list(this.cluster, folder, wanted));
    } catch (error) {
      this.cluster.fail(error);
    }
  }

  /** Fetches all expanded directories again. */
  async refresh() {
    const began = performance.now();
    await Promise.all([...this.open].map(([folder, { entries }]) => this.fetch(folder, Math.max(SHOWN, entries.length))));
    this.draw();
    this.pause = Math.max(GATHER_MS, 5 * (performance.now() - began));
  }

  /**
   * Handles watch events: highlights the changed rows, and schedules a refresh if keys may have
   * been created or deleted.
   * @param {import('./live.js').Change[] | null} changes
   */
  hear(changes) {
    const isOther = !changes || changes.some((change) => change.isNew || change.isDeletion);
    if (isOther && this.waiting === undefined) {
      this.waiting = setTimeout(() => {
        this.waiting = undefined;
        this.refresh();
      }, changes ? this.pause ?? GATHER_MS : 0);
    }
    if (!changes || matchMedia('(prefers-reduced-motion: reduce)').matches) return;
    const changed = new Set(changes.slice(-50).map(({ key }) => this.lineOf(key)));
    for (const id of changed) this.rows.known.get(id)?.element.animate([{ backgroundColor: 'color-mix(in srgb, var(--t1) 22%, transparent)' }, {}], 900);
  }

  /**
   * Returns the id of the row that shows `key`, or else of the innermost visible directory that
   * contains it.
   * @param {string} key
   */
  lineOf(key) {
    const lines = this.lines.filter(({ path, kind }) => (kind === 'key' ? path === key : kind === 'folder' && key.startsWith(path)));
    return lines.length ? idOf(lines[lines.length - 1]) : '';
  }

  type() {
    clearTimeout(this.typing);
    this.typing = setTimeout(() => this.seek(this.input.value), TYPING_MS);
  }

  /** Searches for keys that contain `text`. An empty text ends the search. @param {string} text */
  async seek(text) {
    const isWanted = () => text === this.input.value;
    if (text) {
      try {
        const { keys, isWhole } = await search(this.cluster, bytesOf(text), isWanted);
        if (!isWanted()) return;
        this.found = keys;
        this.isWhole = isWhole;
      } catch (error) {
        this.cluster.fail(error);
      }
    } else this.found = null;
    this.draw();
  }

  /**
   * Returns the rows of a directory, including those of its expanded subdirectories.
   * @param {string} folder
   * @param {number} level
   * @returns {Line[]}
   */
  linesIn(folder, level) {
    const { entries, next } = this.open.get(folder) ?? { entries: [], next: null };
    const lines = entries.flatMap(({ path, name, isFolder, keys, isWhole }) => {
      /** @type {Line} */
      const line = { path, name: shown(name), level, kind: isFolder ? 'folder' : 'key', keys: isFolder ? `${count(keys)}${isWhole ? '' : '+'}` : '' };
      return isFolder && this.open.has(path) ? [line, ...this.linesIn(path, level + 1)] : [line];
    });
    return next === null ? lines : [...lines, { path: folder, name: 'More…', level, kind: 'more', keys: '' }];
  }

  draw() {
    const { rights } = this.cluster;
    this.lines = this.found?.map((path) => ({ path, name: shown(path), level: 1, kind: 'key', keys: '' })) ?? this.linesIn('', 1);
    if (!this.lines.some((line) => idOf(line) === this.current)) this.current = this.lines.length ? idOf(this.lines[0]) : '';
    this.rows.draw(this.lines.map((line) => [idOf(line), line]));
    this.create.hidden = !rights?.write.length || !this.cluster.leader;
    const found = this.found && `${of(this.found.length, 'key')} found${this.isWhole ? '' : ', and there may be more'}.`;
    const none = !this.cluster.leader ? 'Keys are read again when there is a leader.' : rights?.read.length && !this.lines.length ? 'No keys yet.' : '';
    set(this.note, { text: [found ?? none, rights?.why].filter(Boolean).join(' ') });
  }

  /**
   * Handles a key press in the search field: Down and Enter focus the tree, and Escape clears the
   * search.
   * @param {KeyboardEvent} event
   */
  leaveInput(event) {
    if (event.key === 'ArrowDown' || event.key === 'Enter') this.focus(this.lines[0]);
    else if (event.key === 'Escape') {
      this.input.value = '';
      this.seek('');
    } else return;
    event.preventDefault();
  }

  /** @param {Line | undefined} line */
  focus(line) {
    if (!line) return;
    this.current = idOf(line);
    this.draw();
    this.rows.known.get(this.current)?.element.focus();
  }

  /**
   * Handles a key press in the tree, with the usual key bindings of a tree view.
   * @param {KeyboardEvent} event
   */
  press(event) {
    const at = this.lines.findIndex((line) => idOf(line) === this.current);
    const line = this.lines[at];
    if (!line || event.ctrlKey || event.metaKey || event.altKey) return;
    const isOpen = line.kind === 'folder' && this.open.has(line.path);
    if (event.key === 'ArrowDown') this.focus(this.lines[at + 1]);
    else if (event.key === 'ArrowUp') this.focus(this.lines[at - 1]);
    else if (event.key === 'Home') this.focus(this.lines[0]);
    else if (event.key === 'End') this.focus(this.lines.at(-1));
    else if (event.key === 'ArrowRight' && isOpen) this.focus(this.lines[at + 1]);
    else if (event.key === 'ArrowLeft' && !isOpen) this.focus(this.lines.slice(0, at).findLast((above) => above.level < line.level));
    else if (event.key === 'Enter' || event.key === ' ' || (line.kind === 'folder' && /Arrow(Left|Right)/.test(event.key))) this.act(line.path, line.kind);
    else return;
    event.preventDefault();
  }
}

/** @param {{path: string, kind: Line['kind']}} line */
const idOf = ({ path, kind }) => `${kind} ${path}`;
