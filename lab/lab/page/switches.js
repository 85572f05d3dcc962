// The switches of the paper's Raft. Switching one on shows a run that it breaks: the current run if
// possible, and otherwise its counterexample.

import { merged } from './address.js';
import { html } from './dom.js';
import { source } from './source.js';

/** @typedef {{name: string, group: string, reason: string, scene: string, claim: string}} Switch */

const SANDBOX = 'paper-sandbox';
/** The switch that is offered beside each scene. @type {Record<string, string>} */
const SUGGESTED = {
  'paper-election': 'vote-twice', 'paper-replication': 'respond-before-commit', 'paper-figure-7': 'ignore-prev-log-term',
  'paper-figure-8': 'commit-old-terms', 'paper-persistence': 'forget-log', 'paper-snapshots': 'skip-snapshot-data',
};

export class Switches {
  /**
   * @param {import('./recording.js').Recording} run
   * @param {import('./address.js').Place} wanted
   * @param {(set: string) => Promise<unknown>} [change] Absent if the page has only recordings.
   */
  constructor(run, wanted, change) {
    this.wanted = wanted;
    this.change = change;
    /** Whether the run is the user's own work, which a switch must not replace. */
    this.isOwn = wanted.scene === SANDBOX || wanted.steps.length > 0 || wanted.tour !== undefined;
    const all = run.switches.map((it) => ({ .../** @type {import('./recording.js').Setting} */ (run.settings.find(({ name }) => name === it.name)), ...it }));
    /** Whether the run is about another mistake, which would obscure the effect of a new one. */
    this.hasMistake = all.some(({ usual, value }) => usual || value);
    const box = (/** @type {typeof all[0]} */ it, /** @type {string} */ prefix) => html('label', {}, html('span', {}, it.about),
      html('input', { id: `${prefix}-${it.name}`, type: 'checkbox', checked: it.value === 1, disabled: !change, onchange: () => this.toggle(it, 1 - it.value) }));
    const groups = [...new Set(all.map(({ group }) => group))].map((group) => html('fieldset', { class: 'mistakes' }, html('legend', {}, group),
      html('ul', {}, ...all.filter((it) => it.group === group).map((it) =>
        html('li', {}, box(it, 'switch'), html('p', { class: 'quiet' }, it.reason, ' ', html('a', { href: `#scene=${it.scene}` }, it.claim)))))));
    const hint = !change ? ['Each link plays the shortest known run that a mistake breaks.']
      : this.isOwn ? ['A switch applies to this run. Its link plays the shortest known run that it breaks.']
      : ['If a mistake does no harm in this run, the page plays the shortest known run that it breaks. Combine mistakes in ', html('a', { href: `#scene=${SANDBOX}` }, 'the sandbox'), '.'];
    this.element = html('section', { class: 'box switches' }, html('h2', {}, 'Break a rule'), html('p', { class: 'quiet' }, ...hint), ...groups);

    // A switch that the user has turned off stays in this box, so that the runs can be compared.
    const touched = all.filter(({ name, usual, value }) => usual || value || wanted.set.includes(`${name}:`) || name === SUGGESTED[wanted.scene ?? '']);
    const outcome = run.verdict ? change && 'Switch it off to play the same faults on correct Raft.' : 'All guarantees hold in this run.';
    /** The box beside the run, with the switches that matter to it. */
    this.active = html('section', { class: 'box mistakes active-switches', 'aria-label': 'Mistakes in this run' }, touched.length > 0 && html('h2', {}, 'Mistakes'), ...touched.map((it) => box(it, 'active')),
      html('p', { class: run.verdict ? 'quiet' : 'safe' }, outcome ?? '', ' ', html('button', { onclick: () => this.element.scrollIntoView() }, touched.length ? 'All switches ↓' : 'Break a rule ↓')));
  }

  /** @param {Switch} it @param {number} value */
  async toggle({ name, scene }, value) {
    const set = merged(this.wanted.set, `${name}:${value}`);
    // If this request fails, the next one shows the error.
    const breaks = () => source.run({ ...this.wanted, set }).then(({ run }) => run.verdict !== null, () => true);
    if (value && !this.isOwn && scene !== this.wanted.scene && (this.hasMistake || !(await breaks()))) {
      location.hash = `#scene=${scene}`;
      return;
    }
    await this.change?.(set);
    const verdict = document.querySelector('.checked:not([hidden])');
    if (!value || !verdict) return;
    // Show the verdict, and as much as possible of the run above it.
    scrollTo(0, 0);
    verdict.scrollIntoView({ block: 'nearest' });
  }
}
