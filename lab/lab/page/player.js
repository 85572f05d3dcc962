// Time: the moment that is shown, and how it moves. The views are told whenever there is something
// to draw.

import { parting } from './futures.js';
import { lastUntil } from './recording.js';

/** Simulated milliseconds in a second of ours. */
export const SPEEDS = [5, 10, 20, 40, 100, 250, 1000];
const USUAL_SPEED = 2;
/** While nothing but heartbeats happens, time runs so much faster. */
const IDLE_PACE = 5;

/**
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {import('./recording.js').Flight} Flight
 * @typedef {{machine: number} | {link: [number, number]} | {flight: Flight} | null} Selection
 */

export class Player {
  /**
   * @param {Recording} run
   * @param {Recording | null} [other] The same run before the last change of the reader, to compare.
   */
  constructor(run, other = null) {
    this.run = run;
    this.other = other;
    /** Where the two part. @type {import('./futures.js').Parting | null} */
    this.parting = other && parting(run, other);
    /** How many interventions the last change has added: a command may be several. */
    this.changed = Math.max(1, other ? run.added.length - other.added.length : 1);
    /** Whether the two are shown side by side. */
    this.isCompared = false;
    this.t = 0;
    this.isPlaying = false;
    this.speed = USUAL_SPEED;
    /** @type {Selection} */
    this.selection = null;
    /** @type {((player: Player) => void)[]} */
    this.views = [];
    /** Told when the moment was chosen, not merely reached. @type {() => void} */
    this.onrest = () => {};
    /** The share of other futures that fail, by the moment at which they branch off. @type {import('./verdict.js').Point[]} */
    this.curve = [];
    this.isAsked = false;
    this.last = 0;
    this.pace = 1;
  }

  /** Draws with the next frame. */
  draw() {
    if (this.isAsked) return;
    this.isAsked = true;
    requestAnimationFrame((now) => {
      this.isAsked = false;
      if (this.isPlaying) this.advance(Math.min(now - this.last, 100));
      this.last = now;
      for (const view of this.views) view(this);
      if (this.isPlaying) this.draw();
    });
  }

  /** @param {number} elapsed In our milliseconds. */
  advance(elapsed) {
    const goal = this.run.isLively(this.t) ? 1 : IDLE_PACE;
    this.pace += (goal - this.pace) * Math.min(1, elapsed / 150);
    this.t += (elapsed * SPEEDS[this.speed] * this.pace) / 1000;
    if (this.t >= this.run.length) this.rest(this.run.length);
  }

  /** Stops without a word: another player takes over. */
  retire() {
    this.isPlaying = false;
    this.onrest = () => {};
    this.views = [];
  }

  /** Stops at a moment. @param {number} [t] */
  rest(t = this.t) {
    this.isPlaying = false;
    this.t = Math.max(0, Math.min(t, this.run.length));
    this.onrest();
    this.draw();
  }

  /** Goes to a moment, and goes on playing if it did. @param {number} t */
  seek(t) {
    this.t = Math.max(0, Math.min(t, this.run.length));
    this.onrest();
    this.draw();
  }

  toggle() {
    if (this.isPlaying) return this.rest();
    if (this.t >= this.run.length) this.t = 0;
    this.isPlaying = true;
    this.last = performance.now();
    this.draw();
  }

  /** To the next moment that is worth telling, or the one before. @param {1 | -1} way */
  step(way) {
    const { moments } = this.run;
    const EPSILON = 1e-6;
    const at = way > 0 ? lastUntil(moments, this.t + EPSILON) + 1 : lastUntil(moments, this.t - EPSILON);
    this.rest(moments[at]?.t ?? (way > 0 ? this.run.length : 0));
  }

  /** @param {1 | -1} way */
  change(way) {
    this.speed = Math.max(0, Math.min(this.speed + way, SPEEDS.length - 1));
    this.draw();
  }

  /** @param {Selection} selection */
  select(selection) {
    this.selection = selection;
    this.draw();
  }
}
