// Where runs come from: the server of `tenure lab`, a folder that it has written (`--export`), or this very file (`--record`).

import { query } from './address.js';

/**
 * @typedef {import('./address.js').Place} Place
 *
 * @typedef {object} Source
 * @property {boolean} plays Whether it can play runs anew, and so with interventions.
 * @property {() => Promise<any>} scenes
 * @property {(place: Place) => Promise<any>} run
 * @property {(place: Place, round: number) => Promise<any>} branches A round of other futures of a run that fails.
 */

/** @param {string} path */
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

/** @type {Source} */
const served = {
  plays: true,
  scenes: () => fetched('data/scenes'),
  run: (place) => fetched(`data/run?${query(place)}`),
  branches: (place, round) => fetched(`data/decide?${query(place)}&round=${round}`),
};

const isLost = () => Promise.reject(new Error('This copy has recorded scenes only. “tenure lab” plays them again with your changes.'));

/** Files of a folder are scripts: a page that was opened from a disk may load nothing else. @param {string} name */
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

/** The one run of this file. */
export const recorded = document.getElementById('recorded')?.textContent;

export const source = document.querySelector('meta[name=exported]') ? exported : served;
/** Whether the reader can intervene. */
export const plays = source.plays && !recorded;
