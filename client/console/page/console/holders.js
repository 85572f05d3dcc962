// The clients that hold leased keys and ephemeral znodes, like `tenure who`. Each member knows only
// its own clients, so all of them are asked.

import { Refusal, call } from './api.js';
import { bytesOf, fromBase64, label, toBase64 } from './bytes.js';

/**
 * @typedef {object} Holder A leased key or an ephemeral znode.
 * @property {string} key
 * @property {string} lease The lease id in decimal; empty for a znode.
 * @property {string} session The session id in decimal; empty for a key.
 * @property {string} client The user and the address; empty if no member knows them.
 *
 * @typedef {{name: string, holder: Holder, waiting: number}} ZnodeLock
 */

/** The maximum number of znodes that a member lists. */
export const MAX_LISTED = 100;

/**
 * Fetches the oldest leased keys and ephemeral znodes at and below `name`, oldest first.
 * @param {import('./cluster.js').Cluster} cluster
 * @param {string} name
 * @returns {Promise<Holder[]>}
 */
export async function holdersOf(cluster, name) {
  const ask = (/** @type {string} */ at) => call(at, '/v3/tenure/holders', { name: toBase64(name) }).catch((error) => {
    if (error instanceof Refusal) return null;
    throw error;
  });
  const responses = await Promise.all(cluster.members.filter(({ isUp }) => isUp).map(({ places }) => ask(places[0])));
  /** @type {any[][]} */
  const lists = responses.filter((response) => response !== null).map(({ holders = [] }) => holders);
  const known = lists.flat().filter(({ client }) => client).sort((a, b) => Number(b.recency ?? 0) - Number(a.recency ?? 0));
  return (lists[0] ?? []).map(({ key, lease, session }) => {
    const { address = '', user = '' } = known.find((it) => it.lease === lease && it.session === session)?.client ?? {};
    return { key: fromBase64(key), lease: lease ?? '', session: session ?? '', client: [label(bytesOf(user)), address].filter(Boolean).join(' at ') };
  });
}

/**
 * Finds ZooKeeper's locks and elections: the parents of sequential ephemeral znodes.
 * @param {Holder[]} holders
 * @returns {ZnodeLock[]}
 */
export function znodeLocks(holders) {
  /** @type {Map<string, ZnodeLock>} */
  const locks = new Map();
  for (const holder of holders.filter(({ key, session }) => session && /\d{10}$/.test(key))) {
    const name = holder.key.slice(0, holder.key.lastIndexOf('/')) || '/';
    const lock = locks.get(name);
    if (lock) lock.waiting++;
    else locks.set(name, { name, holder, waiting: 0 });
  }
  return [...locks.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}
