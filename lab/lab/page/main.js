// The laboratory's page: the list of scenes, or one run. Which, the address says.

import { link, place, query, remember } from './address.js';
import { Changes } from './changes.js';
import { html } from './dom.js';
import { Guide } from './guide.js';
import { Lanes } from './lanes.js';
import { list } from './list.js';
import { Logs } from './logs.js';
import { Panel } from './panel.js';
import { Player } from './player.js';
import { Recording } from './recording.js';
import { Ring } from './ring.js';
import { plays, recorded, source } from './source.js';
import { Captions, Story } from './text.js';
import { Timeline } from './timeline.js';
import { shadow, Twin } from './twin.js';
import { Verdict } from './verdict.js';

const main = /** @type {HTMLElement} */ (document.querySelector('main'));
const problem = /** @type {HTMLElement} */ (document.querySelector('.problem'));
const KEY = 'Choose a member or a link. A grey arc is a timer running down, a dot a message; a red bar is at the end of a link where nothing arrives.';
/** @type {Player | null} */
let player = null;
/** @type {Guide | null} */
let guide = null;
/** What is played: when the address changes otherwise, this page did it. */
let shown = '';

/** @param {string} text */
function say(text) {
  problem.textContent = text;
  problem.hidden = !text;
}

/** Shows what the address says. */
async function follow() {
  const { hash } = location;
  const wanted = place();
  const isList = wanted.scene === undefined && wanted.seed === undefined;
  const key = isList ? 'list' : query(wanted);
  if (key === shown) {
    if (!player) return;
    // Without a tour the scene has its own words again.
    if (guide === null ? Guide.title : !Guide.title) return open(player.run, wanted);
    guide?.follow();
    if (wanted.at !== null && Math.abs(player.t - wanted.at) > 0.06) player.rest(wanted.at);
    return;
  }
  try {
    const [data, other] = await Promise.all([isList ? source.scenes() : source.run(wanted), wanted.two && wanted.steps.length ? without(wanted) : null]);
    // The reader may have gone on meanwhile.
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
 * Plays again with other interventions or settings, and goes on from the same moment.
 * @param {string[]} steps
 * @param {number} t
 * @param {string} [set]
 * @returns {Promise<Player | null>} The new player; null if that cannot be played.
 */
async function again(steps, t, set = place().set) {
  // The reader has gone on already, and the next run is on its way.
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
    if (wasPlaying || steps.length > (before?.run.added.length ?? 0)) player?.toggle();
    return player;
  } catch (error) {
    say(String(/** @type {Error} */ (error).message));
    return null;
  }
}

/** The same run without the last intervention. @param {import('./address.js').Place} wanted */
async function without(wanted) {
  return new Recording(await source.run({ ...wanted, steps: wanted.steps.slice(0, -1) }));
}

/** Shows the run before the last change beside this one, or no longer. */
async function compare() {
  if (!player) return;
  const wanted = { ...place(), two: !player.isCompared };
  const other = player.other ?? (await without(wanted));
  const { run, t } = player;
  history.replaceState(null, '', link(wanted, t));
  open(run, { ...wanted, at: t }, player, other);
}

/** An intervention, written as in links: `crash n1` happens now, and `+20 crash n1` in 20 ms. @param {number} t @param {string} step */
function timed(t, step) {
  const [, later = '0', what] = /** @type {RegExpMatchArray} */ (step.match(/^(?:\+(\d+) )?(.*)$/));
  return `${Math.round((t + Number(later)) * 1000) / 1000} ${what}`;
}

/**
 * Shows a run.
 * @param {Recording} run
 * @param {import('./address.js').Place} wanted
 * @param {Player | null} [before] The player until now, if the reader has changed something.
 * @param {Recording | null} [other] The same run before the last change.
 */
function open(run, wanted, before = null, other = before?.run ?? null) {
  const its = new Player(run, other);
  its.isCompared = other !== null && wanted.two === true;
  before?.retire();
  player = its;
  its.t = Math.min(wanted.at ?? run.captions[0]?.t ?? 0, run.length);
  if (before) [its.speed, its.selection] = [before.speed, before.selection && 'flight' in before.selection ? null : before.selection];
  const change = (/** @type {string[]} */ more, /** @type {string | undefined} */ set) => again([...wanted.steps, ...more.map((step) => timed(its.t, step))], its.t, set);
  const hands = !plays ? null : {
    intervene: (/** @type {string[]} */ ...steps) => change(steps, undefined),
    undo: () => again(wanted.steps.slice(0, -its.changed), its.t),
    compare,
    set: (/** @type {string} */ set) => again(wanted.steps, its.t, set),
  };
  const branch = !plays ? null : (/** @type {number} */ round) => source.branches(wanted, round);
  guide = Guide.title ? new Guide(its, change) : null;
  const parting = its.isCompared ? its.parting?.t : undefined;
  const first = new Lanes(its, undefined, parting);
  const lanes = [first, its.isCompared && other && new Lanes(shadow(its, other), 'Without your last change', parting, first)].filter((view) => view !== false && view !== null);
  const views = [new Ring(its), guide ?? new Captions(its), new Logs(its), new Changes(its, hands), new Story(its), new Panel(its, hands), new Timeline(its), new Twin(its, beside(its, wanted)), new Verdict(its, branch)];
  its.views = [...views, ...lanes].map((view) => () => view.draw());
  if (!recorded) its.onrest = () => remember(wanted, its.t);
  const [ring, words, logs, changes, story, dock, bar, second, verdict] = views.map((view) => view.element);
  const title = Guide.title ?? run.title;
  document.title = `${title} · Tenure`;
  const top = scrollY;
  main.replaceChildren(html('div', { class: 'run' },
    html('h1', {}, title, !recorded && copier(), !Guide.title && run.claim !== '' && html('small', { class: 'claim' }, run.claim)),
    html('div', { class: 'stage' }, ring, second, html('p', { class: 'quiet key' }, KEY)), html('div', { class: 'beside' }, words, verdict, story), logs, changes, html('div', { class: 'over-time' }, ...lanes.map((view) => view.element))), bar);
  bar.prepend(dock);
  scrollTo(0, before ? top : 0);
  its.draw();
  if (!before && wanted.at === null && !matchMedia('(prefers-reduced-motion: reduce)').matches) its.toggle();
}

/**
 * What stands beside the run: its other future, or a scene with the same faults.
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

/** Copies the address, which holds everything. */
function copier() {
  const button = html('button', { class: 'copy', onclick: async () => {
    player?.rest();
    await navigator.clipboard.writeText(location.href);
    button.textContent = location.hostname === '127.0.0.1' ? 'Copied: it opens wherever “tenure lab” runs' : 'Copied';
    setTimeout(() => (button.textContent = 'Copy link'), 3000);
  } }, 'Copy link');
  return button;
}

/** @type {Record<string, (player: Player) => void>} */
const KEYS = {
  ' ': (it) => it.toggle(), ArrowLeft: (it) => it.step(-1), ArrowRight: (it) => it.step(1), Home: (it) => it.rest(0), End: (it) => it.rest(it.run.length),
  n: () => guide?.go(1), b: () => guide?.go(-1), s: () => guide?.help(),
  ',': (it) => it.rest(it.t - 1), '.': (it) => it.rest(it.t + 1), '-': (it) => it.change(-1), '+': (it) => it.change(1), Escape: (it) => it.select(null),
};
addEventListener('keydown', (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  const isTaken = target.matches('input:not([type=range])') || (event.key === ' ' && target.matches('button, a, summary'));
  if (!player || isTaken || event.ctrlKey || event.metaKey || event.altKey) return;
  const machine = Number(event.key) - 1;
  if (KEYS[event.key]) KEYS[event.key](player);
  else if (machine >= 0 && machine < player.run.machines) player.select({ machine });
  else return;
  event.preventDefault();
});

if (recorded) open(new Recording(JSON.parse(recorded)), { set: '', steps: [], at: null });
else {
  addEventListener('hashchange', follow);
  follow();
}
