// Reads and writes the URL fragment, which holds the page's state: the scene or seed, the settings,
// the interventions, the simulated time and the step of a tour. A link therefore restores the view.

/**
 * @typedef {object} Place The state that the URL fragment holds.
 * @property {string} [scene]
 * @property {string} [seed]
 * @property {string} set The settings that differ from the scene's: `members:5,spread:0`.
 * @property {string[]} steps The interventions that the user has added: `400 crash n1`.
 * @property {number | null} at The simulated time to show, in milliseconds.
 * @property {boolean} [two] Whether the run without the last intervention is shown too.
 * @property {string} [tour] The name of the active tour.
 * @property {number} [step] The step of the tour, counted from 1.
 */

/** Parses the current URL fragment. @returns {Place} */
export function place() {
  const fields = new URLSearchParams(location.hash.slice(1));
  const at = Number.parseFloat(fields.get('at') ?? '');
  return {
    scene: fields.get('scene') ?? undefined,
    seed: fields.get('seed') ?? undefined,
    set: fields.get('set') ?? '',
    steps: (fields.get('do') ?? '').split(',').map((step) => step.trim()).filter(Boolean),
    at: Number.isFinite(at) ? at : null,
    two: fields.has('two'),
    tour: fields.get('tour') ?? undefined,
    step: Number.parseInt(fields.get('step') ?? '1') || 1,
  };
}

/**
 * Returns the URL parameters that determine a run, for use in requests and in links.
 * @param {Place} place
 */
export function query({ scene, seed, set, steps }) {
  const text = (/** @type {string} */ value) => encodeURIComponent(value).replaceAll('%20', '+').replaceAll('%2C', ',').replaceAll('%3A', ':');
  const fields = [scene !== undefined ? `scene=${text(scene)}` : `seed=${text(seed ?? '')}`];
  if (set) fields.push(`set=${text(set)}`);
  if (steps.length) fields.push(`do=${text(steps.join(','))}`);
  return fields.join('&');
}

/** Returns the URL fragment that shows a run at time `t`. @param {Place} place @param {number} t */
export function link(place, t) {
  const tour = place.tour ? `&tour=${encodeURIComponent(place.tour)}&step=${place.step}` : '';
  return `#${query(place)}&at=${Math.round(t * 1000) / 1000}${place.two ? '&two=1' : ''}${tour}`;
}

/**
 * Stores the time `t` in the URL, without adding an entry to the browser's history.
 * @param {Place} run
 * @param {number} t
 */
export function remember(run, t) {
  // The tour and the comparison may have changed since this run was opened, so read them again.
  const { two, tour, step } = place();
  history.replaceState(null, '', link({ ...run, two, tour, step }, Math.round(t * 10) / 10));
}

/**
 * Merges two lists of settings. If both contain a setting, the value in `other` wins.
 * @param {string} one
 * @param {string} other Settings in URL notation, such as `members:5,spread:0`.
 */
export function merged(one, other) {
  const pairs = [one, other].flatMap((text) => text.split(',')).filter(Boolean).map((word) => /** @type {[string, string]} */ (word.split(':')));
  return [...new Map(pairs)].map((pair) => pair.join(':')).join(',');
}
