// The table of members with their statistics, and the panel of actions for the selected member.

import { html, set } from '../dom.js';
import { termClass } from '../theme.js';
import { count, duration, hex, of, size } from './bytes.js';
import { choicesFor, askToAdd } from './changes.js';
import { roleOf } from './overview.js';
import { Rows } from './rows.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./cluster.js').Member} Member
 */

/**
 * The tolerance for replication lag, in seconds of writes. Members are polled at slightly different
 * times, so under load a small difference between their indexes is not lag.
 */
const MOMENT_S = 0.3;

/**
 * Formats the number of entries by which a member lags, or returns `no` within the tolerance.
 * @param {Cluster} cluster
 * @param {Member} member
 */
function lagOf(cluster, member) {
  const behind = Math.max(0, ...cluster.members.map((other) => other.commit)) - member.applied;
  return behind <= 2 + (cluster.rate + cluster.znodeRate) * MOMENT_S ? 'no' : of(behind, 'entry', 'entries');
}

/**
 * The table's statistics columns: the heading, the tooltip, and a function that formats a cell.
 * @type {[string, string, (cluster: Cluster, member: Member) => string][]}
 */
const COLUMNS = [
  ['Commit', 'The last entry that a majority has', (_, member) => count(member.commit)],
  ['Behind', 'Entries that others have and this member has not applied', lagOf],
  ['Read', 'How long it took to confirm and answer a read', (_, { readMs }) => (readMs === null ? '–' : duration(readMs))],
  ['Disk', '99 of 100 writes of the log took at most this long', (_, { load }) => (load?.fsyncMs == null ? '–' : Number.isFinite(load.fsyncMs) ? `≤ ${duration(load.fsyncMs)}` : '> 8 s')],
  ['State', 'How much the keys and their history take', (_, member) => size(member.bytes)],
  ['Watches', 'Watches that clients of either protocol have open at this member', (_, { load }) => (load ? count(load.watches) : '–')],
];

export class Members {
  /** @param {Cluster} cluster @param {(id: string | null) => void} choose */
  constructor(cluster, choose) {
    this.cluster = cluster;
    /** @type {string | null} */
    this.chosen = null;
    /** A fingerprint of the panel's content, used to skip needless rebuilds. */
    this.key = '';
    const body = html('tbody');
    this.rows = new Rows(body, (/** @type {Member} */ { id }) => this.row(id, choose));
    this.panel = html('div', { class: 'chosen-member', hidden: true });
    this.add = html('button', { class: 'add', hidden: true, onclick: () => askToAdd(cluster) }, 'Add a member…');
    this.note = html('p', { class: 'quiet' });
    const heads = COLUMNS.map(([name, about]) => html('th', { scope: 'col', title: about }, name));
    this.element = html('section', { class: 'box members', 'aria-labelledby': 'members' },
      html('header', {}, html('h2', { id: 'members' }, 'Members'), this.add),
      html('table', {}, html('thead', {}, html('tr', {}, html('th', { scope: 'col' }, 'Name'), html('th', { scope: 'col' }, 'Role'), ...heads)), body),
      this.panel, this.note);
  }

  /**
   * Creates the table row of a member, and the function that updates it.
   * @param {string} id
   * @param {(id: string | null) => void} choose
   */
  row(id, choose) {
    const button = html('button', { class: 'name', onclick: () => choose(this.chosen === id ? null : id) });
    const role = html('td', { 'data-name': 'Role' });
    const cells = COLUMNS.map(([name]) => html('td', { 'data-name': name }));
    const element = html('tr', {}, html('th', { scope: 'row' }, button), role, ...cells);
    const draw = (/** @type {Member} */ member) => {
      const does = roleOf(this.cluster, member);
      set(element, { class: `${member.isUp ? termClass(member.term) : 't0 silent'}${does === 'leader' ? ' leads' : ''}${id === this.chosen ? ' chosen' : ''}` });
      set(button, { text: member.name, 'aria-expanded': String(id === this.chosen) });
      const priority = !member.isLearner && this.cluster.voters.some((voter) => voter.priority) ? `, priority ${member.priority}` : '';
      set(role, { text: member.isUp && member.term ? `${does}, term ${member.term}${priority}` : does });
      COLUMNS.forEach(([, , value], at) => set(cells[at], { text: member.isUp && member.term ? value(this.cluster, member) : '–' }));
    };
    return { element, draw };
  }

  draw() {
    const { cluster } = this;
    const mayChange = cluster.rights?.isRoot ?? false;
    this.rows.draw(cluster.members.map((member) => [member.id || member.name, member]));
    this.add.hidden = !mayChange || !cluster.leader;
    set(this.note, { text: cluster.rights && !mayChange && cluster.rights.read.length ? 'Only the role root may change members and the leader.' : '' });
    this.drawPanel(mayChange);
  }

  /** Draws the details and the actions of the selected member. @param {boolean} mayChange */
  drawPanel(mayChange) {
    const member = this.cluster.members.find(({ id }) => id && id === this.chosen);
    this.panel.hidden = !member;
    if (!member) {
      this.key = '';
      return;
    }
    const choices = mayChange ? choicesFor(this.cluster, member) : [];
    /** @type {[string, string][]} */
    const facts = [['Id', hex(member.id)], ['For clients', member.places.join(', ') || '–'], ['For members', member.peerURLs.join(', ')]];
    if (!member.isUp) facts.unshift(['No answer', member.why || 'it was not started yet']);
    else if (member.load) facts.push(['Memory', size(member.load.memory)], ['Processor', `${Math.round(member.load.processor * 100)} %`]);
    const key = JSON.stringify([facts.map(([name]) => name), member.id, choices.map(([label]) => label)]);
    if (key !== this.key) {
      this.key = key;
      this.values = facts.map(() => html('dd'));
      this.panel.replaceChildren(html('h3', {}, member.name), html('dl', {}, ...facts.flatMap(([name], at) => [html('dt', {}, name), /** @type {any} */ (this.values)[at]])),
        html('div', { class: 'choices' }, ...choices.map(([label, act]) => html('button', { onclick: act }, label))));
    }
    facts.forEach(([, value], at) => set(/** @type {any} */ (this.values)[at], { text: value }));
  }
}
