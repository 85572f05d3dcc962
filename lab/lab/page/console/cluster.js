// What is known of the members. Each is asked by itself, every second, so one that does not answer
// delays no other.

import { Gone, Refusal, call, session, timed } from './api.js';
import { hex } from './bytes.js';
import { load, parse } from './metrics.js';
import { rightsOf } from './rights.js';

/**
 * @typedef {import('./metrics.js').Load} Load
 * @typedef {import('./rights.js').Rights} Rights
 *
 * @typedef {object} Member
 * @property {string} id In decimal; empty for an endpoint of which nothing is known.
 * @property {string} name
 * @property {string[]} peerURLs
 * @property {string[]} places Where it may be asked; the first that answers is kept.
 * @property {boolean} isLearner
 * @property {boolean | null} isUp Null until it was asked.
 * @property {string} why Why it does not answer.
 * @property {number} term
 * @property {string} leader The id of the leader that it knows; '0' without one.
 * @property {number} commit
 * @property {number} applied
 * @property {number} bytes How large its state is.
 * @property {number} quota
 * @property {string[]} errors
 * @property {number | null} readMs How long a confirmed read took.
 * @property {Load | null} load
 *
 * @typedef {{at: Date, text: string, kind: 'leader' | 'change' | 'fault' | 'healed'}} Moment
 * @typedef {{at: number, revision: number}} Point
 */

const STATUS_MS = 1000;
/** While there is no leader, the next one is looked for more often. */
const ELECTION_MS = 250;
/** How often is tried whether the console's server has come back. */
const GONE_MS = 3000;
const LIST_MS = 5000;
const METRICS_MS = 3000;
const RIGHTS_MS = 30_000;
/** How many seconds the curve shows, and how many moments are kept. */
const POINTS = 120;
const MOMENTS = 30;

/** @type {Omit<Member, 'id' | 'name' | 'peerURLs' | 'places' | 'isLearner'>} */
const UNKNOWN = { isUp: null, why: '', term: 0, leader: '0', commit: 0, applied: 0, bytes: 0, quota: 0, errors: [], readMs: null, load: null };

/** An address without its scheme. @param {string} url */
const bare = (url) => url.replace(/^\w+:\/\//, '').replace(/\/$/, '');

export class Cluster {
  /** @param {() => void} onchange */
  constructor(onchange) {
    this.onchange = onchange;
    /** @type {string[]} */
    this.endpoints = [];
    /** @type {Member[]} */
    this.members = [];
    /** @type {Rights | null} */
    this.rights = null;
    /** Why nothing at all can be shown. */
    this.problem = '';
    /** Tenure's version, if it is no etcd. */
    this.version = '';
    this.isTenure = false;
    /** @type {Moment[]} */
    this.moments = [];
    /** @type {Point[]} */
    this.points = [];
    this.revision = 0;
    /** Which leader, in which term, was told last. */
    this.told = '';
    /** @type {Map<string, import('./metrics.js').Sample>} */
    this.samples = new Map();
    /** What is being asked. */
    this.asking = new Set();
  }

  async start() {
    const { endpoints, user } = await session();
    this.user = user;
    this.endpoints = endpoints;
    this.members = endpoints.map((at) => ({ ...UNKNOWN, id: '', name: bare(at), peerURLs: [], places: [at], isLearner: false }));
    this.repeat(LIST_MS, () => this.list());
    this.repeat(METRICS_MS, () => this.each('metrics', (member) => this.measure(member)));
    this.repeat(() => (this.rights ? RIGHTS_MS : STATUS_MS), () => this.readPermissions());
    this.repeat(() => (this.leader ? STATUS_MS : ELECTION_MS), () => {
      this.each('read', (member) => this.read(member));
      this.each('status', (member) => this.look(member));
    });
  }

  /** Does something now, and again and again, but not behind other tabs. @param {number | (() => number)} ms @param {() => any} act */
  async repeat(ms, act) {
    for (;;) {
      if (!document.hidden) {
        try {
          await act();
        } catch (error) {
          this.fail(error);
        }
      }
      await new Promise((wake) => setTimeout(wake, this.problem ? GONE_MS : typeof ms === 'number' ? ms : ms()));
    }
  }

  /** Asks every member that has answered the last question of this kind. @param {string} what @param {(member: Member) => Promise<void>} ask */
  each(what, ask) {
    for (const member of this.members) {
      const key = `${what} ${member.id} ${member.places[0]}`;
      if (this.asking.has(key) || !member.places.length) continue;
      this.asking.add(key);
      ask(member).catch((error) => this.fail(error)).finally(() => this.asking.delete(key));
    }
  }

  /** @param {any} error */
  fail(error) {
    if (error instanceof Gone) this.problem = error.message;
    else if (!(error instanceof Refusal)) throw error;
    this.onchange();
  }

  /** The leader of the highest term, if it answers. An old one may not know yet that it leads no more. */
  get leader() {
    const term = Math.max(0, ...this.members.filter((member) => member.isUp).map((member) => member.term));
    return this.members.find((member) => member.isUp && member.term === term && member.leader === member.id) ?? null;
  }

  get voters() {
    return this.members.filter((member) => !member.isLearner);
  }

  /** A member that can answer for all: the leader, or else one that is up. */
  get at() {
    return (this.leader ?? this.members.find((member) => member.isUp))?.places[0] ?? this.endpoints[0];
  }

  /** Writes a second, over the last seconds. */
  get rate() {
    const [first, last] = [this.points.at(-6) ?? this.points[0], this.points.at(-1)];
    return first && last && last.at > first.at ? (last.revision - first.revision) / ((last.at - first.at) / 1000) : 0;
  }

  async list() {
    const all = [...new Set([this.at, ...this.endpoints])];
    for (const at of all) {
      try {
        const { members = [] } = await call(at, '/v3/cluster/member/list');
        this.meet(members);
        return;
      } catch (error) {
        if (!(error instanceof Refusal)) throw error;
      }
    }
  }

  /** Takes over the list of members, and keeps what is known of each. @param {any[]} listed */
  meet(listed) {
    const before = this.members.filter((member) => member.id);
    this.members = listed.map(({ ID: id, name = '', peerURLs = [], clientURLs = [], isLearner = false }) => {
      const given = this.endpoints.filter((endpoint) => clientURLs.some((/** @type {string} */ url) => bare(url) === bare(endpoint)));
      const others = clientURLs.filter((/** @type {string} */ url) => !given.some((endpoint) => bare(endpoint) === bare(url)));
      const places = [...given, ...others];
      const known = this.members.find((member) => member.id === id) ?? this.members.find((member) => !member.id && places.includes(member.places[0]));
      // The place that has answered last comes first.
      const isKept = known && known.places.length === places.length && places.every((place) => known.places.includes(place));
      const isUp = places.length ? (known?.isUp ?? null) : false;
      return { ...UNKNOWN, ...known, id, isUp, name: name || bare(peerURLs[0] ?? '?'), peerURLs, isLearner, places: isKept ? known.places : places };
    });
    this.members.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
    const has = (/** @type {Member[]} */ members, /** @type {Member} */ { id }) => members.some((member) => member.id === id);
    if (before.length) this.members.filter((member) => !has(before, member)).forEach(({ name }) => this.tell('change', `${name} was added`));
    before.filter((member) => !has(this.members, member)).forEach(({ name }) => this.tell('change', `${name} is no member any more`));
    this.onchange();
  }

  /** @param {Member} member */
  async look(member) {
    const before = member.isUp;
    try {
      const status = await call(member.places[0], '/v3/maintenance/status');
      const number = (/** @type {string} */ name) => Number(status[name] ?? 0);
      Object.assign(this.now(member), {
        id: status.header.member_id, isUp: true, why: '', term: number('raftTerm'), leader: status.leader ?? '0', commit: number('raftIndex'),
        applied: number('raftAppliedIndex'), bytes: number('dbSizeInUse') || number('dbSize'), quota: number('dbSizeQuota'), errors: status.errors ?? [],
      });
      this.revision = Math.max(this.revision, Number(status.header.revision ?? 0));
      this.problem = '';
      if (before === false) this.tell('healed', `${member.name} answers again`);
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      // One that does not know the user is not down.
      Object.assign(this.now(member), { isUp: !error.isSilence, why: error.message, places: [...member.places.slice(1), member.places[0]] });
      if (before && error.isSilence) this.tell('fault', `${member.name} does not answer`);
    }
    this.follow();
  }

  /** The member as it is in the list now, which may have been fetched since. @param {Member} member */
  now(member) {
    return this.members.find((other) => other === member || (member.id && other.id === member.id)) ?? member;
  }

  /** Tells of a new leader, and notes how far the cluster is. */
  follow() {
    const { leader } = this;
    const key = leader ? `${leader.id} ${leader.term}` : '';
    if (leader && key !== this.told) {
      this.tell('leader', `${leader.name} leads term ${leader.term}`);
      this.told = key;
    }
    const last = this.points.at(-1);
    if (leader && (!last || Date.now() - last.at > STATUS_MS * 0.9)) {
      this.points = [...this.points, { at: Date.now(), revision: this.revision }].slice(-POINTS);
    }
    this.onchange();
  }

  /** A read that a majority confirms. @param {Member} member */
  async read(member) {
    try {
      const { value, ms } = await timed(member.places[0], '/health');
      this.now(member).readMs = value.health === 'true' ? ms : null;
    } catch (error) {
      this.now(member).readMs = null;
      throw error;
    }
  }

  /** @param {Member} member */
  async measure(member) {
    const { value } = await timed(member.places[0], '/metrics');
    const sample = parse(String(value), Date.now());
    const now = this.now(member);
    const seen = load(this.samples.get(member.places[0]) ?? null, sample);
    // Without writes, the last ones tell how the disk is.
    now.load = { ...seen, fsyncMs: seen.fsyncMs ?? now.load?.fsyncMs ?? null };
    this.samples.set(member.places[0], sample);
    this.onchange();
  }

  async readPermissions() {
    const { at } = this;
    this.rights = await rightsOf(at, this.user ?? null);
    const { value } = await timed(at, '/version');
    this.isTenure = 'tenure' in value;
    this.version = this.isTenure ? `Tenure ${value.tenure}` : `etcd ${value.etcdserver}`;
    this.onchange();
  }

  /** @param {Moment['kind']} kind @param {string} text */
  tell(kind, text) {
    this.moments = [{ at: new Date(), kind, text }, ...this.moments].slice(0, MOMENTS);
  }
}

/** How a member is called in words. @param {Cluster} cluster @param {string} id */
export const nameOf = (cluster, id) => cluster.members.find((member) => member.id === id)?.name ?? hex(id);
