// Lists and searches keys as a tree of directories. A listing does not fetch all keys of a large
// subdirectory: if a page of results ends inside one, the next request starts after that
// subdirectory.

import { call } from './api.js';
import { endOf, fromBase64 } from './bytes.js';
import { asked, within } from './rights.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 *
 * @typedef {object} Entry A key or a subdirectory in a listing.
 * @property {string} path The key, or the common prefix of the subdirectory's keys.
 * @property {string} name The path relative to the parent directory.
 * @property {boolean} isFolder
 * @property {number} keys The number of keys in the subdirectory that were fetched.
 * @property {boolean} isWhole Whether `keys` counts all keys in the subdirectory.
 *
 * @typedef {{entries: Entry[], next: string | null}} Listing The entries of a directory. `next` is
 *   the key at which the listing continues, or null if it is complete.
 */

const PAGE = 1000;
/** The number of entries by which a listing is loaded and extended. */
export const SHOWN = 200;
/** The number of scanned keys after which a search stops. */
const SEARCHED = 20_000;
const FOUND = 100;

/**
 * Fetches up to `limit` keys of a range, without their values.
 * @param {Cluster} cluster
 * @param {import('./rights.js').Span} span
 * @param {number} limit
 */
async function keysIn(cluster, span, limit) {
  const { kvs = [], more = false } = await call(cluster.at, '/v3/kv/range', { ...asked(span), limit, keys_only: true });
  return { keys: /** @type {string[]} */ (kvs.map((/** @type {any} */ kv) => fromBase64(kv.key))), more };
}

/**
 * Returns the entry of a directory that is `key`, or that contains it.
 * @param {string} folder
 * @param {string} key
 * @returns {Entry}
 */
function entryOf(folder, key) {
  // A leading slash is part of the name, so that no directory has an empty name.
  const slash = key.indexOf('/', folder.length + 1);
  const path = slash < 0 ? key : key.slice(0, slash + 1);
  return { path, name: path.slice(folder.length), isFolder: slash >= 0, keys: 1, isWhole: true };
}

/**
 * Lists up to `wanted` direct children of a directory, among the keys that the user may read.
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
 * Searches for keys that contain `text`. Keys that begin with it come first.
 * @param {Cluster} cluster
 * @param {string} text
 * @param {() => boolean} isWanted Returns whether the result is still needed.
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
