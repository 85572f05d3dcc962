// Two futures of one past: where they part, and what comes of it.

/**
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {{t: number, here: string, there: string}} Parting What the one has next that is worth telling, and the other.
 */

/** Something that happens only so many milliseconds earlier or later is no news. */
const SOON = 20;

/**
 * The first message that is not the same in both, and the first events in words; null if there is no difference.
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

/** What the one tells first that the other does not tell at about the same time. @param {Recording} run @param {Recording} other */
function firstNews(run, other) {
  /** @type {Map<string, number[]>} */
  const told = new Map();
  for (const { t, text } of other.moments) told.set(text, [...(told.get(text) ?? []), t]);
  // What was done is no consequence of it.
  const done = new Set([...run.added, ...other.added].map(({ t }) => t));
  return run.moments.find(({ t, text }) => !done.has(t) && !told.get(text)?.some((time) => Math.abs(time - t) < SOON));
}

/** @param {import('./recording.js').Moment | undefined} moment */
const inWords = (moment) => (moment ? `${moment.text} (${moment.t.toFixed(0)} ms)` : '');
