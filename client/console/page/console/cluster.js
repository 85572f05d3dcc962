// The page's model of the cluster. Each member's status is polled every second, independently of
// the others, so an unresponsive member delays no other.

import { Gone, Refusal, call, session, timed } from './api.js';
import { hex } from './bytes.js';
import { load, parse } from './metrics.js';
import { rightsOf } from './rights.js';

/**
 * @typedef {import('./metrics.js').Load} Load
 * @typedef {import('./rights.js').Rights} Rights
 *
 * @typedef {object} Member The last known state of a member.
 * @property {string} id The member id in decimal; empty for an endpoint that is not identified yet.
 * @property {string} name
 * @property {string[]} peerURLs
 * @property {string[]} places The member's client endpoints. Requests use the first one, and a
 *   failed status request moves it to the end.
 * @property {boolean} isLearner
 * @property {boolean} isReadReplica Whether the member is a learner that is never promoted.
 * @property {number} priority The election priority.
 * @property {boolean | null} isUp Whether the member is reachable; null before the first poll.
 * @property {string} why The error message of the last status request; empty if it succeeded.
 * @property {number} term
 * @property {string} leader The id of the leader as this member knows it; '0' if there is none.
 * @property {number} commit
 * @property {number} applied
 * @property {number} bytes The size of the member's state, in bytes.
 * @property {number} quota
 * @property {string[]} errors
 * @property {number | null} readMs The latency of the last linearizable read; null if it failed.
 * @property {Load | null} load
 *
 * @typedef {{at: Date, text: string, kind: 'leader' | 'change' | 'fault' | 'healed'}} Moment An
 *   event in the list of recent events.
 * @typedef {{at: number, revision: number, znodeRate: number}} Point A sample of the cluster's
 *   revision, and of its rate of ZooKeeper writes.
 */

const STATUS_MS = 1000;
/** The polling interval while there is no leader. It is short, so that a new leader shows soon. */
const ELECTION_MS = 250;
/** The retry interval while the console's server is unavailable. */
const GONE_MS = 3000;
const LIST_MS = 5000;
const METRICS_MS = 3000;
const RIGHTS_MS = 30_000;
/** The number of revision samples kept for the write rate chart, at about one per second. */
const POINTS = 120;
/** The number of recent events that are kept. */
const MOMENTS = 30;

/** @type {Omit<Member, 'id' | 'name' | 'peerURLs' | 'places' | 'isLearner'>} */
const UNKNOWN = { isReadReplica: false, priority: 0, isUp: null, why: '', term: 0, leader: '0', commit: 0, applied: 0, bytes: 0, quota: 0, errors: [], readMs: null, load: null };

/** Returns a URL without its scheme and trailing slash. @param {string} url */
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
    /** The error message while the console's server is unavailable; otherwise empty. */
    this.problem = '';
    /** The server's product name and version, for display: `Tenure …` or `etcd …`. */
    this.version = '';
    this.isTenure = false;
    /** @type {Moment[]} */
    this.moments = [];
    /** @type {Point[]} */
    this.points = [];
    this.revision = 0;
    /** The id and term of the last leader that was added to the list of events. */
    this.told = '';
    /** @type {Map<string, import('./metrics.js').Sample>} */
    this.samples = new Map();
    /** The polls in flight, each identified by its kind and its member. */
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

  /**
   * Runs `act` now, and again after each pause of `ms`. Skips it while the tab is hidden.
   * @param {number | (() => number)} ms
   * @param {() => any} act
   */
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

  /**
   * Calls `ask` for every member that has no poll of the kind `what` in flight.
   * @param {string} what
   * @param {(member: Member) => Promise<void>} ask
   */
  each(what, ask) {
    for (const member of this.members) {
      const key = `${what} ${member.id} ${member.places[0]}`;
      if (this.asking.has(key) || !member.places.length) continue;
      this.asking.add(key);
      ask(member).catch((error) => this.fail(error)).finally(() => this.asking.delete(key));
    }
  }

  /**
   * Handles the error of a request: records an unavailable console server, ignores a member's
   * error, and rethrows any other.
   * @param {any} error
   */
  fail(error) {
    if (error instanceof Gone) this.problem = error.message;
    else if (!(error instanceof Refusal)) throw error;
    this.onchange();
  }

  /**
   * The reachable leader of the highest term, or null. Lower terms are ignored, because a deposed
   * leader may still report itself as leader.
   */
  get leader() {
    const term = Math.max(0, ...this.members.filter((member) => member.isUp).map((member) => member.term));
    return this.members.find((member) => member.isUp && member.term === term && member.leader === member.id) ?? null;
  }

  get voters() {
    return this.members.filter((member) => !member.isLearner);
  }

  /** The endpoint for cluster-wide requests: the leader's, or else that of a reachable member. */
  get at() {
    return (this.leader ?? this.members.find((member) => member.isUp))?.places[0] ?? this.endpoints[0];
  }

  /** The write rate in revisions per second, averaged over about five seconds. */
  get rate() {
    const [first, last] = [this.points.at(-6) ?? this.points[0], this.points.at(-1)];
    return first && last && last.at > first.at ? (last.revision - first.revision) / ((last.at - first.at) / 1000) : 0;
  }

  /** The ZooKeeper writes per second, which do not raise the revision. */
  get znodeRate() {
    return this.leader?.load?.znodeRate ?? 0;
  }

  /** The latest `tenure_zookeeper_*` gauges of any member. */
  get tree() {
    return [...this.samples.values()].sort((a, b) => b.at - a.at).at(0)?.tree;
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

  /**
   * Replaces the member list with `listed`, and keeps the known state of each member.
   * @param {any[]} listed
   */
  meet(listed) {
    const before = this.members.filter((member) => member.id);
    this.members = listed.map(({ ID: id, name = '', peerURLs = [], clientURLs = [], isLearner = false }) => {
      const given = this.endpoints.filter((endpoint) => clientURLs.some((/** @type {string} */ url) => bare(url) === bare(endpoint)));
      const others = clientURLs.filter((/** @type {string} */ url) => !given.some((endpoint) => bare(endpoint) === bare(url)));
      const places = [...given, ...others];
      const known = this.members.find((member) => member.id === id) ?? this.members.find((member) => !member.id && places.includes(member.places[0]));
      // If the endpoints are unchanged, keep their order, so that the working one stays first.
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

  /** Polls the status of a member. @param {Member} member */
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
      // A member that returns an error, for example because it rejects the user, is still up.
      Object.assign(this.now(member), { isUp: !error.isSilence, why: error.message, places: [...member.places.slice(1), member.places[0]] });
      if (before && error.isSilence) this.tell('fault', `${member.name} does not answer`);
    }
    this.follow();
  }

  /**
   * Returns the current object for `member`. The member list may have been replaced while a request
   * was in flight.
   * @param {Member} member
   */
  now(member) {
    return this.members.find((other) => other === member || (member.id && other.id === member.id)) ?? member;
  }

  /** Records an event if the leader has changed, and samples the revision for the write rate. */
  follow() {
    const { leader } = this;
    const key = leader ? `${leader.id} ${leader.term}` : '';
    if (leader && key !== this.told) {
      this.tell('leader', `${leader.name} leads term ${leader.term}`);
      this.told = key;
    }
    const last = this.points.at(-1);
    if (leader && (!last || Date.now() - last.at > STATUS_MS * 0.9)) {
      this.points = [...this.points, { at: Date.now(), revision: this.revision, znodeRate: this.znodeRate }].slice(-POINTS);
    }
    this.onchange();
  }

  /**
   * Measures the latency of a linearizable read at a member, with a request to `/health`.
   * @param {Member} member
   */
  async read(member) {
    try {
      const { value, ms } = await timed(member.places[0], '/health');
      this.now(member).readMs = value.health === 'true' ? ms : null;
    } catch (error) {
      this.now(member).readMs = null;
      throw error;
    }
  }

  /** Polls the metrics of a member, and updates its load. @param {Member} member */
  async measure(member) {
    const { value } = await timed(member.places[0], '/metrics');
    const sample = parse(String(value), Date.now());
    const now = this.now(member);
    now.load = load(this.samples.get(member.places[0]) ?? null, sample, now.load);
    now.priority = sample.priority;
    now.isReadReplica = sample.isReadReplica;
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

  /**
   * Adds an event to the list of recent events.
   * @param {Moment['kind']} kind
   * @param {string} text
   */
  tell(kind, text) {
    this.moments = [{ at: new Date(), kind, text }, ...this.moments].slice(0, MOMENTS);
  }
}

/**
 * Returns the name of the member with this id, or the id in hexadecimal if it is unknown.
 * @param {Cluster} cluster
 * @param {string} id
 */
export const nameOf = (cluster, id) => cluster.members.find((member) => member.id === id)?.name ?? hex(id);
