// The user's permissions. The members enforce them; the page uses them only to hide data and
// actions for which a request would be rejected.

import { Refusal, call } from './api.js';
import { fromBase64 } from './bytes.js';

/**
 * @typedef {object} Span A half-open range of keys.
 * @property {string} from The first key of the range.
 * @property {string | null} to The exclusive end, or null if the range is unbounded.
 *
 * @typedef {object} Rights
 * @property {string | null} user
 * @property {boolean} isRoot Whether the user may change everything, including the membership and
 *   the leader.
 * @property {Span[]} read
 * @property {Span[]} write
 * @property {string} why A message that explains the restrictions; empty if there are none.
 */

/** @type {Span} */
const ALL = { from: '\0', to: null };

/** Returns whether one of the ranges contains `key`. @param {Span[]} spans @param {string} key */
export const has = (spans, key) => spans.some(({ from, to }) => from <= key && (to === null || key < to));

/**
 * Returns the non-empty intersections of `spans` with the range `other`.
 * @param {Span[]} spans
 * @param {Span} other
 * @returns {Span[]}
 */
export function within(spans, other) {
  const cut = spans.map(({ from, to }) => ({
    from: from > other.from ? from : other.from,
    to: to === null ? other.to : other.to === null || to < other.to ? to : other.to,
  }));
  return cut.filter(({ from, to }) => to === null || from < to);
}

/** Converts a range to the fields `key` and `range_end` of a request. @param {Span} span */
export function asked({ from, to }) {
  if (to === `${from}\0`) return { key: btoa(from) };
  return { key: btoa(from || '\0'), range_end: btoa(to ?? '\0') };
}

/**
 * Fetches the permissions of `user` from the endpoint `at`.
 * @param {string} at
 * @param {string | null} user
 * @returns {Promise<Rights>}
 */
export async function rightsOf(at, user) {
  const all = { user, isRoot: true, read: [ALL], write: [ALL], why: '' };
  const none = { user, isRoot: false, read: [], write: [] };
  try {
    const { enabled } = await call(at, '/v3/auth/status');
    if (!enabled) return { ...all, user: null };
    if (user === null) return { ...none, why: 'This cluster has users, and the console was started without one. Start it again with --user NAME.' };
    const { roles = [] } = await call(at, '/v3/auth/user/get', { name: user });
    if (roles.includes('root')) return all;
    const grants = (await Promise.all(roles.map((/** @type {string} */ role) => call(at, '/v3/auth/role/get', { role })))).flatMap(({ perm = [] }) => perm);
    const spans = (/** @type {string} */ kind) => joined(grants.filter(({ permType = 'READ' }) => permType === kind || permType === 'READWRITE').map(spanOf));
    const why = grants.length ? `You see only what the ${roles.length === 1 ? 'role' : 'roles'} ${roles.join(', ')} may read.` : `The user ${user} has no rights to any key.`;
    return { ...none, read: spans('READ'), write: spans('WRITE'), why };
  } catch (error) {
    if (error instanceof Refusal && error.isDenied) return { ...none, why: `${error.message}.` };
    throw error;
  }
}

/**
 * Converts the `key` and `range_end` of a permission to a range.
 * @param {{key?: string, range_end?: string}} grant
 * @returns {Span}
 */
function spanOf(grant) {
  const [from, end] = [fromBase64(grant.key), fromBase64(grant.range_end)];
  return { from, to: end === '' ? `${from}\0` : end === '\0' ? null : end };
}

/** Sorts ranges, and merges those that overlap or touch. @param {Span[]} spans */
function joined(spans) {
  /** @type {Span[]} */
  const all = [];
  for (const span of [...spans].sort((a, b) => (a.from < b.from ? -1 : 1))) {
    const last = all.at(-1);
    if (!last || (last.to !== null && last.to < span.from)) all.push({ ...span });
    else if (last.to !== null && (span.to === null || span.to > last.to)) last.to = span.to;
  }
  return all;
}
