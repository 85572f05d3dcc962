// The overview of the cluster: a status headline, warnings, the members on a ring, the write rate,
// and recent events.

import { canvas, html, set } from '../dom.js';
import { Ring } from '../ring.js';
import { colour, termColour } from '../theme.js';
import { count, of, size, sizeOfLimit } from './bytes.js';
import { brokenLinks, linkWarnings } from './links.js';
import { Rows } from './rows.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./cluster.js').Member} Member
 */

/** The maximum length of a name in a member's circle. A longer name is cut at the front. */
const LETTERS = 7;
/** The number of recent events that are shown. */
const SHOWN = 4;

/** An adapter that presents the live cluster to `Ring`, as a run that has a single moment. */
class Living {
  /** @param {Cluster} cluster @param {(id: string) => void} choose */
  constructor(cluster, choose) {
    this.cluster = cluster;
    this.choose = choose;
    this.t = 0;
    /** @type {any} */
    this.selection = null;
    this.run = {
      machines: cluster.members.length, termName: 'term ',
      stateAt: (/** @type {number} */ machine) => stateOf(cluster, cluster.members[machine]),
      cutsAt: () => new Set(brokenLinks(cluster).map(({ a, b }) => `${a}>${b}`)),
    };
  }

  /** @param {any} selection */
  select(selection) {
    if (selection && 'machine' in selection) this.choose(this.cluster.members[selection.machine].id);
  }
}

/**
 * Returns a short label for a member's role or reachability.
 * @param {Cluster} cluster
 * @param {Member} member
 */
export function roleOf(cluster, member) {
  if (member.isUp === null) return '…';
  if (!member.isUp) return member.places.length ? 'unreachable' : 'not started';
  if (!member.term) return 'reachable';
  if (member === cluster.leader) return 'leader';
  if (member.isLearner) return member.isReadReplica ? 'read replica' : 'learner';
  return member.leader === '0' ? 'no leader' : 'follower';
}

/**
 * Converts a member to the state that `Ring` draws.
 * @param {Cluster} cluster
 * @param {Member} member
 */
function stateOf(cluster, member) {
  const does = roleOf(cluster, member);
  const name = member.name.length > LETTERS ? `…${member.name.slice(1 - LETTERS)}` : member.name;
  return { name, does, health: member.isUp ? 'up' : does, role: does === 'leader' ? 'leader' : 'follower', term: member.isUp ? member.term : 0, timer: [0, 0] };
}

/** @param {number} up @param {number} all */
const answering = (up, all) => `${up} of ${of(all, 'member')} ${up === 1 ? 'answers' : 'answer'}`;

/**
 * Returns the headline: the name of the leader, or the reason why there is none.
 * @param {Cluster} cluster
 */
export function sentence(cluster) {
  const { leader, members, voters } = cluster;
  if (leader) return `${leader.name} leads term ${leader.term}`;
  if (!members.length || members.some((member) => member.isUp === null)) return 'Looking at the members…';
  const up = voters.filter((member) => member.isUp).length;
  if (!up) return 'No member answers';
  // A reachable member has no term if it rejects the status request, as it does for an
  // unauthenticated client.
  if (members.every((member) => !member.term)) return 'The members answer, but not to you';
  const majority = Math.floor(voters.length / 2) + 1;
  return up < majority ? `No leader: ${answering(up, voters.length)}, and it takes ${majority}` : 'No leader yet: the members elect one';
}

/**
 * The backup age above which a warning is shown. An idle cluster uploads at least once a minute.
 */
const STALE_BACKUP_SECONDS = 300;

/** The warning for each kind of `tenure_backup_problem`. @type {Record<string, string>} */
const BACKUP_PROBLEMS = {
  unreadable: 'cannot read the continuous backup. All members need the same URL and keys.',
  task: 'has had a failure of its backup task. Its log says why.',
  snapshot: 'cannot upload a snapshot to the continuous backup. Its log says why.',
  replay: 'reports that the last “tenure backup verify” has failed.',
};

/**
 * Returns the lowest backup age of this kind that a reachable member reports, in seconds, or null
 * if no member reports one.
 * @param {Cluster} cluster
 * @param {'backupAge' | 'uploadAge'} kind
 */
function backupAge(cluster, kind = 'backupAge') {
  const ages = cluster.members.flatMap((member) => (member.isUp ? (cluster.samples.get(member.places[0])?.[kind] ?? []) : []));
  return ages.length ? Math.min(...ages) : null;
}

/** @param {number} seconds */
const ago = (seconds) => (seconds < 120 ? `${seconds} s ago` : `${count(Math.round(seconds / 60))} min ago`);

/**
 * Describes the share of the storage quota that the fullest member has used.
 * @param {Cluster} cluster
 */
function storage({ members }) {
  const [fullest] = members.filter(({ isUp, quota }) => isUp && quota > 0).sort((a, b) => b.bytes / b.quota - a.bytes / a.quota);
  return fullest ? `state ${sizeOfLimit(fullest.bytes, fullest.quota)} (${Math.floor((100 * fullest.bytes) / fullest.quota)} %)` : '';
}

/**
 * Returns the warnings to show: the members' alarms and errors, broken links, and backup problems.
 * @param {Cluster} cluster
 */
function warnings(cluster) {
  const errors = new Set(cluster.members.filter((member) => member.isUp).flatMap((member) => member.errors).filter((error) => !/no leader/.test(error)));
  for (const warning of linkWarnings(cluster)) errors.add(warning);
  const age = backupAge(cluster) ?? 0;
  if (age > STALE_BACKUP_SECONDS) errors.add(`The continuous backup ended ${ago(age)}: later writes cannot be restored. The leader's log says why.`);
  for (const member of cluster.members.filter((member) => member.isUp)) {
    for (const kind of cluster.samples.get(member.places[0])?.backupProblems ?? []) {
      errors.add(`${member.name} ${BACKUP_PROBLEMS[kind] ?? `has the backup problem “${kind}”.`}`);
    }
  }
  return [...errors].map((error) => {
    if (/NOSPACE/.test(error)) {
      const fullest = [...cluster.members].sort((a, b) => b.bytes - a.bytes)[0];
      const quota = fullest.quota > 0 ? `, and may take ${size(fullest.quota)}` : '';
      return `There is no space: puts are refused, while reads and deletes go on. The state takes ${size(fullest.bytes)}${quota}. Delete keys and compact, or give it more room.`;
    }
    if (/CORRUPT/.test(error)) return `A member's data differ from the others': ${error}. See “A member with other data” in the manual for operators.`;
    return error;
  });
}

export class Overview {
  /** @param {Cluster} cluster @param {(id: string) => void} choose */
  constructor(cluster, choose) {
    this.cluster = cluster;
    this.choose = choose;
    /** @type {string | null} */
    this.chosen = null;
    this.title = html('h1', { 'aria-live': 'polite' });
    this.about = html('p', { class: 'quiet' });
    this.warning = html('div', { class: 'warning', role: 'alert' });
    this.place = html('div', { class: 'place' });
    this.curve = canvas('Writes a second, over the last two minutes', (context, width, height) => this.plot(context, width, height));
    this.pace = html('span', {});
    this.story = new Rows(html('ol', { class: 'moments' }), (/** @type {import('./cluster.js').Moment} */ moment) => ({
      element: html('li', { class: moment.kind }, html('time', {}, moment.at.toLocaleTimeString('en-GB')), moment.text), draw: () => {},
    }));
    /** @type {Ring | null} */
    this.ring = null;
    this.head = html('header', { class: 'state' }, this.title, this.about, this.warning);
    this.pulse = html('section', { class: 'box pulse', 'aria-label': 'What has happened' },
      html('figure', {}, html('figcaption', {}, this.pace), this.curve.element), this.story.element);
  }

  draw() {
    const { cluster } = this;
    const up = cluster.members.filter((member) => member.isUp).length;
    set(this.title, { text: sentence(cluster) });
    const age = backupAge(cluster);
    const backup = age === null ? '' : `backup uploaded ${ago(backupAge(cluster, 'uploadAge') ?? age)}, verified ${ago(age)}`;
    set(this.about, { text: [answering(up, cluster.members.length), `revision ${count(cluster.revision)}`, storage(cluster), backup, cluster.version].filter(Boolean).join(' · ') });
    set(this.warning, { text: warnings(cluster).join(' ') });
    const { rate, znodeRate } = cluster;
    set(this.pace, { text: `${count(rate + znodeRate)} writes a second${Math.round(znodeRate) ? `, ${count(znodeRate)} to znodes` : ''}` });
    this.story.draw(cluster.moments.slice(0, SHOWN).map((moment) => [`${moment.at.getTime()} ${moment.text}`, moment]));
    this.drawRing();
    this.curve.redraw();
  }

  drawRing() {
    const { cluster } = this;
    if (this.ring?.player.run.machines !== cluster.members.length) {
      const living = new Living(cluster, this.choose);
      this.ring = new Ring(/** @type {any} */ (living));
      // The links cannot be selected, and the table of round trips has their state as text.
      this.ring.element.querySelector('.links')?.setAttribute('aria-hidden', 'true');
      for (const { element } of this.ring.links) element.removeAttribute('tabindex');
      this.place.replaceChildren(this.ring.element);
    }
    const machine = cluster.members.findIndex((member) => member.id === this.chosen);
    this.ring.player.selection = machine < 0 ? null : { machine };
    this.ring.draw();
  }

  /**
   * Draws the chart of the write rate.
   * @param {CanvasRenderingContext2D} context
   * @param {number} width
   * @param {number} height
   */
  plot(context, width, height) {
    const { points, leader } = this.cluster;
    const rates = points.slice(1).map(({ at, revision, znodeRate }, index) => ({ at, rate: znodeRate + ((revision - points[index].revision) * 1000) / (at - points[index].at) }));
    const most = Math.max(10, ...rates.map(({ rate }) => rate));
    const now = points.at(-1)?.at ?? 0;
    const x = (/** @type {number} */ at) => width - ((now - at) / 120_000) * width;
    const y = (/** @type {number} */ rate) => height - 1 - (rate / most) * (height - 4);
    context.strokeStyle = colour('line');
    context.beginPath();
    context.moveTo(0, height - 0.5);
    context.lineTo(width, height - 0.5);
    context.stroke();
    if (!rates.length) return;
    context.beginPath();
    rates.forEach(({ at, rate }, index) => (index ? context.lineTo(x(at), y(rate)) : context.moveTo(x(at), y(rate))));
    context.strokeStyle = termColour(leader?.term ?? 0);
    context.lineWidth = 1.5;
    context.lineJoin = 'round';
    context.stroke();
    context.lineTo(width, height);
    context.lineTo(x(rates[0].at), height);
    context.globalAlpha = 0.12;
    context.fillStyle = context.strokeStyle;
    context.fill();
    context.globalAlpha = 1;
  }
}
