// Shows a rule violation, and finds the moment that decided it. Alternative futures branch off the
// run at many times, and the fraction of them that also fail is drawn as a curve on the timeline.

import { html, set } from './dom.js';
import { requestChart } from './requests.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {{failed_us: number, branches: [number, boolean][]}} Branches
 * @typedef {{t: number, share: number, count: number}} Point A point of the curve: of the `count`
 *   futures that branch off at time `t`, the fraction `share` fails.
 */

/** The maximum number of rounds. Each round plays one future from each branch point. */
const ROUNDS = 60;
/** The real time in milliseconds after which no new round starts, once `LEAST_ROUNDS` are done. */
const TIME_LIMIT = 5000;
/** The minimum number of rounds, regardless of `TIME_LIMIT`. */
const LEAST_ROUNDS = 10;
/** The smallest rise of the curve that counts as decisive. A smaller rise is treated as noise. */
const STEP = 0.25;

export class Verdict {
  /**
   * @param {Player} player
   * @param {((round: number) => Promise<Branches>) | null} branch Plays one round of alternative
   *   futures. Null if the page has only recordings.
   */
  constructor(player, branch) {
    this.player = player;
    this.branch = branch;
    const { verdict } = player.run;
    this.button = html('button', { onclick: () => this.ask() }, 'Which moment decided it?');
    this.found = html('p', { class: 'quiet', role: 'status' });
    this.element = html('section', { class: 'box checked', hidden: !verdict, 'aria-label': 'A broken rule' },
      verdict && html('h2', { class: 'verdict' }, `A rule was broken: ${verdict.checker} `, html('button', { onclick: () => player.rest(verdict.t) }, `at ${Number(verdict.t.toFixed(1))} ms`)),
      verdict && html('p', { class: 'cause' }, verdict.cause),
      verdict && html('p', { class: 'quiet' }, verdict.statement && `The rule: ${verdict.statement}`),
      requestChart(player),
      verdict && branch && html('div', { class: 'choices' }, this.button), this.found);
  }

  draw() {}

  async ask() {
    const { player, branch } = this;
    if (!branch) return;
    this.button.disabled = true;
    /** @type {Map<number, {fails: number, count: number}>} */
    const tally = new Map();
    const began = performance.now();
    for (let round = 0; round < ROUNDS && (round < LEAST_ROUNDS || performance.now() - began < TIME_LIMIT); round++) {
      set(this.found, { text: `${[...tally.values()].reduce((sum, { count }) => sum + count, 0)} other futures…` });
      const { branches } = await branch(round);
      // The player was retired: the page now shows another run.
      if (!player.views.length) return;
      for (const [us, fails] of branches) {
        const all = tally.get(us) ?? { fails: 0, count: 0 };
        tally.set(us, { fails: all.fails + Number(fails), count: all.count + 1 });
      }
      player.curve = [...tally].sort(([one], [other]) => one - other).map(([us, { fails, count }]) => ({ t: us / 1000, share: fails / count, count }));
      player.draw();
    }
    this.tell(player.curve);
  }

  /**
   * Describes the result: the interval in which the curve rises, or that there is no clear rise.
   * @param {Point[]} curve
   */
  tell(curve) {
    const { player } = this;
    const { at, before, after } = steepest(curve);
    const futures = curve.reduce((sum, { count }) => sum + count, 0);
    const percent = (/** @type {number} */ share) => `${Math.round(100 * share)} %`;
    this.button.parentElement?.remove();
    if (after - before < STEP) {
      set(this.found, { text: `${futures} other futures, and from every moment about ${percent((before + after) / 2)} fail, too: chance decides nothing here.` });
      return;
    }
    const [from, to] = [curve[at - 1].t, curve[at].t];
    const isThen = (/** @type {number} */ t) => t > from && t <= to;
    const lost = player.run.flights.filter((flight) => flight.isLost && isThen(flight.left)).map((flight) => `a message from n${flight.from + 1} to n${flight.to + 1} was lost`);
    const what = [...lost, ...player.run.moments.filter(({ t }) => isThen(t)).map(({ text }) => text)];
    this.found.replaceChildren(
      html('button', { onclick: () => player.rest(from) }, `Between ${from.toFixed(0)} and ${to.toFixed(0)} ms`), ` it was decided${what.length ? `: ${what.slice(0, 2).join('; ')}` : ''}. Of the futures that branch off before, ${percent(before)} fail, and ${percent(after)} of those after it.`);
  }
}

/**
 * Finds the index at which a curve is best approximated by an upward step. Returns that index, and
 * the means before and after it.
 * @param {Point[]} curve
 */
export function steepest(curve) {
  const mean = (/** @type {Point[]} */ points) => points.reduce((sum, { share }) => sum + share, 0) / points.length;
  let best = { at: 1, before: mean(curve), after: mean(curve), weight: -1 };
  for (let at = 1; at < curve.length; at++) {
    const [before, after] = [mean(curve.slice(0, at)), mean(curve.slice(at))];
    const weight = (after - before) * Math.sqrt(at * (curve.length - at));
    if (weight > best.weight) best = { at, before, after, weight };
  }
  return best;
}
