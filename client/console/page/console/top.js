// The view of load, like `tenure top`: rankings of clients, users and prefixes. Each member knows
// only its own clients, so the view asks all of them, and adds up their rates. A click on a row
// narrows all rankings to it.

import { html, set } from '../dom.js';
import { Refusal, call } from './api.js';
import { Bars, choice, isOnScreen } from './bars.js';
import { bytesOf, count, fromBase64, label, size, sizeOfLimit } from './bytes.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {{member: string, seconds: number, rows: any[], error?: string}} Report A member's load.
 * @typedef {{name: string, field: string, isRate: boolean, format: (it: number) => string}} Measure
 * @typedef {(row: any) => [string, string][]} Grouping A function that returns the name and the
 *   detail of each bar towards which a row counts.
 * @typedef {{name: string, detail: string}} Filter The bar to which the rankings are narrowed.
 */

/** The pause between two polls. A member sends no events while it counts its watches. */
const POLL_MS = 5000;
const BARS = 10;
/** The used share of a write rate from which it is highlighted. */
const NEARLY_LIMITED = 0.8;

const rate = (/** @type {number} */ value) => `${value < 10 ? value.toFixed(2) : count(value)}/s`;
const byteRate = (/** @type {number} */ value) => `${size(Math.ceil(value))}/s`;

/** @type {Measure[]} */
const MEASURES = [
  { name: 'Requests', field: 'requests', isRate: true, format: rate },
  { name: 'Writes', field: 'writes', isRate: true, format: rate },
  { name: 'Refused', field: 'refused', isRate: true, format: rate },
  { name: 'Received', field: 'received_bytes', isRate: true, format: byteRate },
  { name: 'Sent', field: 'sent_bytes', isRate: true, format: byteRate },
  { name: 'Watches', field: 'watches', isRate: false, format: count },
  { name: 'Leases', field: 'leases', isRate: false, format: count },
];

/** @type {Record<string, Grouping>} */
const GROUPINGS = {
  Clients: ({ client: { address = '', protocol = '', user = '' } = {} }) => {
    // An IPv6 address has brackets only if it has a port.
    const host = address.replace(/^(?:\[(.*)\]|([^:]*)):\d+$/, '$1$2');
    return [[host || '(others)', user ? `${protocol} · ${label(bytesOf(user))}` : protocol]];
  },
  Users: ({ client: { user = '' } = {} }) => [[label(bytesOf(user)), user ? '' : 'without a user']],
  // A prefix includes the load on the prefixes below it.
  Prefixes: (row) => {
    const prefix = fromBase64(row.prefix);
    if (prefix === '\0') return [['', 'ranges from the first key']];
    const levels = prefix.match(/^\/?[^/]*\/|[^/]*\/|[^/]+/g) ?? [];
    return levels.map((_, at) => [label(levels.slice(0, at + 1).join('')), '']);
  },
};

/**
 * Sums a measure over all members, and returns the bars, longest first.
 * @param {Report[]} reports
 * @param {Grouping} grouping
 * @param {Measure} measure
 * @param {(filter: Filter) => void} narrow
 * @returns {[string, import('./bars.js').Bar][]}
 */
function rank(reports, grouping, { field, isRate, format }, narrow) {
  /** @type {Map<string, {name: string, detail: string, sum: number}>} */
  const totals = new Map();
  for (const { rows, seconds } of reports) {
    for (const row of rows.filter((row) => Number(row[field]))) {
      for (const [name, detail] of grouping(row)) {
        const key = `${name}\n${detail}`;
        totals.set(key, { name, detail, sum: (totals.get(key)?.sum ?? 0) + Number(row[field]) / (isRate ? seconds : 1) });
      }
    }
  }
  const sorted = [...totals].sort(([, a], [, b]) => b.sum - a.sum);
  return sorted.map(([key, { name, detail, sum }]) => [key, { name, detail, amount: format(sum), share: sum / sorted[0][1].sum, open: name ? () => narrow({ name, detail }) : undefined }]);
}

/**
 * Returns the bar of a user's write rate. A rate applies at each member, so the busiest one counts.
 * @param {Report[]} reports
 * @param {any} quota
 * @returns {import('./bars.js').Bar}
 */
function rateBar(reports, { name, max_count, max_bytes }) {
  const user = fromBase64(name);
  // A ZooKeeper client may have several identities.
  const isOwn = (/** @type {any} */ row) => Number(row.writes) > 0 && bytesOf(row.client?.user ?? '').split(' + ').includes(user);
  const busiest = (/** @type {string} */ field) => Math.max(0, ...reports.map(({ rows, seconds }) => rows.filter(isOwn).reduce((sum, row) => sum + Number(row[field] ?? 0), 0) / seconds));
  const writes = busiest('writes');
  const bytes = busiest('received_bytes');
  const limits = [
    ...(max_count ? [{ share: writes / max_count, text: `${count(writes)} of ${count(Number(max_count))} writes/s` }] : []),
    ...(max_bytes ? [{ share: bytes / max_bytes, text: `${sizeOfLimit(bytes, Number(max_bytes))}/s` }] : []),
  ];
  const share = Math.max(...limits.map((it) => it.share));
  return { name: label(user), detail: '', amount: limits.map(({ text }) => text).join(' · '), share, isAlarming: share >= NEARLY_LIMITED };
}

/** @param {import('./cluster.js').Member} member @returns {Promise<Report>} */
async function reportOf({ name, places, isUp }) {
  const empty = { member: name, seconds: 0, rows: [] };
  if (isUp === false) return { ...empty, error: 'unreachable' };
  try {
    const { rows = [], window_ms = 0 } = await call(places[0], '/v3/tenure/load');
    return { member: name, seconds: Math.max(1, Number(window_ms) / 1000), rows };
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return { ...empty, error: error.isSilence ? 'unreachable' : error.message };
  }
}

export class Top {
  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.cluster = cluster;
    /** @type {Report[]} */
    this.reports = [];
    this.measure = MEASURES[0];
    this.dueAt = 0;
    this.rankings = Object.entries(GROUPINGS).map(([title, grouping]) => ({ bars: new Bars(title), grouping }));
    /** @type {Map<Grouping, Filter>} */
    this.filters = new Map();
    this.narrowing = html('div', { class: 'views', role: 'group', 'aria-label': 'Filters', tabindex: -1 });
    /** The write rates of users. @type {any[]} */
    this.quotas = [];
    this.rates = new Bars('Write rates at the busiest member');
    this.rates.element.className = 'rates';
    this.rates.element.hidden = true;
    const measures = choice('Measure', MEASURES.map(({ name }) => name), (at) => {
      this.measure = MEASURES[at];
      this.drawReports();
    });
    this.notice = html('p', { class: 'quiet hint' });
    this.summary = html('p', { class: 'quiet' });
    this.warning = html('p', { class: 'warning', role: 'status' });
    this.content = html('div', {}, html('div', { class: 'toolbar' }, measures, this.narrowing), this.summary, this.warning, html('div', { class: 'rankings' }, ...this.rankings.map(({ bars }) => bars.element)), this.rates.element);
    this.element = html('section', { class: 'box load', 'aria-label': 'Load' }, html('h2', {}, 'Load'), this.notice, this.content);
  }

  /** The reason why the view cannot be shown; empty if it can. */
  get obstacle() {
    const { version, isTenure, rights } = this.cluster;
    if (!version) return 'Waiting for a member…';
    if (!isTenure) return 'etcd does not report the load of its clients.';
    return rights?.isRoot ? '' : 'Only a user with the role root may see the load.';
  }

  /** Asks all members, if the view is on the screen and a poll is due. */
  async poll() {
    if (this.obstacle || performance.now() < this.dueAt || !isOnScreen(this.element)) return;
    this.reports = await Promise.all(this.cluster.members.map(reportOf));
    this.dueAt = performance.now() + POLL_MS;
    this.drawReports();
    // Unlike the load, the write rates need a quorum.
    if (!this.cluster.leader) return;
    const { quotas = [] } = await call(this.cluster.at, '/v3/tenure/quota/list');
    this.quotas = quotas.filter((/** @type {any} */ { kind }) => kind === 'USER');
    this.drawReports();
  }

  /**
   * Narrows the rankings to one bar of a grouping, or widens them again.
   * @param {Grouping} grouping
   * @param {Filter | null} filter
   */
  narrow(grouping, filter) {
    if (filter) this.filters.set(grouping, filter);
    else this.filters.delete(grouping);
    this.narrowing.replaceChildren(...[...this.filters].map(([it, { name, detail }]) => html('button', { type: 'button', title: 'Remove this filter', onclick: () => this.narrow(it, null) }, `Only ${`${name} ${detail}`.trim()} ×`)));
    // The button that was pressed may disappear.
    this.narrowing.focus({ preventScroll: true });
    this.drawReports();
  }

  draw() {
    set(this.notice, { text: this.obstacle });
    this.notice.hidden = !this.obstacle;
    this.content.hidden = !this.notice.hidden;
  }

  drawReports() {
    const received = this.reports.filter(({ error }) => error === undefined);
    const missing = this.reports.filter((report) => !received.includes(report)).map(({ member, error }) => `${member} (${error})`);
    const period = this.measure.isRate ? `In the last ${Math.ceil(Math.max(...received.map(({ seconds }) => seconds)))} s` : 'Now';
    set(this.summary, { text: received.length ? `${period}, at ${received.map(({ member }) => member).join(', ')}` : '' });
    const isCoarse = received.some(({ rows }) => rows.some((row) => row.is_coarse));
    set(this.warning, { text: [
      missing.length ? `The clients of ${missing.join(', ')} are not counted.` : '',
      isCoarse ? 'Some clients have too many prefixes or connections. A part of their load counts only for a shorter prefix, or without their address.' : '',
    ].filter(Boolean).join(' ') });
    const isWanted = (/** @type {any} */ row) => [...this.filters].every(([grouping, filter]) => grouping(row).some(([name, detail]) => name === filter.name && detail === filter.detail));
    const narrowed = received.map((report) => ({ ...report, rows: report.rows.filter(isWanted) }));
    for (const { bars, grouping } of this.rankings) bars.draw(rank(narrowed, grouping, this.measure, (filter) => this.narrow(grouping, filter)), BARS);
    const rates = this.quotas.map((quota) => rateBar(received, quota)).sort((a, b) => b.share - a.share);
    this.rates.element.hidden = !rates.length;
    this.rates.draw(rates.map((bar) => [bar.name, bar]), BARS);
  }
}
