// The colours and labels of terms. Views show both, for users with colour blindness.

/** The number of term colours. Higher terms reuse them. */
const COLOURS = 6;

/** Returns the CSS class that gives an element the colour of a term. @param {number} term */
export const termClass = (term) => (term ? `t${((term - 1) % COLOURS) + 1}` : 't0');

/** @type {Map<string, string>} */
const known = new Map();
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => known.clear());

/**
 * Returns the value of the CSS colour variable `--name`, for drawing on a canvas.
 * @param {string} name
 */
export function colour(name) {
  const found = known.get(name) ?? getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
  known.set(name, found);
  return found;
}

/** Returns the colour of a term, for drawing on a canvas. @param {number} term */
export const termColour = (term) => colour(termClass(term));

/** Formats a term or an index, which a faulty program may make huge. @param {number} number */
export const compact = (number) => (number < 1e7 ? String(number) : `…${number > Number.MAX_SAFE_INTEGER ? '' : String(number).slice(-3)}`);

/**
 * Formats a member's term, such as “term 3”. Returns an empty string if no term applies.
 * @param {{termName: string}} run
 * @param {{term: number, does?: string}} state
 */
export function termOf(run, { term, does }) {
  return run.termName && (term || !does) ? run.termName + compact(term) : '';
}
