// Keys as directories. Of a directory with a million keys only its beginning is fetched: each
// response either lists a whole directory below, or is followed by a question that begins behind
// it.

import { call } from './api.js';
import { endOf, fromBase64 } from './bytes.js';
import { asked, within } from './rights.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 *
 * @typedef {object} Entry
 * @property {string} path The key, or how all keys in the folder begin.
 * @property {string} name The path without that of the folder above.
 * @property {boolean} isFolder
 * @property {number} keys How many keys of the folder were seen.
 * @property {boolean} isWhole Whether these are all.
 *
 * @typedef {{entries: Entry[], next: string | null}} Listing `next` is where the rest begins, if there is more.
 */

const PAGE = 1000;
/** How many entries are shown at a time. */
export const SHOWN = 200;
/** How many keys a search looks at. */
const SEARCHED = 20_000;
const FOUND = 100;

/** @param {Cluster} cluster @param {import('./rights.js').Span} span @param {number} limit */
async function keysIn(cluster, span, limit) {
  const { kvs = [], more = false } = await call(cluster.at, '/v3/kv/range', { ...asked(span), limit, keys_only: true });
  return { keys: /** @type {string[]} */ (kvs.map((/** @type {any} */ kv) => fromBase64(kv.key))), more };
}

/** The entry below a folder that a key belongs to. @param {string} folder @param {string} key @returns {Entry} */
function entryOf(folder, key) {
  // A slash at the beginning is part of the first name.
  const slash = key.indexOf('/', folder.length + 1);
  const path = slash < 0 ? key : key.slice(0, slash + 1);
  return { path, name: path.slice(folder.length), isFolder: slash >= 0, keys: 1, isWhole: true };
}

/**
 * What is directly in a folder, and may be seen.
 * @param {Cluster} cluster
 * @param {string} folder
 * @param {number} wanted
 * @returns {Promise<Listing>}
 */
export async function list(cluster, folder, wanted = SHOWN) {
  /** @type {Entry[]} */
  const entries = [];
  for (const span of within(cluster.rights?.read ?? [], { from: folder, to: endOf(folder) })) {
    /** @type {string | null} */
    let from = span.from;
    while (from !== null && (span.to === null || from < span.to)) {
      if (entries.length >= wanted) return { entries, next: from };
      const { keys, more } = await keysIn(cluster, { from, to: span.to }, PAGE);
      for (const key of keys) {
        const last = entries.at(-1);
        if (last?.isFolder && key.startsWith(last.path)) last.keys += 1;
        else if (entries.length >= wanted) return { entries, next: key };
        else entries.push(entryOf(folder, key));
      }
      const last = entries.at(-1);
      if (!more || !last) break;
      last.isWhole = !last.isFolder;
      from = last.isFolder ? endOf(last.path) : `${last.path}\0`;
    }
  }
  return { entries, next: null };
}

/**
 * Keys that contain a text: first those that begin with it.
 * @param {Cluster} cluster
 * @param {string} text
 * @param {() => boolean} isWanted Whether somebody still waits for the answer.
 * @returns {Promise<{keys: string[], isWhole: boolean}>}
 */
export async function search(cluster, text, isWanted) {
  const readable = cluster.rights?.read ?? [];
  /** @type {Set<string>} */
  const found = new Set();
  for (const span of within(readable, { from: text, to: endOf(text) })) (await keysIn(cluster, span, FOUND / 2)).keys.forEach((key) => found.add(key));
  let seen = 0;
  for (const span of readable) {
    let { from } = span;
    for (let more = true; more; ) {
      if (found.size >= FOUND || seen >= SEARCHED || !isWanted()) return { keys: [...found], isWhole: false };
      const page = await keysIn(cluster, { from, to: span.to }, 2000);
      page.keys.filter((key) => key.includes(text)).forEach((key) => found.add(key));
      seen += page.keys.length;
      more = page.more;
      from = `${page.keys.at(-1)}\0`;
    }
  }
  return { keys: [...found].slice(0, FOUND), isWhole: found.size <= FOUND };
}
