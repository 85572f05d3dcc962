// The fragment of the address holds everything: scene or seed, settings, interventions, the moment,
// and the step of a tour. So a link restores what one sees.

/**
 * @typedef {object} Place
 * @property {string} [scene]
 * @property {string} [seed]
 * @property {string} set Settings that differ: `members:5,spread:0`.
 * @property {string[]} steps Added interventions: `400 crash n1`.
 * @property {number | null} at The moment in milliseconds.
 * @property {boolean} [two] Whether the run before the last intervention is shown, too.
 * @property {string} [tour] The name of a tour.
 * @property {number} [step] Its step, counted from 1.
 */

/** @returns {Place} */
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

/** What determines the run, for the server and for links. @param {Place} place */
export function query({ scene, seed, set, steps }) {
  const text = (/** @type {string} */ value) => encodeURIComponent(value).replaceAll('%20', '+').replaceAll('%2C', ',').replaceAll('%3A', ':');
  const fields = [scene !== undefined ? `scene=${text(scene)}` : `seed=${text(seed ?? '')}`];
  if (set) fields.push(`set=${text(set)}`);
  if (steps.length) fields.push(`do=${text(steps.join(','))}`);
  return fields.join('&');
}

/** The address of a moment. @param {Place} place @param {number} t */
export function link(place, t) {
  const tour = place.tour ? `&tour=${encodeURIComponent(place.tour)}&step=${place.step}` : '';
  return `#${query(place)}&at=${Math.round(t * 1000) / 1000}${place.two ? '&two=1' : ''}${tour}`;
}

/** Puts the moment into the address, without a new entry in the history. @param {Place} run @param {number} t */
export function remember(run, t) {
  // The tour may have gone on since this run began.
  const { two, tour, step } = place();
  history.replaceState(null, '', link({ ...run, two, tour, step }, Math.round(t * 10) / 10));
}
