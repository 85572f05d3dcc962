// The entry point of the laboratory's page. It shows either the list of scenes or one run,
// depending on the URL.

import { link, place, query, remember } from './address.js';
import { Changes } from './changes.js';
import { html } from './dom.js';
import { Guide } from './guide.js';
import { Lanes } from './lanes.js';
import { list, loadingList } from './list.js';
import { Logs } from './logs.js';
import { Output } from './output.js';
import { Panel } from './panel.js';
import { Player } from './player.js';
import { Recording } from './recording.js';
import { summary } from './report.js';
import { plays, recorded, source } from './source.js';
import { Switches } from './switches.js';
import { Captions, Story } from './text.js';
import { Timeline } from './timeline.js';
import { TrafficRing } from './traffic.js';
import { shadow, Twin } from './twin.js';
import { Verdict } from './verdict.js';

const main = /** @type {HTMLElement} */ (document.querySelector('main'));
const problem = /** @type {HTMLElement} */ (document.querySelector('.problem'));
const KEY = 'Choose a member, a link or a message. A grey arc is a timer running down, a dot a message; a red bar is at the end of a link where nothing arrives.';
/** @type {Player | null} */
let player = null;
/** @type {Guide | null} */
let guide = null;
/** The query of the displayed run, or 'list'. A URL with the same query needs no new run. */
let shown = '';

/** Shows an error message, or hides it if `text` is empty. @param {string} text */
function say(text) {
  problem.textContent = text;
  problem.hidden = !text;
}

/** Updates the page to match the URL. */
async function follow() {
  const { hash } = location;
  const wanted = place();
  const isList = wanted.scene === undefined && wanted.seed === undefined;
  const key = isList ? 'list' : query(wanted);
  if (key === shown) {
    if (!player) return;
    // If a tour has begun or ended, rebuild the view to swap the guide and the scene's captions.
    if (guide === null ? Guide.title : !Guide.title) return open(player.run, wanted);
    guide?.follow();
    if (wanted.at !== null && Math.abs(player.t - wanted.at) > 0.06) player.rest(wanted.at);
    return;
  }
  if (isList) {
    player?.retire();
    player = guide = null;
    shown = '';
    main.replaceChildren(loadingList());
  }
  try {
    const [data, other] = await Promise.all([isList ? source.scenes() : source.run(wanted), wanted.two && wanted.steps.length ? without(wanted) : null]);
    // The user may have navigated elsewhere during the fetch.
    if (location.hash !== hash) return;
    shown = key;
    say('');
    player?.retire();
    player = guide = null;
    if (isList) {
      document.title = 'The laboratory of Tenure';
      main.replaceChildren(list(data));
      scrollTo(0, 0);
    } else open(new Recording(data), wanted, null, other);
  } catch (error) {
    say(String(/** @type {Error} */ (error).message));
    if (!shown) main.replaceChildren(html('p', { class: 'lost' }, html('a', { href: '#' }, 'All scenes')));
  }
}

/**
 * Plays the run again with other interventions or settings, and continues at time `t`.
 * @param {string[]} steps
 * @param {number} t
 * @param {string} [set]
 * @returns {Promise<Player | null>} The new player, or null if the run cannot be played.
 */
async function again(steps, t, set = place().set) {
  // The user has already navigated to another run, which is still loading.
  if (query(place()) !== shown) return null;
  const wanted = { ...place(), steps, set };
  const before = player;
  try {
    const data = await source.run(wanted);
    shown = query(wanted);
    say('');
    history.pushState(null, '', link(wanted, t));
    const wasPlaying = before?.isPlaying ?? false;
    open(new Recording(data), { ...wanted, at: t }, before);
    // Stay paused after a drop or a delay, so that the other messages can still be chosen.
    const added = steps.slice(before?.run.added.length ?? 0);
    if (wasPlaying || added.some((step) => !/^\S+ (drop|hold) /.test(step))) player?.toggle();
    return player;
  } catch (error) {
    say(String(/** @type {Error} */ (error).message));
    return null;
  }
}

/**
 * Fetches the run `wanted` without its last intervention.
 * @param {import('./address.js').Place} wanted
 */
async function without(wanted) {
  return new Recording(await source.run({ ...wanted, steps: wanted.steps.slice(0, -1) }));
}

/** Toggles the side-by-side comparison with the run before the last change. */
async function compare() {
  if (!player) return;
  const wanted = { ...place(), two: !player.isCompared };
  const other = player.other ?? (await without(wanted));
  const { run, t } = player;
  history.replaceState(null, '', link(wanted, t));
  open(run, { ...wanted, at: t }, player, other);
}

/**
 * Prefixes an intervention with its absolute time: `crash n1` happens at `t`, and `+20 crash n1` 20
 * ms later. A step that begins with a time stays as it is.
 * @param {number} t
 * @param {string} step
 */
function timed(t, step) {
  if (/^\d/.test(step)) return step;
  const [, later = '0', what] = /** @type {RegExpMatchArray} */ (step.match(/^(?:\+(\d+) )?(.*)$/));
  return `${Math.round((t + Number(later)) * 1000) / 1000} ${what}`;
}

/**
 * Builds the views of a run, and shows them.
 * @param {Recording} run
 * @param {import('./address.js').Place} wanted
 * @param {Player | null} [before] The previous player, if the user has changed the run.
 * @param {Recording | null} [other] The same run before the last change.
 */
function open(run, wanted, before = null, other = before?.run ?? null) {
  const its = new Player(run, other);
  its.isCompared = other !== null && wanted.two === true;
  before?.retire();
  player = its;
  its.t = Math.max(0, Math.min(wanted.at ?? run.captions[0]?.t ?? 0, run.length));
  if (before) [its.speed, its.selection] = [before.speed, before.selection && 'flight' in before.selection ? null : before.selection];
  const change = (/** @type {string[]} */ more, /** @type {string | undefined} */ set) => again([...wanted.steps, ...more.map((step) => timed(run.stepTime(its.t), step))], its.t, set);
  const hands = !plays ? null : {
    intervene: (/** @type {string[]} */ ...steps) => change(steps, undefined),
    undo: () => again(wanted.steps.slice(0, -its.changed), its.t),
    compare,
    set: (/** @type {string} */ set) => again(wanted.steps, its.t, set),
  };
  const branch = !plays || run.isTested ? null : (/** @type {number} */ round) => source.branches(wanted, round);
  guide = Guide.title ? new Guide(its, change) : null;
  const parting = its.isCompared ? its.parting?.t : undefined;
  const first = new Lanes(its, undefined, parting);
  const lanes = [first, its.isCompared && other && new Lanes(shadow(its, other), 'Without your last change', parting, first)].filter((view) => view !== false && view !== null);
  const views = [new TrafficRing(its), guide ?? new Captions(its), new Logs(its), new Changes(its, hands), new Story(its), new Panel(its, hands), new Timeline(its), new Twin(its, beside(its, wanted)), new Verdict(its, branch)];
  its.views = [...views, ...lanes].map((view) => () => view.draw());
  if (!recorded) its.onrest = () => remember(wanted, its.t);
  const [ring, words, logs, changes, story, dock, bar, second, verdict] = views.map((view) => view.element);
  const switches = run.switches.length > 0 && !recorded ? new Switches(run, wanted, hands?.set) : null;
  const focus = document.activeElement?.id;
  const title = Guide.title ?? run.title;
  document.title = `${title} · Tenure`;
  const top = scrollY;
  main.replaceChildren(html('div', { class: 'run' },
    html('h1', {}, title, !recorded && copier(), !Guide.title && run.claim !== '' && html('small', { class: 'claim' }, run.claim)),
    html('div', { class: 'stage' }, ring, second, html('p', { class: 'quiet key' }, KEY)), html('div', { class: 'beside' }, words, switches && switches.active, verdict, story), logs, changes, html('div', { class: 'over-time' }, ...lanes.map((view) => view.element)), switches && switches.element), bar);
  bar.prepend(dock);
  scrollTo(0, before ? top : 0);
  if (before && focus) document.getElementById(focus)?.focus({ preventScroll: true });
  its.draw();
  if (!before && wanted.at === null && !matchMedia('(prefers-reduced-motion: reduce)').matches) its.toggle();
}

/**
 * Shows the run of a tested program, at its violation.
 * @param {Recording} run
 * @param {import('./report.js').Report} report
 */
function openReport(run, report) {
  const its = new Player(run);
  player = its;
  its.t = run.verdict?.t ?? 0;
  const views = [new Verdict(its, null), new TrafficRing(its), new Logs(its), new Story(its), new Output(its, report), new Lanes(its), new Panel(its, null), new Timeline(its)];
  its.views = views.map((view) => () => view.draw());
  const [verdict, ring, logs, story, output, lanes, dock, bar] = views.map((view) => view.element);
  document.title = `${run.title} · Tenure`;
  main.replaceChildren(html('div', { class: 'report' },
    html('h1', {}, run.title), html('div', { class: 'outcome' }, verdict, logs, summary(its, report), lanes), html('div', { class: 'state' }, ring, story), output), bar);
  bar.prepend(dock);
  its.draw();
}

/**
 * Returns the run for the second ring: the run without the last change, or else another scene with
 * the same faults. Returns null if there is neither.
 * @param {Player} its
 * @param {import('./address.js').Place} wanted
 * @returns {import('./twin.js').Other | null}
 */
function beside({ run, other, isCompared }, wanted) {
  if (isCompared && other) return { title: ['Without your last change, at the same moment'], run: other };
  const [scene] = run.beside;
  if (!scene || recorded) return null;
  const data = source.run({ ...wanted, scene: scene[0], set: '' });
  return { title: ['At the same moment: ', html('a', { href: `#scene=${scene[0]}` }, scene[1])], run: data.then((data) => new Recording(data)) };
}

/** Creates the button that copies the URL, which restores the current view. */
function copier() {
  const button = html('button', { class: 'copy', onclick: async () => {
    player?.rest();
    await navigator.clipboard.writeText(location.href);
    button.textContent = location.hostname === '127.0.0.1' ? 'Copied: it opens wherever “tenure lab” runs' : 'Copied';
    setTimeout(() => (button.textContent = 'Copy link'), 3000);
  } }, 'Copy link');
  return button;
}

/**
 * The keyboard shortcuts, by `KeyboardEvent.key`.
 * @type {Record<string, (player: Player) => void>}
 */
const KEYS = {
  ' ': (it) => it.toggle(), ArrowLeft: (it) => it.step(-1), ArrowRight: (it) => it.step(1), Home: (it) => it.rest(0), End: (it) => it.rest(it.run.length),
  n: () => guide?.go(1), b: () => guide?.go(-1), s: () => guide?.help(),
  ',': (it) => it.rest(it.t - 1), '.': (it) => it.rest(it.t + 1), '-': (it) => it.change(-1), '+': (it) => it.change(1), Escape: (it) => it.select(null),
};
addEventListener('keydown', (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  const isTaken = target.matches('input:not([type=range], [type=checkbox])')
    || (event.key === ' ' && target.matches('button, a, summary, [type=checkbox]'));
  if (!player || isTaken || event.ctrlKey || event.metaKey || event.altKey) return;
  const machine = Number(event.key) - 1;
  if (KEYS[event.key]) KEYS[event.key](player);
  else if (machine >= 0 && machine < player.run.machines) player.select({ machine });
  else return;
  event.preventDefault();
});

if (recorded) {
  const run = new Recording(JSON.parse(recorded));
  if (run.report) openReport(run, run.report);
  else open(run, { set: '', steps: [], at: null });
} else {
  addEventListener('hashchange', follow);
  follow();
}
