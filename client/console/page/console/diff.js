// Computes the difference between two texts: by lines, or by words if neither has a line break.

/** @typedef {{kind: 'same' | 'old' | 'new', text: string}} Part */

/**
 * The maximum size of the longest common subsequence table. Above it, the differing section is
 * shown as replaced entirely.
 */
const CELLS = 4_000_000;

/**
 * Returns the unchanged, removed and added parts that turn `old` into `now`.
 * @param {string} old
 * @param {string} now
 * @returns {Part[]}
 */
export function diff(old, now) {
  const pieces = /\n/.test(old + now) ? /(?<=\n)/ : /(?<=[^\p{L}\p{N}])|(?=[^\p{L}\p{N}])/u;
  const [a, b] = [old.split(pieces), now.split(pieces)];
  let [begin, end] = [0, 0];
  while (begin < a.length && a[begin] === b[begin]) begin += 1;
  while (end < Math.min(a.length, b.length) - begin && a[a.length - 1 - end] === b[b.length - 1 - end]) end += 1;
  const middle = between(a.slice(begin, a.length - end), b.slice(begin, b.length - end));
  return joined([...a.slice(0, begin).map(same), ...middle, ...a.slice(a.length - end).map(same)]);
}

/** @param {string} text @returns {Part} */
const same = (text) => ({ kind: 'same', text });

/**
 * Compares two lists of lines or words by their longest common subsequence.
 * @param {string[]} a
 * @param {string[]} b
 * @returns {Part[]}
 */
function between(a, b) {
  if (a.length * b.length > CELLS) return [{ kind: 'old', text: a.join('') }, { kind: 'new', text: b.join('') }];
  const width = b.length + 1;
  // Cell (i, j) is the length of the longest common subsequence of `a.slice(i)` and `b.slice(j)`.
  const common = new Uint32Array((a.length + 1) * width);
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i * width + j] = a[i] === b[j] ? common[(i + 1) * width + j + 1] + 1 : Math.max(common[(i + 1) * width + j], common[i * width + j + 1]);
    }
  }
  /** @type {Part[]} */
  const parts = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    if (i < a.length && j < b.length && a[i] === b[j]) {
      parts.push(same(a[i++]));
      j += 1;
    } else if (j === b.length || (i < a.length && common[(i + 1) * width + j] >= common[i * width + j + 1])) parts.push({ kind: 'old', text: a[i++] });
    else parts.push({ kind: 'new', text: b[j++] });
  }
  return parts;
}

/** Merges adjacent parts of the same kind, and drops empty parts. @param {Part[]} parts */
function joined(parts) {
  /** @type {Part[]} */
  const all = [];
  for (const part of parts) {
    const last = all.at(-1);
    if (last?.kind === part.kind) last.text += part.text;
    else if (part.text) all.push({ ...part });
  }
  return all;
}
