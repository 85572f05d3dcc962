// The timeline of the whole run, which shows its leaders and events, and the playback controls.

import { canvas, html, set } from './dom.js';
import { SPEEDS } from './player.js';
import { colour, termColour } from './theme.js';

/** @typedef {import('./player.js').Player} Player */

/** The margin to the left and right of the timeline, in CSS pixels. */
const INSET = 8;
/**
 * The height of the leader bars and event markers, in CSS pixels. The failure curve is above them.
 */
const BARS = 38;

const ICONS = {
  play: 'M7 4.5v15l12.5-7.5z', pause: 'M6.5 5h4v14h-4zM13.5 5h4v14h-4z',
  back: 'M18 5v14L8.5 12zM6 5h2.2v14H6z', forth: 'M6 5v14l9.5-7zM15.8 5H18v14h-2.2z',
};

/** @param {keyof typeof ICONS} name */
function icon(name) {
  const template = document.createElement('template');
  template.innerHTML = `<svg viewBox="0 0 24 24" aria-hidden="true"><path d="${ICONS[name]}"/></svg>`;
  return /** @type {SVGElement} */ (template.content.firstChild);
}

export class Timeline {
  /** @param {Player} player */
  constructor(player) {
    this.player = player;
    const { run } = player;
    this.reigns = reignsOf(run);
    /** The periods of leadership in the run without the user's last change. */
    this.others = player.other ? reignsOf(player.other) : [];
    this.curve = player.curve;
    this.canvas = canvas('The leaders over the whole run', (context, width, height) => this.paint(context, width, height));
    /** The marker of the current time. It is a separate element, so playback needs no repaint. */
    this.head = html('span', { class: 'playhead' });
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.canvas.redraw());
    this.slider = html('input', {
      type: 'range', min: 0, max: run.length, step: 0.1, 'aria-label': 'Moment in milliseconds',
      oninput: () => player.rest(Number(this.slider.value)),
    });
    this.play = html('button', { class: 'play', onclick: () => player.toggle() }, icon('play'), icon('pause'));
    this.time = html('output', { class: 'time' }, `${player.t.toFixed(1)} ms`);
    this.speed = html('output', { class: 'speed' });
    const button = (/** @type {Parameters<typeof icon>[0]} */ name, /** @type {string} */ label, /** @type {() => void} */ act) =>
      html('button', { onclick: act, 'aria-label': label, title: label }, icon(name));
    this.scrub = html('div', { class: 'scrub' }, this.canvas.element, this.head, this.slider);
    this.element = html('footer', { class: 'bar' },
      this.scrub,
      html('div', { class: 'controls' },
        this.time,
        html('span', { class: 'buttons' },
          button('back', 'Previous event (←)', () => player.step(-1)), this.play, button('forth', 'Next event (→)', () => player.step(1))),
        html('span', { class: 'pace' },
          html('button', { onclick: () => player.change(-1), 'aria-label': 'Slower' }, '−'), this.speed, html('button', { onclick: () => player.change(1), 'aria-label': 'Faster' }, '+'))));
  }

  draw() {
    const { run, t, isPlaying, speed } = this.player;
    this.slider.value = String(t);
    this.slider.setAttribute('aria-valuetext', `${t.toFixed(0)} of ${run.length.toFixed(0)} ms`);
    set(this.play, { class: isPlaying ? 'play playing' : 'play', 'aria-label': isPlaying ? 'Pause (space)' : 'Play (space)' });
    set(this.time, { text: `${t.toFixed(1)} ms` });
    const slower = 1000 / SPEEDS[speed];
    set(this.speed, { text: slower === 1 ? 'real time' : `${slower}× slower` });
    if (this.curve !== this.player.curve) {
      this.curve = this.player.curve;
      set(this.scrub, { class: 'scrub curved' });
      this.canvas.redraw();
    }
    this.head.style.left = `calc(${INSET}px + (100% - ${2 * INSET}px) * ${t / run.length})`;
  }

  /** @param {CanvasRenderingContext2D} context @param {number} width @param {number} height */
  paint(context, width, height) {
    const { run } = this.player;
    const x = (/** @type {number} */ at) => INSET + (at / run.length) * (width - 2 * INSET);
    const middle = height - 15;
    context.fillStyle = colour('line');
    context.fillRect(INSET, middle - 1, width - 2 * INSET, 2);
    // Leaders may overlap in time. Each then gets the half of the bar that is free first.
    const busyUntil = [0, 0];
    for (const { machine, term, from, to } of this.reigns.toSorted((one, other) => one.from - other.from)) {
      const half = this.reigns.filter((other) => other.from < to && from < other.to).length > 1;
      const isUpper = busyUntil[0] <= Math.max(from, busyUntil[1]);
      busyUntil[isUpper ? 0 : 1] = to;
      context.fillStyle = termColour(term);
      context.fillRect(x(from), middle - 8 + (half && !isUpper ? 8.5 : 0), Math.max(1, x(to) - x(from)), half ? 7.5 : 16);
      if (x(to) - x(from) > 26) {
        context.fillStyle = colour('on');
        context.font = `600 ${half ? 8 : 11}px system-ui, sans-serif`;
        context.textBaseline = 'middle';
        context.fillText(`n${machine + 1}`, x(from) + 6, middle + (!half ? 0.5 : isUpper ? -4 : 4.5));
      }
    }
    context.globalAlpha = 0.55;
    for (const { term, from, to } of this.others) {
      context.fillStyle = termColour(term);
      context.fillRect(x(Math.min(from, run.length)), height - 4, Math.max(1, x(Math.min(to, run.length)) - x(Math.min(from, run.length))), 3);
    }
    context.globalAlpha = 1;
    if (this.player.parting) {
      context.fillStyle = colour('fault');
      context.fillRect(x(this.player.parting.t) - 0.75, height - 8, 1.5, 8);
    }
    for (const moment of run.moments) {
      const mark = moment.kind === 'fault' ? 'fault' : moment.kind === 'client' ? 'soft' : moment.kind === 'healed' ? 'good' : '';
      if (!mark) continue;
      context.fillStyle = colour(mark);
      context.beginPath();
      context.arc(x(moment.t), height - BARS + 6, mark === 'soft' ? 2 : 3.5, 0, 7);
      context.fill();
    }
    if (run.verdict) {
      context.fillStyle = colour('fault');
      context.fillRect(x(run.verdict.t) - 2, height - BARS, 4, BARS);
    }
    if (this.curve.length > 0) this.paintCurve(context, x, height - BARS - 4);
  }

  /**
   * Draws the failure curve: the fraction of alternative futures that fail, by branch time.
   * @param {CanvasRenderingContext2D} context
   * @param {(t: number) => number} x
   * @param {number} height
   */
  paintCurve(context, x, height) {
    const y = (/** @type {number} */ share) => height - share * (height - 5);
    const end = x(this.player.run.verdict.t);
    context.beginPath();
    for (const { t, share } of this.curve) context.lineTo(x(t), y(share));
    context.lineTo(end, y(1));
    context.strokeStyle = context.fillStyle = colour('fault');
    context.lineWidth = 2;
    context.lineJoin = 'round';
    context.stroke();
    context.lineTo(end, height);
    context.lineTo(x(this.curve[0].t), height);
    context.globalAlpha = 0.14;
    context.fill();
    context.globalAlpha = 1;
    context.font = '11px system-ui, sans-serif';
    context.textBaseline = 'top';
    context.fillText('futures that fail', Math.min(end + 6, x(this.player.run.length) - 90), 4);
  }
}

/**
 * Returns the periods of leadership in a run: machine, term, and start and end time.
 * @param {import('./recording.js').Recording} run
 */
function reignsOf(run) {
  return run.tracks.flatMap((track, machine) => {
    /** @type {{machine: number, term: number, from: number, to: number}[]} */
    const reigns = [];
    for (const { t, state } of track) {
      const open = reigns.at(-1);
      const isOpen = open !== undefined && open.to === run.length;
      const leads = state.role === 'leader' && state.health !== 'down';
      if (isOpen && (!leads || open.term !== state.term)) open.to = t;
      if (leads && !(isOpen && open.term === state.term)) reigns.push({ machine, term: state.term, from: t, to: run.length });
    }
    return reigns;
  });
}
