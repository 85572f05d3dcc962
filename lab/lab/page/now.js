// A moment of a run, as the tasks of tours ask about it. Members are named here, as people name
// them.

import { lastUntil } from './recording.js';

/** @typedef {import('./recording.js').Recording} Recording */

const machineOf = (/** @type {string} */ name) => Number(name.slice(1)) - 1;

export class Now {
  /** @param {Recording} run @param {number} t */
  constructor(run, t) {
    this.run = run;
    this.t = t;
  }

  /** Who leads the latest term; nothing if nobody does. */
  get leader() {
    const { run, t } = this;
    const leaders = run.tracks.map((_, machine) => ({ machine, state: run.stateAt(machine, t) })).filter(({ state }) => state.role === 'leader' && state.health === 'up');
    const latest = leaders.sort((one, other) => other.state.term - one.state.term)[0];
    return latest ? `n${latest.machine + 1}` : '';
  }

  /** The members that the leader counts; nothing if nobody leads. */
  get members() {
    const { leader } = this;
    return leader && this.run.stateAt(machineOf(leader), this.t).members;
  }

  /** Whether a rule was broken. */
  get hasVerdict() {
    return this.run.verdict !== null && this.run.verdict.t <= this.t;
  }

  /** @param {string} name */
  isDown(name) {
    return this.run.stateAt(machineOf(name), this.t).health === 'down';
  }

  /** Whether messages from one to the other get lost. @param {string} from @param {string} to */
  isCut(from, to) {
    return this.run.cutsAt(this.t).has(`${machineOf(from)}>${machineOf(to)}`);
  }

  /** Whether something with these words was told. @param {string} words */
  told(words) {
    const { moments } = this.run;
    return moments.slice(0, lastUntil(moments, this.t) + 1).some(({ text }) => text.includes(words));
  }

  /** Whether the reader has done that. @param {string} verb */
  did(verb) {
    return this.run.added.some(({ t, text }) => t <= this.t && text.split(' ')[0] === verb);
  }

  /** Whether a member was asked for that. @param {string} name @param {string} what */
  asked(name, what) {
    return this.run.requests.some(({ asked, machine, text }) => asked <= this.t && machine === machineOf(name) && text.startsWith(what));
  }

  /** Whether a client who asked for that has this answer. @param {string} what @param {string} answer */
  answered(what, answer) {
    return this.run.requests.some((request) => request.known <= this.t && request.text.startsWith(what) && request.response === answer);
  }

  /** @param {string} name */
  setting(name) {
    return this.run.settings.find((setting) => setting.name === name)?.value;
  }
}

/**
 * The first moment from `t` on at which something is so; null if it never is.
 * @param {Recording} run
 * @param {number} t
 * @param {(now: Now) => boolean} isSo
 */
export function firstTime(run, t, isSo) {
  const times = [t, ...run.moments.map((moment) => moment.t), ...run.links.map((/** @type {{t: number}} */ link) => link.t), ...run.requests.map(({ known }) => known), ...run.tracks.flat().map((seen) => seen.t)];
  const later = [...new Set(times)].filter((time) => time >= t && time <= run.length).sort((one, other) => one - other);
  return later.find((time) => isSo(new Now(run, time))) ?? null;
}
