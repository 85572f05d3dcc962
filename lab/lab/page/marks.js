// Finds the members, the log index and the requests that the explanation of a violation names.
//
// The checkers of all engines write `n3` for a member, and `entry 7` or `7@2` for an entry. Reading
// that notation keeps the picture in agreement with the text, whichever checker wrote it.

/**
 * @typedef {import('./recording.js').Recording} Recording
 * @typedef {import('./recording.js').Request} Request
 *
 * @typedef {object} Marks
 * @property {Map<number, 'violator' | 'involved'>} machines The style of each marked machine.
 * @property {number} index The marked log index, or 0.
 * @property {Request[]} requests The requests that contradict each other.
 */

/** A member's name as a word of its own, which excludes the strings in quoted JSON. */
const MEMBER = /(?<=^| )n(\d+)(?=$|[ ,;:'@])/g;
/** A quoted configuration, whose members are not all involved. */
const CONFIGURATION = /“voters [^”]*”/g;
const INDEX = /(?<=^| )(?:(?:entry|matchIndex|lastApplied|commitIndex goes back from) (\d+)|(\d+)@\d)/;

/** @type {Marks} */
export const NO_MARKS = { machines: new Map(), index: 0, requests: [] };

/** Returns the marks for the violation of a run. @param {Recording} run @returns {Marks} */
export function marksOf(run) {
  if (!run.verdict) return NO_MARKS;
  const { cause, t, machine: violator } = run.verdict;
  const requests = run.requests.filter((request) => request.asked <= t && isNamed(request, run.verdict));
  const ids = [...cause.replace(CONFIGURATION, '').matchAll(MEMBER)].map(([, id]) => Number(id));
  const machines = new Map();
  for (let machine = 0; machine < run.machines; machine++) {
    const isInvolved = ids.includes(run.stateAt(machine, t).id) || requests.some((request) => request.machine === machine);
    if (isInvolved) machines.set(machine, machine === violator ? 'violator' : 'involved');
  }
  const [, inWords, inNotation] = cause.match(INDEX) ?? [];
  return { machines, index: Number(inWords ?? inNotation ?? 0), requests };
}

/** Returns the key of a request such as `write a=1`. @param {Request} request */
export const keyOf = (request) => request.text.split(/[ =]/)[1];

/** @param {Request} request @param {{cause: string, t: number}} verdict */
function isNamed(request, { cause, t }) {
  const { text, machine, asked, answered, known, response } = request;
  // The model of another protocol names the lost write, at the time of the read that misses it.
  const [write, key] = cause.match(/^(\w)=\d+/) ?? [];
  if (write) return text.endsWith(` ${write}`) || (keyOf(request) === key && [answered, known].includes(t));
  return cause.includes(`“${text}”, sent to n${machine + 1} at ${asked} ms`) && (known > t || cause.includes(`“${response}” at ${known} ms`));
}
