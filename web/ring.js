// The ring view: the members on a circle, and the links between them.

import { set, svg } from './dom.js';
import { termClass, termOf } from './theme.js';

/**
 * @typedef {{id: number, name?: string, health: string, role: string, does?: string, term: number, timer: number[]}} State
 *
 * @typedef {object} Run
 * @property {number} machines
 * @property {string} termName
 * @property {(machine: number, t: number) => State} stateAt
 * @property {(t: number) => Set<string>} cutsAt
 *
 * @typedef {object} Player The run that a ring shows, with the current time and selection.
 * @property {Run} run
 * @property {number} t
 * @property {any} selection
 * @property {(selection: any) => void} select
 *
 * @typedef {{x: number, y: number}} Point
 */

export const [WIDTH, HEIGHT] = [450, 448];

/** @type {Record<string, string>} */
const ROLES = { follower: 'follower', precandidate: 'pre-candidate', candidate: 'candidate', leader: 'leader' };
const MARKS = { violator: 'broke the rule', involved: 'involved in the violation' };

/**
 * Returns a short label for a member's role, or for its status if it is down or paused.
 * @param {State} state
 */
export function roleOf(state) {
  if (state.health !== 'up') return state.health;
  if (state.does) return state.does;
  return ROLES[state.role];
}

/**
 * Returns the point at the fraction `part` of the way from `from` to `to`, shifted to the right by
 * `aside`.
 * @param {Point} from
 * @param {Point} to
 * @param {number} part
 * @param {number} [aside]
 */
export function between(from, to, part, aside = 0) {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const long = Math.hypot(dx, dy) || 1;
  return { x: from.x + dx * part - (dy / long) * aside, y: from.y + dy * part + (dx / long) * aside };
}

export class Ring {
  /** @param {Player} player */
  constructor(player) {
    this.player = player;
    const { machines } = player.run;
    this.radius = machines > 5 ? 38 : machines > 3 ? 46 : 54;
    const far = machines > 5 ? 150 : machines > 3 ? 146 : 140;
    const middle = { x: WIDTH / 2, y: machines === 3 ? HEIGHT / 2 + 38 : HEIGHT / 2 + 18 };
    const at = (/** @type {number} */ machine, /** @type {number} */ distance) => {
      const angle = (2 * Math.PI * machine) / machines - Math.PI / 2;
      return { x: middle.x + distance * Math.cos(angle), y: middle.y + distance * Math.sin(angle) };
    };
    /** @type {Point[]} */
    this.places = Array.from({ length: machines }, (_, machine) => at(machine, machines === 1 ? 0 : far));
    this.links = this.makeLinks();
    this.members = this.places.map((place, machine) => this.makeMember(place, machine));
    this.element = svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, class: 'ring', role: 'group', 'aria-label': 'The members' },
      svg('g', { class: 'links' }, ...this.links.map((link) => link.element)), svg('g', {}, ...this.members.map((member) => member.element)));
  }

  makeLinks() {
    const pairs = this.places.flatMap((_, a) => this.places.slice(a + 1).map((_, more) => [a, a + 1 + more]));
    return pairs.map(([a, b]) => {
      const [from, to] = [this.places[a], this.places[b]];
      const part = (this.radius + 13) / Math.hypot(to.x - from.x, to.y - from.y);
      const ends = [between(from, to, part), between(from, to, 1 - part)];
      const line = (/** @type {string} */ name) => svg('line', { x1: ends[0].x, y1: ends[0].y, x2: ends[1].x, y2: ends[1].y, class: name });
      // A bar marks the end of a cut link at which messages do not arrive.
      const bar = (/** @type {0 | 1} */ end) => {
        const [one, other] = [between(from, to, end ? 1 - part : part, -9), between(from, to, end ? 1 - part : part, 9)];
        return svg('line', { x1: one.x, y1: one.y, x2: other.x, y2: other.y, class: 'bar' });
      };
      const bars = [bar(0), bar(1)];
      const choose = () => this.player.select({ link: [a, b] });
      const element = svg('g', { role: 'button', tabindex: 0, onclick: choose, onkeydown: onEnter(choose) }, line('touch'), line('line'), ...bars);
      return { element, bars, a, b };
    });
  }

  /** @param {Point} place @param {number} machine */
  makeMember({ x, y }, machine) {
    const r = this.radius;
    const clock = svg('circle', { r: r + 6, class: 'clock', transform: 'rotate(-90)', pathLength: 100 });
    const body = svg('circle', { r, class: 'body' });
    const name = svg('text', { class: 'name', y: -r * 0.26, 'font-size': r * 0.38 }, `n${machine + 1}`);
    const role = svg('text', { class: 'role', y: r * 0.14, 'font-size': r * 0.27 });
    const term = svg('text', { class: 'term', y: r * 0.5, 'font-size': r * 0.25 });
    const badge = svg('g', { class: 'alert', transform: `translate(${(r + 12) * 0.87} ${(r + 12) * -0.5})` }, svg('circle', { r: 14 }), svg('text', { y: 7 }, '!'));
    const choose = () => this.player.select({ machine });
    const element = svg('g', { transform: `translate(${x} ${y})`, role: 'button', tabindex: 0, onclick: choose, onkeydown: onEnter(choose) },
      svg('circle', { r: r + 13, class: 'outline' }), svg('circle', { r: r + 11, class: 'halo' }), svg('circle', { r: r + 6, class: 'track' }), clock, body, name, role, term, badge);
    return { element, clock, name, role, term };
  }

  /**
   * Returns a member's part in a violation, if it has one. A subclass may override this.
   * @param {number} machine
   * @returns {keyof typeof MARKS | undefined}
   */
  markOf(machine) {
    return undefined;
  }

  draw() {
    const { run, t, selection } = this.player;
    this.members.forEach((member, machine) => {
      const state = run.stateAt(machine, t);
      const [began, ends] = state.timer;
      const left = state.health === 'up' && ends > began ? Math.max(0, Math.min(1, (ends - t) / (ends - began))) : 0;
      const name = state.name ?? `n${state.id || machine + 1}`;
      const isChosen = selection !== null && 'machine' in selection && selection.machine === machine;
      const mark = this.markOf(machine);
      set(member.element, {
        class: `member ${termClass(state.term)} ${state.health} ${state.role}${isChosen ? ' chosen' : ''}${mark ? ` ${mark}` : ''}`,
        'aria-label': `${name} ${roleOf(state)}, ${termOf(run, state)}${mark ? `, ${MARKS[mark]}` : ''}`,
        'aria-pressed': String(isChosen),
      });
      set(member.clock, { 'stroke-dasharray': `${(left * 100).toFixed(1)} 100`, visibility: left ? 'visible' : 'hidden' });
      set(member.name, { text: name });
      set(member.role, { text: roleOf(state) });
      set(member.term, { text: termOf(run, state) });
    });
    const cuts = run.cutsAt(t);
    for (const { element, bars, a, b } of this.links) {
      const [forth, back] = [cuts.has(`${a}>${b}`), cuts.has(`${b}>${a}`)];
      const isChosen = selection !== null && 'link' in selection && selection.link[0] === a && selection.link[1] === b;
      const how = forth && back ? 'cut' : forth || back ? 'cut one way' : 'works';
      set(element, { class: `link${forth || back ? ' cut' : ''}${isChosen ? ' chosen' : ''}`, 'aria-label': `link n${a + 1} n${b + 1}: ${how}` });
      set(bars[0], { visibility: back ? 'visible' : 'hidden' });
      set(bars[1], { visibility: forth ? 'visible' : 'hidden' });
    }
  }
}

/**
 * Returns a key handler that calls `act` for Enter and Space, as a button does.
 * @param {() => void} act
 */
export function onEnter(act) {
  return (/** @type {KeyboardEvent} */ event) => {
    if (event.key !== 'Enter' && event.key !== ' ') return;
    event.preventDefault();
    event.stopPropagation();
    act();
  };
}
