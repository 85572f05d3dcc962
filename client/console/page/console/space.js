// The view of space, like `tenure du`: an icicle chart of the largest prefixes, and their quotas.
// Each column is a level, and a tile's height is its share of the bytes.
//
// A report makes a member scan its state. So the view asks for one when it first comes on the
// screen, and then only after a click.

import { html, set } from '../dom.js';
import { Gone, Refusal, call } from './api.js';
import { Bars, choice, isOnScreen, percent } from './bars.js';
import { count, endOf, fromBase64, label, of, size, sizeOfLimit, toBase64 } from './bytes.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./bars.js').Bar} Bar
 *
 * @typedef {object} Entry The size of a prefix or key, including everything below it.
 * @property {string} path
 * @property {string} name The part of the path after the parent's.
 * @property {number} keys
 * @property {number} live The bytes of the current keys.
 * @property {number} bytes The live and the historical bytes.
 * @property {boolean} isLowerBound
 * @property {Entry[]} children The largest entries below this one, largest first.
 */

const DEPTH = 3;
const ENTRIES = 500;
const BARS = 8;
const QUOTAS = 5;
/** The share of the chart's height below which tiles are merged, and which a label needs. */
const MIN_TILE = 0.01;
const MIN_LABEL = 0.045;
/** The used share of a quota from which it is highlighted, as in the packaged alert. */
const NEARLY_FULL = 0.8;

/** The two data sets, with their field in a report and their kind of quota. */
const KINDS = [
  { name: 'Keys', field: 'keys', noun: 'key', quota: 'PREFIX', hasHistory: true },
  { name: 'Znodes', field: 'znodes', noun: 'znode', quota: 'SUBTREE', hasHistory: false },
];

/**
 * Builds a tree from the rows of a report, which are in preorder. Returns its root.
 * @param {string} prefix
 * @param {any[]} rows
 */
function treeOf(prefix, rows) {
  /** @type {Entry[]} */
  const latest = [];
  for (const { name, depth = 0, keys = 0, live_bytes = 0, history_bytes = 0, is_lower_bound = false } of rows) {
    const path = prefix + fromBase64(name);
    const parent = latest[depth - 1];
    const live = Number(live_bytes);
    latest[depth] = { path, name: path.slice(parent?.path.length), keys: Number(keys), live, bytes: live + Number(history_bytes), isLowerBound: is_lower_bound, children: [] };
    parent?.children.push(latest[depth]);
  }
  return latest[0];
}

/**
 * Returns the number of levels with tiles below `entry`.
 * @param {Entry} entry
 * @param {number} total
 * @returns {number}
 */
const levelsOf = (entry, total) => Math.max(0, ...tiled(entry, total).map((child) => 1 + levelsOf(child, total)));

/** Returns the children that get a tile. @param {Entry} entry @param {number} total */
const tiled = (entry, total) => entry.children.filter(({ bytes }) => bytes >= total * MIN_TILE);

/** @param {Entry} entry */
const sizeOf = ({ bytes, isLowerBound }) => `${isLowerBound ? '≥ ' : ''}${size(bytes)}`;

/**
 * Returns the bar of a quota, which shows the limit that is closest to being reached.
 * @param {any} quota
 * @param {string} noun
 * @returns {Bar}
 */
function quotaBar({ name, count: keys = 0, bytes = 0, max_count, max_bytes }, noun) {
  const share = (/** @type {string} */ used, /** @type {string} */ max) => (max === undefined ? -1 : Number(max) ? Number(used) / Number(max) : 1);
  const [fullest] = [
    { share: share(bytes, max_bytes), amount: sizeOfLimit(Number(bytes), Number(max_bytes)) },
    { share: share(keys, max_count), amount: `${count(Number(keys))} of ${of(Number(max_count), noun)}` },
  ].sort((a, b) => b.share - a.share);
  return { ...fullest, name: label(fromBase64(name)), detail: '', isAlarming: fullest.share >= NEARLY_FULL };
}

export class Space {
  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.cluster = cluster;
    this.kind = KINDS[0];
    this.prefix = '';
    /** The number of reports that were asked for. Only the last one is drawn. */
    this.requests = 0;
    this.kinds = choice('Data', KINDS.map(({ name }) => name), (at) => {
      this.kind = KINDS[at];
      this.show(this.roots[0]);
    });
    const refresh = html('button', { type: 'button', onclick: () => this.show(this.prefix) }, 'Refresh');
    this.path = html('nav', { class: 'views', 'aria-label': 'Prefix', tabindex: -1 });
    this.notice = html('p', { class: 'quiet hint' });
    this.summary = html('p', { class: 'quiet', role: 'status' });
    this.warning = html('p', { class: 'warning', role: 'status' });
    this.chart = html('div', { class: 'icicle', 'aria-hidden': 'true' });
    this.legend = html('p', { class: 'legend' }, html('i', { class: 't1' }), 'live', html('i', { class: 't2' }), 'history, which a compaction frees');
    this.figure = html('div', {}, this.chart, this.legend);
    this.largest = new Bars('Largest');
    this.quotas = new Bars('Quotas');
    this.report = html('div', { class: 'usage', hidden: true }, this.figure, html('div', {}, this.largest.element, this.quotas.element));
    this.content = html('div', {}, html('div', { class: 'toolbar' }, this.kinds, html('div', { class: 'views' }, refresh)), this.path, this.summary, this.warning, this.report);
    this.element = html('section', { class: 'box space', 'aria-label': 'Space' }, html('h2', {}, 'Space'), this.notice, this.content);
  }

  /** The prefixes that the user may read completely. The empty one stands for all keys. */
  get roots() {
    return (this.cluster.rights?.read ?? []).flatMap(({ from, to }) => {
      const prefix = from === '\0' ? '' : from;
      const end = endOf(prefix);
      return to === null || (end !== null && end <= to) ? [prefix] : [];
    });
  }

  /** The reason why the view cannot be shown; empty if it can. */
  get obstacle() {
    if (!this.cluster.version) return 'Waiting for a member…';
    if (!this.cluster.isTenure) return 'etcd does not report sizes by prefix. “tenure du” computes them by downloading all keys and their history.';
    return this.roots.length ? '' : 'You need the permission to read a whole prefix to see its size.';
  }

  /** Fetches the first report, once the view is on the screen. */
  async poll() {
    if (!this.requests && !this.obstacle && isOnScreen(this.element)) await this.show(this.roots[0]);
  }

  draw() {
    set(this.notice, { text: this.obstacle });
    this.notice.hidden = !this.obstacle;
    this.content.hidden = !this.notice.hidden;
    this.kinds.hidden = !this.cluster.rights?.isRoot;
  }

  /** Fetches and draws the report of a prefix. @param {string} prefix */
  async show(prefix) {
    const request = ++this.requests;
    const { at } = this.cluster;
    this.prefix = prefix;
    this.drawPath();
    set(this.summary, { text: 'Scanning…' });
    try {
      const [usage, { quotas = [], error }] = await Promise.all([
        call(at, '/v3/tenure/usage', { prefix: toBase64(prefix), depth: DEPTH, limit: ENTRIES }),
        // Unlike the sizes, the quotas need a quorum.
        this.cluster.leader ? call(at, '/v3/tenure/quota/list').catch((error) => ({ error: error.message })) : { error: 'there is no leader' },
      ]);
      if (request !== this.requests) return;
      set(this.warning, { text: error ? `Cannot list the quotas: ${error}.` : '' });
      this.drawUsage(treeOf(prefix, usage[this.kind.field] ?? [{}]));
      this.drawQuotas(quotas);
    } catch (error) {
      if (!(error instanceof Refusal || error instanceof Gone)) throw error;
      if (request !== this.requests) return;
      set(this.summary, { text: '' });
      set(this.warning, { text: `Cannot get the sizes from ${at}: ${error.message}` });
      this.report.hidden = true;
    }
  }

  /** Navigates, and moves the focus off the button that will disappear. @param {string} prefix */
  open(prefix) {
    this.path.focus({ preventScroll: true });
    this.show(prefix);
  }

  drawPath() {
    const link = (/** @type {string} */ path, /** @type {string} */ name) => html('button', { type: 'button', class: 'key', 'aria-current': String(path === this.prefix), onclick: () => this.open(path) }, label(name) || 'All');
    this.path.replaceChildren(...this.roots.flatMap((root) => {
      const levels = this.prefix.startsWith(root) ? (this.prefix.slice(root.length).match(/\/*[^/]+\/?|\/+/g) ?? []) : [];
      return [link(root, root), ...levels.map((name, at) => link(root + levels.slice(0, at + 1).join(''), name))];
    }));
  }

  /** @param {Entry} root */
  drawUsage(root) {
    const { noun, hasHistory } = this.kind;
    set(this.summary, { text: root.bytes ? `${this.describe(root)} · as of ${new Date().toLocaleTimeString('en-GB')}` : `There are no ${noun}s${root.path ? ' with this prefix' : ''}.` });
    this.report.hidden = false;
    this.figure.hidden = this.largest.element.hidden = !root.children.length;
    this.legend.hidden = !hasHistory;
    this.chart.style.setProperty('--levels', String(Math.max(1, levelsOf(root, root.bytes))));
    this.chart.replaceChildren(...this.tiles(root, root.bytes, 0, 0));
    this.largest.draw(root.children.map((entry) => [entry.path, {
      name: label(entry.name), detail: of(entry.keys, noun), amount: sizeOf(entry), share: entry.bytes / root.bytes, live: entry.live / entry.bytes,
      open: entry.path.endsWith('/') ? () => this.open(entry.path) : undefined,
    }]), BARS);
    // The report has only the largest entries, so the number of the others is unknown.
    set(this.largest.note, { text: '' });
  }

  /** Draws the quotas above and below the prefix, fullest first. @param {any[]} quotas */
  drawQuotas(quotas) {
    const relevant = quotas.filter(({ kind = 'PREFIX', name, max_count, max_bytes }) => {
      const path = fromBase64(name) + (kind === 'SUBTREE' ? '/' : '');
      return kind === this.kind.quota && (max_count ?? max_bytes) !== undefined && (path.startsWith(this.prefix) || this.prefix.startsWith(path));
    });
    const bars = relevant.map((quota) => quotaBar(quota, this.kind.noun)).sort((a, b) => b.share - a.share);
    this.quotas.element.hidden = !bars.length;
    this.quotas.draw(bars.map((bar) => [bar.name, bar]), QUOTAS);
  }

  /** @param {Entry} entry */
  describe(entry) {
    const keys = of(entry.keys, this.kind.noun);
    return this.kind.hasHistory ? `${sizeOf(entry)}: ${size(entry.live)} in ${keys}, ${size(entry.bytes - entry.live)} of history` : `${sizeOf(entry)} in ${keys}`;
  }

  /**
   * Creates the tiles of all entries below `parent`. Small entries share one tile.
   * @param {Entry} parent
   * @param {number} total The bytes that fill the chart's height.
   * @param {number} level
   * @param {number} offset The bytes above the parent's tile.
   * @returns {HTMLElement[]}
   */
  tiles(parent, total, level, offset) {
    const tile = (/** @type {Entry} */ entry, /** @type {import('../dom.js').Attributes} */ attributes) => {
      const element = html('div', attributes);
      if (entry.bytes >= total * MIN_LABEL) element.append(html('span', { class: 'key' }, label(entry.name)), html('span', {}, sizeOf(entry)));
      const style = { top: percent(offset / total), height: percent(entry.bytes / total), '--level': String(level), '--live': percent(entry.live / entry.bytes) };
      for (const [name, value] of Object.entries(style)) element.style.setProperty(name, value);
      return element;
    };
    const tiles = [];
    const rest = { ...parent, name: 'others' };
    for (const entry of tiled(parent, total)) {
      const link = entry.path.endsWith('/') ? { class: 'directory', onclick: () => this.open(entry.path) } : {};
      tiles.push(tile(entry, { title: `${label(entry.path)}\n${this.describe(entry)}`, ...link }), ...this.tiles(entry, total, level + 1, offset));
      offset += entry.bytes;
      for (const field of /** @type {const} */ (['bytes', 'live', 'keys'])) rest[field] -= entry[field];
    }
    if ((tiles.length || !level) && rest.bytes > 0) tiles.push(tile(rest, { class: 'others', title: this.describe(rest) }));
    return tiles;
  }
}
