// The view of load, like `tenure top`: rankings of clients, users and prefixes. Each member knows
// only its own clients, so the view asks all of them, and adds up their rates.

import { html, set } from '../dom.js';
import { Refusal, call } from './api.js';
import { Bars, choice, isOnScreen } from './bars.js';
import { bytesOf, count, fromBase64, label, size } from './bytes.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {{member: string, seconds: number, rows: any[], error?: string}} Report A member's load.
 * @typedef {{name: string, field: string, isRate: boolean, format: (it: number) => string}} Measure
 * @typedef {(row: any) => [string, string][]} Grouping A function that returns the name and the
 *   detail of each bar towards which a row counts.
 */

/** The pause between two polls. A member sends no events while it counts its watches. */
const POLL_MS = 5000;
const BARS = 10;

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
 * @returns {[string, import('./bars.js').Bar][]}
 */
function rank(reports, grouping, { field, isRate, format }) {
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
  return sorted.map(([key, { name, detail, sum }]) => [key, { name, detail, amount: format(sum), share: sum / sorted[0][1].sum }]);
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
    const measures = choice('Measure', MEASURES.map(({ name }) => name), (at) => {
      this.measure = MEASURES[at];
      this.drawReports();
    });
    this.notice = html('p', { class: 'quiet hint' });
    this.summary = html('p', { class: 'quiet' });
    this.warning = html('p', { class: 'warning', role: 'status' });
    this.content = html('div', {}, measures, this.summary, this.warning, html('div', { class: 'rankings' }, ...this.rankings.map(({ bars }) => bars.element)));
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
    set(this.warning, { text: missing.length ? `The clients of ${missing.join(', ')} are not counted.` : '' });
    for (const { bars, grouping } of this.rankings) bars.draw(rank(received, grouping, this.measure), BARS);
  }
}
