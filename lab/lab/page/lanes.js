// The space-time diagram. Each member has a lane, time runs from left to right, and messages are
// lines between the lanes. The future is drawn faintly.

import { canvas, html } from './dom.js';
import { Strip } from './strip.js';
import { colour } from './theme.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').Flight} Flight
 */

const NAMES = 34;
/** The position of the current time as a fraction of the width, while the diagram scrolls. */
const PRESENT = 0.62;
/** The opacity of the future. */
const FAINT = 0.28;
/** The visible time span at each zoom level, in milliseconds. */
const SPANS = [60, 120, 240, 500, 1000, 2500, 10_000, 60_000];

export class Lanes {
  /**
   * @param {Player} player
   * @param {string} [title]
   * @param {number} [parting] The time at which this run diverges from the compared run.
   * @param {Lanes | null} [first] The diagram above this one, whose time range this one follows.
   */
  constructor(player, title = 'Messages over time', parting = undefined, first = null) {
    this.player = player;
    this.parting = parting;
    this.first = first;
    this.strip = new Strip(player.run);
    /** The width of the diagram without the members' names, in CSS pixels. */
    this.width = 1;
    /** The height of a lane, in CSS pixels. */
    this.lane = 1;
    /** The zoom level, as an index into `SPANS`. */
    this.zoom = SPANS.findIndex((span) => span >= Math.min(240, player.run.length));
    const zoom = (/** @type {number} */ way) => () => {
      this.zoom = Math.max(0, Math.min(this.zoom + way, SPANS.length - 1));
      player.draw();
    };
    this.canvas = canvas('Members as lanes over time, with the messages between them', (context, width, height) => this.paint(context, width, height));
    this.element = html('section', { class: 'box lanes-box' },
      html('h2', {}, title),
      !first && html('div', { class: 'zoom' }, html('button', { onclick: zoom(1), 'aria-label': 'More time' }, '−'), html('button', { onclick: zoom(-1), 'aria-label': 'Less time' }, '+')),
      html('div', { class: 'lanes' }, this.canvas.element));
    this.canvas.element.parentElement.style.height = `${player.run.machines * (player.run.machines > 3 ? 34 : 42) + 26}px`;
    this.drags();
  }

  draw() {
    this.canvas.redraw();
  }

  /** Installs the pointer handlers: dragging moves through time, and a click selects a message. */
  drags() {
    const { element } = this.canvas;
    /** @type {{x: number, t: number, moved: boolean} | null} */
    let held = null;
    element.addEventListener('pointerdown', (/** @type {PointerEvent} */ event) => {
      held = { x: event.offsetX, t: this.player.t, moved: false };
      element.setPointerCapture(event.pointerId);
    });
    element.addEventListener('pointermove', (/** @type {PointerEvent} */ event) => {
      if (!held || (Math.abs(event.offsetX - held.x) < 4 && !held.moved)) return;
      held.moved = true;
      this.player.rest(held.t - ((event.offsetX - held.x) / this.width) * this.span);
    });
    element.addEventListener('pointerup', (/** @type {PointerEvent} */ event) => {
      if (held && !held.moved) this.pick(event.offsetX, event.offsetY);
      held = null;
    });
    element.addEventListener('pointercancel', () => (held = null));
  }

  /**
   * Selects the message nearest to a point, or clears the selection if no message is near.
   * @param {number} x
   * @param {number} y
   */
  pick(x, y) {
    const NEAR = 9;
    let [best, distance] = [/** @type {Flight | null} */ (null), NEAR];
    for (const flight of this.visible()) {
      const [x1, y1, x2, y2] = [this.x(flight.left), this.y(flight.from), this.x(flight.end), this.y(flight.to)];
      const part = Math.max(0, Math.min(1, ((x - x1) * (x2 - x1) + (y - y1) * (y2 - y1)) / ((x2 - x1) ** 2 + (y2 - y1) ** 2)));
      const away = Math.hypot(x - x1 - part * (x2 - x1), y - y1 - part * (y2 - y1));
      if (away < distance) [best, distance] = [flight, away];
    }
    this.player.select(best && { flight: best });
  }

  visible() {
    return this.player.run.flightsBetween(this.from, this.from + this.span);
  }

  /** Returns the x coordinate of a time. @param {number} t */
  x(t) {
    return NAMES + ((t - this.from) / this.span) * this.width;
  }

  /** Returns the y coordinate of a member's lane. @param {number} machine */
  y(machine) {
    return 20 + this.lane * (machine + 0.5);
  }

  /** The visible time span, in milliseconds. @type {number} */
  get span() {
    return this.first?.span ?? SPANS[this.zoom];
  }

  /** The time at the left edge of the diagram, in milliseconds. @type {number} */
  get from() {
    if (this.first) return this.first.from;
    const { t, run } = this.player;
    const { span } = this;
    return Math.max(0, Math.min(t - span * PRESENT, run.length - span));
  }

  /** @param {CanvasRenderingContext2D} context @param {number} width @param {number} height */
  paint(context, width, height) {
    const { run, t, selection } = this.player;
    [this.width, this.lane] = [width - NAMES - 6, (height - 24) / run.machines];
    this.paintScale(context, height);
    const { from, span, strip } = this;
    strip.resize(this.width / span, height, (machine) => this.y(machine));
    const now = Math.max(from, Math.min(t, from + span));
    strip.show(context, from, now, NAMES);
    context.globalAlpha = FAINT;
    strip.show(context, now, Math.min(from + span, run.length), this.x(now));
    context.globalAlpha = 1;
    if (selection && 'flight' in selection) strip.paintFlight(context, { from, until: from + span, x: (at) => this.x(at) }, selection.flight, true);
    if (this.parting !== undefined && this.parting >= from) this.paintMarker(context, this.parting, height, 'here they part');
    if (run.verdict?.t >= from && run.verdict.t <= from + span) this.paintMarker(context, run.verdict.t, height, 'violation');
    context.fillStyle = colour('ink');
    context.fillRect(this.x(t) - 0.75, 14, 1.5, height - 14);
    context.font = '600 13px system-ui, sans-serif';
    context.textBaseline = 'middle';
    for (let machine = 0; machine < run.machines; machine++) context.fillText(`n${machine + 1}`, 2, this.y(machine));
  }

  /**
   * Draws a dashed line with a label at time `t`.
   * @param {CanvasRenderingContext2D} context
   * @param {number} t
   * @param {number} height
   * @param {string} label
   */
  paintMarker(context, t, height, label) {
    context.strokeStyle = context.fillStyle = colour('fault');
    context.lineWidth = 1.5;
    context.setLineDash([5, 4]);
    context.beginPath();
    context.moveTo(this.x(t), 14);
    context.lineTo(this.x(t), height);
    context.stroke();
    context.setLineDash([]);
    context.font = '600 11px system-ui, sans-serif';
    context.textBaseline = 'bottom';
    const width = context.measureText(label).width + 5;
    const fits = this.x(t) + width < NAMES + this.width;
    context.fillText(label, this.x(t) + (fits ? 5 : -width), height - 1);
  }

  /**
   * Draws the grid lines and the labels of the time axis.
   * @param {CanvasRenderingContext2D} context
   * @param {number} height
   */
  paintScale(context, height) {
    const { span } = this;
    const every = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000].find((step) => (step / span) * this.width > 64) ?? 10_000;
    context.font = '11px system-ui, sans-serif';
    context.textBaseline = 'top';
    for (let mark = Math.ceil(this.from / every) * every; mark <= this.from + span; mark += every) {
      context.fillStyle = colour('line');
      context.fillRect(this.x(mark), 14, 1, height - 14);
      context.fillStyle = colour('soft');
      context.fillText(`${mark}`, this.x(mark) + 3, 0);
    }
  }
}
