// A single watch stream on all keys that the user may read. It reports changes to the views.

import { Gone, watch } from './api.js';
import { fromBase64 } from './bytes.js';
import { asked } from './rights.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {{key: string, revision: number, isNew: boolean, isDeletion: boolean}} Change
 */

const PAUSE_MS = 500;
/** The interval between checks whether a watch can start, which needs a leader and permissions. */
const SOON_MS = 50;
/**
 * The maximum number of changes per second that the page processes. Above it, the watch pauses for
 * `BUSY_MS`, and the keys are read again when it restarts.
 */
const BUSY = 2000;
const BUSY_MS = 10_000;

/** @param {any} event @returns {Change} */
function changeOf({ type, kv }) {
  return { key: fromBase64(kv.key), revision: Number(kv.mod_revision), isNew: kv.version === '1', isDeletion: type === 'DELETE' };
}

/**
 * Watches the keys for as long as the page is open, and restarts the watch whenever it ends.
 * @param {Cluster} cluster
 * @param {(changes: Change[] | null) => void} onchange Receives the changes, or null if any key may
 *   have changed.
 */
export async function follow(cluster, onchange) {
  for (;;) {
    const spans = cluster.rights?.read ?? [];
    let pause = SOON_MS;
    if (spans.length && cluster.leader && !cluster.problem) pause = await listen(cluster, spans, onchange);
    await new Promise((wake) => setTimeout(wake, pause));
  }
}

/**
 * Runs one watch stream until it ends. Returns the delay before the next one, in milliseconds.
 * @param {Cluster} cluster
 * @param {import('./rights.js').Span[]} spans
 * @param {(changes: Change[] | null) => void} onchange
 */
async function listen(cluster, spans, onchange) {
  const ending = new AbortController();
  let [second, seen] = [0, 0];
  try {
    for await (const { result } of watch(cluster.at, spans.map((span) => asked(span)), ending.signal)) {
      if (!result || result.canceled) break;
      // The watch does not report changes from before its creation, so the views must reload.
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
    // Any other error ends only this watch. The next one may use another member.
  } finally {
    ending.abort();
  }
  return PAUSE_MS;
}
