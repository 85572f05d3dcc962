// Colours. Each term has one, and always its number beside it, for those who tell colours apart
// badly.

/** How many terms have a colour of their own. */
const COLOURS = 6;

/** The class that colours something by its term. @param {number} term */
export const termClass = (term) => (term ? `t${((term - 1) % COLOURS) + 1}` : 't0');

/** @type {Map<string, string>} */
const known = new Map();
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => known.clear());

/** A colour of the style sheet, for canvases. @param {string} name */
export function colour(name) {
  const found = known.get(name) ?? getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
  known.set(name, found);
  return found;
}

/** The colour of a term, for canvases. @param {number} term */
export const termColour = (term) => colour(termClass(term));
