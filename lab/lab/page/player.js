// The playback state of a run: the current time, the speed and the selection. The player calls the
// views whenever they must be redrawn.

import { marksOf } from './marks.js';
import { parting } from './futures.js';
import { lastUntil } from './recording.js';

/** The playback speeds, in simulated milliseconds per real second. */
export const SPEEDS = [5, 10, 20, 40, 100, 250, 1000];
const USUAL_SPEED = 2;
/** The factor by which playback speeds up while only heartbeats are exchanged. */
const IDLE_PACE = 5;

/**
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {import('./recording.js').Flight} Flight
 * @typedef {{machine: number} | {link: [number, number]} | {flight: Flight} | null} Selection
 */

export class Player {
  /**
   * @param {Recording} run
   * @param {Recording | null} [other] The same run before the user's last change, for comparison.
   */
  constructor(run, other = null) {
    this.run = run;
    this.marks = marksOf(run);
    this.other = other;
    /**
     * The point at which `run` and `other` diverge.
     * @type {import('./futures.js').Parting | null}
     */
    this.parting = other && parting(run, other);
    /** The number of interventions that the last change added. One command may add several. */
    this.changed = Math.max(1, other ? run.added.length - other.added.length : 1);
    /** Whether `run` and `other` are shown side by side. */
    this.isCompared = false;
    this.t = 0;
    this.isPlaying = false;
    this.speed = USUAL_SPEED;
    /** @type {Selection} */
    this.selection = null;
    /** @type {((player: Player) => void)[]} */
    this.views = [];
    /**
     * A callback for when playback stops or jumps. It is not called on every frame.
     * @type {() => void}
     */
    this.onrest = () => {};
    /**
     * The fraction of alternative futures that fail, by the time at which they branch off.
     * @type {import('./verdict.js').Point[]}
     */
    this.curve = [];
    this.isAsked = false;
    this.last = 0;
    this.pace = 1;
  }

  /** Schedules a redraw of all views for the next frame, and further frames during playback. */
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

  /**
   * Advances the simulated time by one frame.
   * @param {number} elapsed The real time since the last frame, in milliseconds.
   */
  advance(elapsed) {
    const goal = this.run.isLively(this.t) ? 1 : IDLE_PACE;
    this.pace += (goal - this.pace) * Math.min(1, elapsed / 150);
    this.t += (elapsed * SPEEDS[this.speed] * this.pace) / 1000;
    if (this.t >= this.run.length) this.rest(this.run.length);
  }

  /** Stops playback and detaches the views and `onrest`, because this player is being replaced. */
  retire() {
    this.isPlaying = false;
    this.onrest = () => {};
    this.views = [];
  }

  /** Pauses playback at time `t`. @param {number} [t] */
  rest(t = this.t) {
    this.isPlaying = false;
    this.t = Math.max(0, Math.min(t, this.run.length));
    this.onrest();
    this.draw();
  }

  /** Jumps to time `t` without starting or pausing playback. @param {number} t */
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

  /** Pauses at the next event, or at the previous one if `way` is -1. @param {1 | -1} way */
  step(way) {
    const { moments } = this.run;
    const EPSILON = 1e-6;
    const at = way > 0 ? lastUntil(moments, this.t + EPSILON) + 1 : lastUntil(moments, this.t - EPSILON);
    this.rest(moments[at]?.t ?? (way > 0 ? this.run.length : 0));
  }

  /** Raises or lowers the playback speed by one level. @param {1 | -1} way */
  change(way) {
    this.speed = Math.max(0, Math.min(this.speed + way, SPEEDS.length - 1));
    this.draw();
  }

  /** @param {Selection} selection */
  select(selection) {
    this.selection = selection;
    // A message would have arrived before the user has read it.
    if (selection && 'flight' in selection) this.rest();
    this.draw();
  }
}
