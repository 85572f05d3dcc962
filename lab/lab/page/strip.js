// Paints the content of the space-time diagram as cached tiles. The tile for an interval of time
// never changes, so it is painted once and then only copied.

import { lastUntil } from './recording.js';
import { colour, termColour } from './theme.js';

/**
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {import('./recording.js').Flight} Flight
 * @typedef {{from: number, until: number, x: (t: number) => number}} Stretch
 */

/** The width of a tile, in CSS pixels. */
const WIDE = 256;
/** The margin that is painted around a tile, in CSS pixels, for markers that overlap its edge. */
const BEYOND = 12;
/** The maximum number of cached tiles. */
const MOST = 40;

export class Strip {
  /** @param {Recording} run */
  constructor(run) {
    this.run = run;
    /** @type {Map<number, HTMLCanvasElement>} */
    this.pictures = new Map();
    this.key = '';
    /** The horizontal scale, in CSS pixels per simulated millisecond. */
    this.pace = 1;
    this.height = 1;
    /** @type {(machine: number) => number} */
    this.y = () => 0;
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.pictures.clear());
  }

  /**
   * Sets the scale and the height, and discards the cached tiles if either has changed.
   * @param {number} pace
   * @param {number} height
   * @param {(machine: number) => number} y
   */
  resize(pace, height, y) {
    const key = [pace, height, devicePixelRatio].join();
    if (key === this.key) return;
    this.key = key;
    this.pictures.clear();
    [this.pace, this.height, this.y] = [pace, height, y];
  }

  /**
   * Draws the interval from `from` to `until`, starting at the x coordinate `left`.
   * @param {CanvasRenderingContext2D} context
   * @param {number} from
   * @param {number} until
   * @param {number} left
   */
  show(context, from, until, left) {
    if (until <= from) return;
    const scale = devicePixelRatio || 1;
    const sharp = (/** @type {number} */ pixels) => Math.round(pixels * scale) / scale;
    const [begin, end] = [from * this.pace, until * this.pace];
    context.save();
    context.beginPath();
    context.rect(left, 0, end - begin, this.height);
    context.clip();
    for (let at = Math.floor(begin / WIDE); at * WIDE < end; at++) context.drawImage(this.picture(at), sharp(left + at * WIDE - begin), 0, WIDE, this.height);
    context.restore();
  }

  /** Returns the tile with index `at`, and paints it if it is not cached. @param {number} at */
  picture(at) {
    const known = this.pictures.get(at);
    if (known) return known;
    if (this.pictures.size >= MOST) this.pictures.delete(/** @type {number} */ (this.pictures.keys().next().value));
    const picture = document.createElement('canvas');
    const scale = devicePixelRatio || 1;
    [picture.width, picture.height] = [WIDE * scale, Math.round(this.height * scale)];
    const context = /** @type {CanvasRenderingContext2D} */ (picture.getContext('2d'));
    context.setTransform(scale, 0, 0, scale, 0, 0);
    const x = (/** @type {number} */ t) => t * this.pace - at * WIDE;
    this.paint(context, { from: (at * WIDE - BEYOND) / this.pace, until: ((at + 1) * WIDE + BEYOND) / this.pace, x });
    this.pictures.set(at, picture);
    return picture;
  }

  /** @param {CanvasRenderingContext2D} context @param {Stretch} stretch */
  paint(context, stretch) {
    const { run } = this;
    for (let machine = 0; machine < run.machines; machine++) this.paintLane(context, stretch, machine);
    for (const flight of run.flightsBetween(stretch.from, stretch.until)) this.paintFlight(context, stretch, flight);
    for (const request of run.requests) this.paintRequest(context, stretch, request);
  }

  /**
   * Paints a member's lane. The line is thickest while the member is the leader, and absent while
   * it is down.
   * @param {CanvasRenderingContext2D} context
   * @param {Stretch} stretch
   * @param {number} machine
   */
  paintLane(context, { from, until, x }, machine) {
    const { run } = this;
    const track = run.tracks[machine];
    for (let at = Math.max(0, lastUntil(track, from)); at < track.length && track[at].t <= until; at++) {
      const { t, state } = track[at];
      if (state.health === 'down') continue;
      context.strokeStyle = state.health === 'paused' ? colour('soft') : termColour(state.term);
      context.lineWidth = state.role === 'leader' ? 7 : state.role === 'follower' ? 1.5 : 4;
      const dashes = state.health === 'paused' ? [2, 4] : state.role === 'precandidate' ? [3, 2] : [];
      context.setLineDash(dashes);
      context.lineDashOffset = dashes.length ? (Math.max(t, from) - t) * this.pace : 0;
      context.beginPath();
      context.moveTo(x(Math.max(t, from)), this.y(machine));
      context.lineTo(x(Math.min(track[at + 1]?.t ?? run.length, until)), this.y(machine));
      context.stroke();
    }
    context.setLineDash([]);
  }

  /**
   * Paints a client request as a bar from its start to its response, above the lane of its member.
   * The bar is thin, and has no end mark, if the request never completed.
   * @param {CanvasRenderingContext2D} context
   * @param {Stretch} stretch
   * @param {import('./recording.js').Request} request
   */
  paintRequest(context, { from, until, x }, { asked, known, machine, text }) {
    const end = Math.min(known, this.run.length);
    if (end < from || asked > until) return;
    const [left, y, width] = [x(asked), this.y(machine) - 11, x(end) - x(asked)];
    context.fillStyle = colour('soft');
    context.fillRect(left, y, Math.max(2, width), known < Infinity ? 3 : 0.5);
    context.fillRect(left, y - 2, 2, 7);
    if (known < Infinity) context.fillRect(left + width - 2, y - 2, 2, 7);
    context.font = '10px system-ui, sans-serif';
    context.textBaseline = 'bottom';
    if (width > 20 && width > context.measureText(text).width + 4) context.fillText(text, left + 5, y - 1);
  }

  /**
   * Paints a message as a line between two lanes. A lost message ends in a cross, half a lane
   * before its receiver.
   * @param {CanvasRenderingContext2D} context
   * @param {Stretch} stretch
   * @param {Flight} flight
   * @param {boolean} [isChosen]
   */
  paintFlight(context, { x }, flight, isChosen = false) {
    const isRoutine = flight.kind.startsWith('Heartbeat');
    const [x1, y1] = [x(flight.left), this.y(flight.from)];
    const part = flight.isLost ? 1 - 0.5 / (Math.abs(flight.to - flight.from) || 1) : 1;
    const [x2, y2] = [x1 + (x(flight.end) - x1) * part, y1 + (this.y(flight.to) - y1) * part];
    context.globalAlpha = isRoutine && !isChosen ? 0.4 : 1;
    context.strokeStyle = context.fillStyle = flight.isLost ? colour('fault') : termColour(flight.term);
    context.lineWidth = isChosen ? 4 : flight.kind === 'AppendEntries' ? 2.2 : 1.2;
    context.setLineDash(flight.kind.startsWith('PreVote') ? [4, 3] : []);
    context.beginPath();
    context.moveTo(x1, y1);
    context.lineTo(x2, y2);
    context.stroke();
    context.setLineDash([]);
    context.beginPath();
    if (flight.isLost) {
      for (const way of [1, -1]) {
        context.moveTo(x2 - 4, y2 - 4 * way);
        context.lineTo(x2 + 4, y2 + 4 * way);
      }
      context.stroke();
    } else {
      context.arc(x2, y2, isRoutine ? 1.8 : 3, 0, 7);
      context.fill();
    }
    context.globalAlpha = 1;
  }
}
