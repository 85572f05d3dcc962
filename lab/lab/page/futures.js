// Compares two runs with a common past, to find the point at which they diverge.

/**
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {{t: number, here: string, there: string}} Parting The time at which two runs diverge,
 *   and a description of the first differing event in the displayed run (`here`) and in the other
 *   run (`there`).
 */

/** The time in milliseconds within which events with the same text count as the same event. */
const SOON = 20;

/**
 * Finds the first message or event that differs between two runs. Returns null if there is none.
 * @param {Recording} run
 * @param {Recording} other
 * @returns {Parting | null}
 */
export function parting(run, other) {
  const sign = (/** @type {import('./recording.js').Flight} */ { left, end, isLost, from, to, text }) => [left, isLost || end, from, to, text].join();
  const at = run.flights.findIndex((flight, place) => !other.flights[place] || sign(flight) !== sign(other.flights[place]));
  const place = at < 0 && other.flights.length > run.flights.length ? run.flights.length : at;
  const message = Math.min(run.flights[place]?.left ?? Infinity, other.flights[place]?.left ?? Infinity);
  const [here, there] = [firstNews(run, other), firstNews(other, run)];
  const t = Math.min(message, here?.t ?? Infinity, there?.t ?? Infinity);
  return t === Infinity ? null : { t, here: inWords(here) || 'nothing that is worth telling', there: inWords(there) };
}

/**
 * Returns the first event of `run` that does not occur in `other` at about the same time.
 * @param {Recording} run
 * @param {Recording} other
 */
function firstNews(run, other) {
  /** @type {Map<string, number[]>} */
  const told = new Map();
  for (const { t, text } of other.moments) told.set(text, [...(told.get(text) ?? []), t]);
  // Skip events at the time of an intervention: they are the change itself, not its consequence.
  const done = new Set([...run.added, ...other.added].map(({ t }) => t));
  return run.moments.find(({ t, text }) => !done.has(t) && !told.get(text)?.some((time) => Math.abs(time - t) < SOON));
}

/** @param {import('./recording.js').Moment | undefined} moment */
const inWords = (moment) => (moment ? `${moment.text} (${moment.t.toFixed(0)} ms)` : '');
