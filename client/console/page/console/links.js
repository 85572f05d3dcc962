// The links between the members: a table of their round-trip times, and the list of broken ones.

import { html, set } from '../dom.js';
import { duration, hex } from './bytes.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./cluster.js').Member} Member
 * @typedef {import('./metrics.js').Link} Link
 */

/**
 * Returns the link to `to` as `from` reports it. The last report of an unreachable member is
 * outdated, so it is ignored.
 * @param {Member} from
 * @param {Member} to
 */
const linkOf = (from, to) => (from.isUp && to.id ? from.load?.links.get(hex(to.id)) : undefined);

/** @param {Link | undefined} link */
const isBroken = (link) => Boolean(link?.isRelayed || link?.isDown);

/**
 * Returns each broken direction of a link between two running members. `a` and `b` are the
 * positions of the sender and the receiver in the member list.
 * @param {Cluster} cluster
 */
export function brokenLinks({ members }) {
  return members.flatMap((from, a) => members.flatMap((to, b) => {
    const link = linkOf(from, to);
    return link && to.isUp && isBroken(link) ? [{ a, b, isRelayed: link.isRelayed }] : [];
  }));
}

/** Returns the warnings about broken links. @param {Cluster} cluster */
export function linkWarnings(cluster) {
  const names = cluster.members.map(({ name }) => name);
  return [false, true].flatMap((isRelayed) => {
    const broken = brokenLinks(cluster).filter((link) => link.isRelayed === isRelayed);
    const pairs = broken.flatMap(({ a, b }) => {
      const isMutual = broken.some((back) => back.a === b && back.b === a);
      if (!isMutual) return `from ${names[a]} to ${names[b]}`;
      return a < b ? `between ${names[a]} and ${names[b]}` : [];
    });
    const advice = isRelayed ? ' Another member relays the messages. Repair the network before that member fails too.' : '';
    return pairs.length ? `There is no direct connection ${pairs.join(', or ')}.${advice}` : [];
  });
}

/** Returns the text of a table cell. @param {Link | undefined} link */
function describe(link) {
  const time = link?.ms == null ? '' : duration(link.ms);
  if (link?.isRelayed) return time ? `relayed, ${time}` : 'relayed';
  // etcd goes on recording the last round-trip time of a peer that it cannot reach.
  return link?.isDown ? 'not connected' : time || '–';
}

export class Links {
  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.cluster = cluster;
    /** The names of the members for which the table was built. */
    this.key = '';
    /** The cells, by the position of the reporting member and its peer. @type {HTMLElement[][]} */
    this.cells = [];
    this.table = html('table');
    this.element = html('section', { class: 'box round-trips', 'aria-labelledby': 'round-trips' },
      html('h2', { id: 'round-trips' }, 'Round trips'), this.table);
  }

  draw() {
    const { members } = this.cluster;
    this.element.hidden = members.length < 2;
    this.build(members.map(({ name }) => name));
    members.forEach((from, row) => members.forEach((to, column) => {
      const link = linkOf(from, to);
      if (from !== to) set(this.cells[row][column], { text: describe(link), class: isBroken(link) ? 'broken' : '' });
    }));
  }

  /** Rebuilds the table if the members have changed. @param {string[]} names */
  build(names) {
    const key = JSON.stringify(names);
    if (key === this.key) return;
    this.key = key;
    this.cells = names.map(() => names.map(() => html('td')));
    this.table.replaceChildren(
      html('thead', {}, html('tr', {}, html('th', { scope: 'col' }, 'From'), ...names.map((name) => html('th', { scope: 'col' }, `to ${name}`)))),
      html('tbody', {}, ...names.map((name, row) => html('tr', {}, html('th', { scope: 'row' }, name), ...this.cells[row]))));
  }
}
