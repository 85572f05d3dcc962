// Queries on a run at one time, from which tours build the conditions of their tasks. Members are
// identified by name, such as `n1`.

import { lastUntil } from './recording.js';

/** @typedef {import('./recording.js').Recording} Recording */

const machineOf = (/** @type {string} */ name) => Number(name.slice(1)) - 1;

export class Now {
  /** @param {Recording} run @param {number} t */
  constructor(run, t) {
    this.run = run;
    this.t = t;
  }

  /** The name of the running leader with the highest term; empty if there is no leader. */
  get leader() {
    const { run, t } = this;
    const leaders = run.tracks.map((_, machine) => ({ machine, state: run.stateAt(machine, t) })).filter(({ state }) => state.role === 'leader' && state.health === 'up');
    const latest = leaders.sort((one, other) => other.state.term - one.state.term)[0];
    return latest ? `n${latest.machine + 1}` : '';
  }

  /** The leader's configuration, such as `n1 n2 n3`; empty if there is no leader. */
  get members() {
    const { leader } = this;
    return leader && this.run.stateAt(machineOf(leader), this.t).members;
  }

  /** Whether a checker has found a rule violation by this time. */
  get hasVerdict() {
    return this.run.verdict !== null && this.run.verdict.t <= this.t;
  }

  /** @param {string} name */
  isDown(name) {
    return this.run.stateAt(machineOf(name), this.t).health === 'down';
  }

  /**
   * Returns whether the link is cut in the direction from `from` to `to`.
   * @param {string} from
   * @param {string} to
   */
  isCut(from, to) {
    return this.run.cutsAt(this.t).has(`${machineOf(from)}>${machineOf(to)}`);
  }

  /**
   * Returns whether an event whose text contains `words` has occurred by this time.
   * @param {string} words
   */
  told(words) {
    const { moments } = this.run;
    return moments.slice(0, lastUntil(moments, this.t) + 1).some(({ text }) => text.includes(words));
  }

  /**
   * Returns whether the user has added an intervention with this verb, at or before this time.
   * @param {string} verb
   */
  did(verb) {
    return this.run.added.some(({ t, text }) => t <= this.t && text.split(' ')[0] === verb);
  }

  /**
   * Returns whether a client has sent the member `name` a request that begins with `what`.
   * @param {string} name
   * @param {string} what
   */
  asked(name, what) {
    return this.run.requests.some(({ asked, machine, text }) => asked <= this.t && machine === machineOf(name) && text.startsWith(what));
  }

  /**
   * Returns whether a request that begins with `what` has received the response `answer`.
   * @param {string} what
   * @param {string} answer
   */
  answered(what, answer) {
    return this.run.requests.some((request) => request.known <= this.t && request.text.startsWith(what) && request.response === answer);
  }

  /** Returns the value of a setting in this run. @param {string} name */
  setting(name) {
    return this.run.settings.find((setting) => setting.name === name)?.value;
  }
}

/**
 * Returns the first time at or after `t` at which `isSo` holds, or null if there is none.
 * @param {Recording} run
 * @param {number} t
 * @param {(now: Now) => boolean} isSo
 */
export function firstTime(run, t, isSo) {
  const times = [t, ...run.moments.map((moment) => moment.t), ...run.links.map((/** @type {{t: number}} */ link) => link.t), ...run.requests.map(({ known }) => known), ...run.tracks.flat().map((seen) => seen.t)];
  const later = [...new Set(times)].filter((time) => time >= t && time <= run.length).sort((one, other) => one - other);
  return later.find((time) => isSo(new Now(run, time))) ?? null;
}
