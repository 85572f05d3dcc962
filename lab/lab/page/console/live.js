// One watch on all that the user may see. It tells which keys have changed, as they do.

import { Gone, watch } from './api.js';
import { fromBase64 } from './bytes.js';
import { asked } from './rights.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {{key: string, revision: number, isNew: boolean, isDeletion: boolean}} Change
 */

const PAUSE_MS = 500;
/** How soon it is looked again whether there is a leader to ask. */
const SOON_MS = 50;
/** With more changes a second than these the page would be busy with reading them: it looks at the keys now and then instead. */
const BUSY = 2000;
const BUSY_MS = 10_000;

/** @param {any} event @returns {Change} */
function changeOf({ type, kv }) {
  return { key: fromBase64(kv.key), revision: Number(kv.mod_revision), isNew: kv.version === '1', isDeletion: type === 'DELETE' };
}

/**
 * Follows the keys for as long as the page is open.
 * @param {Cluster} cluster
 * @param {(changes: Change[] | null) => void} onchange Null when anything may have changed.
 */
export async function follow(cluster, onchange) {
  for (;;) {
    const spans = cluster.rights?.read ?? [];
    let pause = SOON_MS;
    if (spans.length && cluster.leader && !cluster.problem) pause = await listen(cluster, spans, onchange);
    await new Promise((wake) => setTimeout(wake, pause));
  }
}

/** Returns how long to wait before the next watch. @param {Cluster} cluster @param {import('./rights.js').Span[]} spans @param {(changes: Change[] | null) => void} onchange */
async function listen(cluster, spans, onchange) {
  const ending = new AbortController();
  let [second, seen] = [0, 0];
  try {
    for await (const { result } of watch(cluster.at, spans.map((span) => asked(span)), ending.signal)) {
      if (!result || result.canceled) break;
      // What has changed before it began was not heard.
      if (result.created) onchange(null);
      const changes = (result.events ?? []).map(changeOf);
      if (changes.length) onchange(changes);
      const now = Math.floor(Date.now() / 1000);
      seen = now === second ? seen + changes.length : changes.length;
      second = now;
      if (seen > BUSY) return BUSY_MS;
    }
  } catch (error) {
    if (error instanceof Gone) cluster.fail(error);
    // Otherwise the member has gone, and another one is asked.
  } finally {
    ending.abort();
  }
  return PAUSE_MS;
}
