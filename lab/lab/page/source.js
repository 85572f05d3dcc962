// The sources of runs: the server of `tenure lab`, an exported directory (`--export`), or a
// recording that is embedded in the page (`--record`).

import { query } from './address.js';
import { Engine } from './engine.js';

/**
 * @typedef {import('./address.js').Place} Place
 *
 * @typedef {object} Source
 * @property {boolean} plays Whether the source can play new runs, as interventions require.
 * @property {() => Promise<any>} scenes Fetches the catalogue of scenes.
 * @property {(place: Place) => Promise<any>} run Fetches the recording of a run.
 * @property {(place: Place, round: number) => Promise<any>} branches Plays one round of alternative
 *   futures of a run that violates a rule.
 */

/** Fetches JSON from the server of `tenure lab`. @param {string} path */
async function fetched(path) {
  let response;
  try {
    response = await fetch(path);
  } catch {
    throw new Error('The laboratory does not answer. Is “tenure lab” still running?');
  }
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

/**
 * Creates a source that plays runs by sending queries to `ask`.
 * @param {Source['scenes']} scenes
 * @param {(question: string, query: string) => Promise<any>} ask
 * @returns {Source}
 */
const playing = (scenes, ask) => ({
  plays: true,
  scenes,
  run: (place) => ask('run', query(place)),
  branches: (place, round) => ask('decide', `${query(place)}&round=${round}`),
});

const served = playing(() => fetched('data/scenes'), (question, fields) => fetched(`data/${question}?${fields}`));

const isLost = () => Promise.reject(new Error('This copy has recorded scenes only. “tenure lab” plays them again with your changes.'));

/**
 * Loads a data file of an exported directory. The files are scripts, because a page that was opened
 * from disk cannot fetch JSON.
 * @param {string} name
 */
function loaded(name) {
  const known = /** @type {any} */ (globalThis).tenureLab?.[name];
  if (known) return Promise.resolve(known);
  return new Promise((found, failed) => {
    const script = document.createElement('script');
    script.src = `data/${name}.js`;
    script.onload = () => found(/** @type {any} */ (globalThis).tenureLab[name]);
    script.onerror = () => failed(new Error(`there is no scene “${name}”`));
    document.head.append(script);
  });
}

/** @type {Source} */
const exported = {
  plays: false,
  scenes: () => loaded('scenes'),
  run: ({ scene, set, steps }) => (scene === undefined || set || steps.length ? isLost() : /^[a-z0-9-]{1,40}$/.test(scene) ? loaded(scene) : Promise.reject(new Error('there is no such scene'))),
  branches: isLost,
};

/** @type {Promise<Engine> | undefined} */
let engine;
const withEngine = playing(exported.scenes, async (question, fields) => {
  engine ??= loaded('engine').then((code) => new Engine(code));
  return (await engine).ask(question, fields);
});

/** The JSON of the run that `--record` has embedded in the page, or undefined. */
export const recorded = document.getElementById('recorded')?.textContent;

const directory = document.querySelector('meta[name=exported]')?.getAttribute('content');
export const source = directory === 'engine' ? withEngine : directory ? exported : served;
/** Whether the user can add interventions. */
export const plays = source.plays && !recorded;
