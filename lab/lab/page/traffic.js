// The ring of a recorded run, with the messages in flight and the clients' requests.

import { set, svg } from './dom.js';
import { glyph } from './glyphs.js';
import { HEIGHT, Ring, between, onEnter } from './ring.js';
import { termClass } from './theme.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').Flight} Flight
 * @typedef {import('./recording.js').Request} Request
 */

/** The offset of a message to the right of its link, which separates the two directions. */
const ASIDE = 7;
/** The time for which a response stays visible beside its member, in simulated milliseconds. */
const LINGER = 25;
/** The maximum number of client requests that are shown beside one member. */
const SHOWN_REQUESTS = 2;
/** The maximum number of messages on the ring. A faulty program may have thousands in flight. */
const SHOWN_FLIGHTS = 200;

export class TrafficRing extends Ring {
  /** @param {Player} player */
  constructor(player) {
    super(player);
    /** @type {Player} */
    this.player = player;
    this.flying = svg('g', { class: 'flying' });
    this.clients = svg('g', { class: 'clients', 'aria-hidden': 'true' });
    /** A fingerprint of the displayed client requests. They are redrawn only when it changes. */
    this.requestKey = '';
    /** The element of each displayed message. @type {Map<Flight, SVGElement>} */
    this.shown = new Map();
    /** Unused message elements by kind, kept for reuse. @type {Map<string, SVGElement[]>} */
    this.spare = new Map();
    // Requests are drawn below the members, and messages above them.
    this.element.lastChild.before(this.clients);
    this.element.append(this.flying);
  }

  /** @param {number} machine */
  markOf(machine) {
    const { run, t, marks } = this.player;
    return t >= run.verdict?.t ? marks.machines.get(machine) : undefined;
  }

  draw() {
    super.draw();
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
