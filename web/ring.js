// The ring view: the members on a circle, the links between them, and the messages in flight.

import { set, svg } from './dom.js';
import { glyph } from './glyphs.js';
import { termOf } from './recording.js';
import { termClass } from './theme.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {import('./recording.js').Flight} Flight
 * @typedef {import('./recording.js').Request} Request
 * @typedef {{x: number, y: number}} Point
 */

const [WIDTH, HEIGHT] = [450, 448];
/** The offset of a message to the right of its link, which separates the two directions. */
const ASIDE = 7;
/** The time for which a response stays visible beside its member, in simulated milliseconds. */
const LINGER = 25;
/** The maximum number of client requests that are shown beside one member. */
const SHOWN_REQUESTS = 2;
/** The maximum number of messages on the ring. A faulty program may have thousands in flight. */
const SHOWN_FLIGHTS = 200;

/** @type {Record<string, string>} */
const ROLES = { follower: 'follower', precandidate: 'pre-candidate', candidate: 'candidate', leader: 'leader' };
const MARKS = { violator: 'broke the rule', involved: 'involved in the violation' };

/**
 * Returns a short label for a member's role, or for its status if it is down or paused.
 * @param {import('./recording.js').State} state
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
function between(from, to, part, aside = 0) {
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
    this.flying = svg('g', { class: 'flying' });
    this.clients = svg('g', { class: 'clients', 'aria-hidden': 'true' });
    /** A fingerprint of the displayed client requests. They are redrawn only when it changes. */
    this.requestKey = '';
    /** The element of each displayed message. @type {Map<Flight, SVGElement>} */
    this.shown = new Map();
    /** Unused message elements by kind, kept for reuse. @type {Map<string, SVGElement[]>} */
    this.spare = new Map();
    this.element = svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, class: 'ring', role: 'group', 'aria-label': 'The members' },
      svg('g', { class: 'links' }, ...this.links.map((link) => link.element)), this.clients, svg('g', {}, ...this.members.map((member) => member.element)), this.flying);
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

  draw() {
    const { run, t, selection } = this.player;
    this.members.forEach((member, machine) => {
      const state = run.stateAt(machine, t);
      const [began, ends] = state.timer;
      const left = state.health === 'up' && ends > began ? Math.max(0, Math.min(1, (ends - t) / (ends - began))) : 0;
      const name = state.name ?? `n${state.id || machine + 1}`;
      const isChosen = selection !== null && 'machine' in selection && selection.machine === machine;
      const mark = t >= run.verdict?.t && this.player.marks.machines.get(machine);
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
    this.drawFlights();
    this.drawRequests();
  }

  drawFlights() {
    const { run, t, selection } = this.player;
    const flights = run.flightsAt(t).slice(-SHOWN_FLIGHTS);
    const now = new Set(flights);
    for (const [flight, element] of this.shown) {
      if (now.has(flight)) continue;
      element.remove();
      this.shown.delete(flight);
      const spare = this.spare.get(flight.kind) ?? [];
      this.spare.set(flight.kind, [...spare, element]);
    }
    for (const flight of flights) {
      const element = this.shown.get(flight) ?? this.launch(flight);
      const part = (t - flight.left) / (flight.end - flight.left || 1);
      const [from, to] = [this.places[flight.from], this.places[flight.to]];
      const edge = (this.radius + 6) / (Math.hypot(to.x - from.x, to.y - from.y) || 1);
      // A lost message travels only half of the way.
      const { x, y } = between(from, to, edge + (1 - 2 * edge) * (flight.isLost ? part / 2 : part), ASIDE);
      const isChosen = selection !== null && 'flight' in selection && selection.flight === flight;
      set(element, {
        transform: `translate(${x.toFixed(1)} ${y.toFixed(1)})`,
        class: `flight ${termClass(flight.term)}${flight.isLost ? ' lost' : ''}${isChosen ? ' chosen' : ''}`,
        opacity: flight.isLost ? (1 - part).toFixed(2) : 1,
      });
    }
  }

  /**
   * Adds the element of a message to the ring, and reuses a spare element if there is one.
   * @param {Flight} flight
   */
  launch(flight) {
    const element = this.spare.get(flight.kind)?.pop() ?? glyph(flight.kind);
    if (!element.firstChild?.classList.contains('touch')) element.prepend(svg('circle', { r: 14, class: 'touch' }));
    const choose = () => this.player.select({ flight });
    // A moving message leaves the pointer before a click is complete.
    element.onpointerdown = element.onclick = choose;
    element.onkeydown = onEnter(choose);
    set(element, { role: 'button', tabindex: 0, 'aria-label': `${flight.name ?? flight.kind} from n${flight.from + 1} to n${flight.to + 1}` });
    this.flying.append(element);
    this.shown.set(flight, element);
    return element;
  }

  /** Draws the client requests outside the ring, each beside the member to which it was sent. */
  drawRequests() {
    const { run, t } = this.player;
    const open = run.requests.filter((request) => request.asked <= t && t < Math.min(request.known, run.length) + LINGER);
    /** @type {number[]} */
    const places = [];
    // The newest come first, because requests that never get a response would hide all others.
    const texts = open.reverse().flatMap((request) => {
      const place = (places[request.machine] = (places[request.machine] ?? -1) + 1);
      return place < SHOWN_REQUESTS ? [this.requestText(request, place)] : [];
    });
    const key = texts.map((text) => Object.values(text).join()).join('|');
    if (key === this.requestKey) return;
    this.requestKey = key;
    this.clients.replaceChildren(...texts.map(({ text, ...attributes }) => svg('text', attributes, text)));
  }

  /**
   * Returns the text and the attributes of a request's label. `place` is its position among the
   * labels of its member.
   * @param {Request} request
   * @param {number} place
   */
  requestText(request, place) {
    const { t } = this.player;
    const { x, y } = this.places[request.machine];
    const isKnown = request.known <= t;
    // Labels are above the members in the upper half of the ring, and below the other members.
    const isUpper = y < HEIGHT / 2;
    const down = isUpper ? y - this.radius - 20 - place * 16 : y + this.radius + 29 + place * 16;
    const mark = isKnown ? ` → ${request.response.replace(/^(error \d+) .*/, '$1')}` : ' …';
    return { x: x.toFixed(0), y: down.toFixed(0), class: isKnown ? `known${/^(unknown|not|error)\b/.test(request.response) ? ' failed' : ''}` : 'open', text: request.text + mark };
  }
}

/**
 * Returns a key handler that calls `act` for Enter and Space, as a button does.
 * @param {() => void} act
 */
function onEnter(act) {
  return (/** @type {KeyboardEvent} */ event) => {
    if (event.key !== 'Enter' && event.key !== ' ') return;
    event.preventDefault();
    event.stopPropagation();
    act();
  };
}
