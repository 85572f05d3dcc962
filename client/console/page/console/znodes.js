// A read-only browser for ZooKeeper znodes. It shows one znode at a time, with its data, its Stat
// and its children.

import { html, set } from '../dom.js';
import { znode } from './api.js';
import { count, of, size } from './bytes.js';

/** @typedef {import('./cluster.js').Cluster} Cluster */

export class Znodes {
  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.cluster = cluster;
    this.summary = html('p', { class: 'quiet' });
    this.content = html('div', {});
    this.element = html('section', { class: 'box znodes', 'aria-label': 'Znodes', hidden: '' }, html('h2', {}, 'Znodes'), this.summary, this.content);
    this.path = '';
  }

  draw() {
    const { tree } = this.cluster;
    this.element.hidden = !tree?.znodes;
    if (!tree?.znodes) return;
    set(this.summary, { text: `${count(tree.znodes)} znodes, ${count(tree.ephemerals)} ephemeral · ${of(tree.sessions, 'session')} · ${size(tree.size_bytes)}` });
    if (!this.path) this.content.replaceChildren(this.link((this.path = '/'), 'Browse'));
  }

  /**
   * Creates a button that navigates to the znode at `path`.
   * @param {string} path
   * @param {string} name
   */
  link(path, name) {
    const button = html('button', { type: 'button' }, name);
    button.addEventListener('click', () => this.show(path).catch((error) => this.content.replaceChildren(html('p', { role: 'alert' }, error.message), this.link('/', '/'))));
    return button;
  }

  /** Fetches and displays the znode at `path`. @param {string} path */
  async show(path) {
    this.path = path;
    const found = await znode(path);
    if (path !== this.path) return;
    const names = path.split('/').filter(Boolean);
    const ancestors = names.map((name, at) => this.link(`/${names.slice(0, at + 1).join('/')}`, name));
    const way = html('nav', { 'aria-label': 'Path' }, this.link('/', '/'), ...ancestors);
    if (found.error) return this.content.replaceChildren(way, html('p', { role: 'alert' }, found.error));
    const children = found.children.map((/** @type {string} */ name) => this.link(`${path.replace(/\/$/, '')}/${name}`, name));
    const more = found.more ? html('p', { class: 'quiet' }, `and ${count(found.more)} more`) : '';
    this.content.replaceChildren(way, html('pre', { 'aria-label': 'Data' }, found.data), html('p', { class: 'quiet' }, found.stat.replaceAll('\n', ' · ')), html('nav', { 'aria-label': 'Children' }, ...children), more);
  }
}
