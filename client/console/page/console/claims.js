// The view of leases, and of the locks and elections that are built on them.
//
// A client of etcd or Tenure claims a name by creating the key `NAME/LEASE`, where `LEASE` is its
// lease id. The oldest key under a name holds the lock, or leads the election. The key's value
// identifies the holder, if the client has set one. A client of ZooKeeper creates a sequential
// ephemeral znode instead.

import { html, set } from '../dom.js';
import { Refusal, call } from './api.js';
import { isOnScreen } from './bars.js';
import { endOf, fromBase64, hex, label, of, shown, toBase64 } from './bytes.js';
import { ask } from './dialog.js';
import { MAX_LISTED, holdersOf, znodeLocks } from './holders.js';
import { Rows } from './rows.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./holders.js').Holder} Holder
 * @typedef {import('./holders.js').ZnodeLock} ZnodeLock
 *
 * @typedef {object} Lease
 * @property {string} id The lease id, in decimal.
 * @property {number} granted The granted TTL, in seconds.
 * @property {number} ends The expiry time unless the lease is renewed, as `Date.now()` counts it.
 * @property {string[] | null} keys The attached keys, or null if the user may not read them.
 *
 * @typedef {{name: string, holder: string, lease: string, revision: number, waiting: number}} Claim
 *   The current holder of a lock or leader of an election, and the number of waiting clients.
 */

const ASK_MS = 2000;
/** The maximum number of leases whose details are fetched. Further leases are only counted. */
const LEASES = 60;
const KEYS = 5;
/** The pause between two lists of holders, for which each member scans its znodes. */
const HOLDERS_MS = 10_000;
/** The maximum number of locks whose holder is looked up by name, if that list misses it. */
const LOOKUPS = 5;

/** @param {number} waiting */
const waiters = (waiting) => (waiting ? `${of(waiting, 'other')} wait${waiting === 1 ? 's' : ''}` : '');

/**
 * Fetches a lease's TTL and keys. Returns null if the lease has expired.
 * @param {Cluster} cluster
 * @param {string} id
 * @returns {Promise<Lease | null>}
 */
async function leaseOf(cluster, id) {
  const ask = (/** @type {boolean} */ keys) => call(cluster.at, '/v3/lease/timetolive', { ID: id, keys });
  const answer = await ask(true).catch((error) => {
    if (error instanceof Refusal && error.isDenied) return ask(false).then((rest) => ({ ...rest, isDenied: true }));
    throw error;
  });
  if (Number(answer.TTL ?? 0) < 0) return null;
  return { id, granted: Number(answer.grantedTTL ?? 0), ends: Date.now() + Number(answer.TTL ?? 0) * 1000, keys: answer.isDenied ? null : (answer.keys ?? []).map(fromBase64) };
}

/**
 * Fetches the holder of a lock or election, and the number of waiting clients. Returns null if
 * there is no holder.
 * @param {Cluster} cluster
 * @param {string} name
 * @returns {Promise<Claim | null>}
 */
async function claimOf(cluster, name) {
  const range = { key: toBase64(`${name}/`), range_end: toBase64(endOf(`${name}/`) ?? '\0') };
  const { kvs = [], count = 0 } = await call(cluster.at, '/v3/kv/range', { ...range, sort_order: 'ASCEND', sort_target: 'CREATE', limit: 1 });
  const [oldest] = kvs;
  return oldest ? { name, holder: fromBase64(oldest.value), lease: oldest.lease ?? '0', revision: Number(oldest.create_revision), waiting: Number(count) - 1 } : null;
}

export class Claims {
  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.cluster = cluster;
    /** @type {Lease[]} */
    this.leases = [];
    /** @type {Claim[]} */
    this.claims = [];
    this.count = 0;
    this.isDenied = false;
    this.locks = new Rows(html('ul', { class: 'claims' }), (/** @type {Claim} */ claim) => this.lock(claim));
    /** @type {Holder[]} */
    this.holders = [];
    this.holdersDueAt = 0;
    this.znodeLocks = new Rows(html('ul', { class: 'claims', 'aria-label': 'Locks of znodes' }), (/** @type {ZnodeLock} */ lock) => this.znodeLock(lock));
    this.list = new Rows(html('ul', { class: 'claims' }), (/** @type {Lease} */ lease) => this.lease(lease));
    this.noLocks = html('p', { class: 'quiet' });
    this.noLeases = html('p', { class: 'quiet' });
    this.element = html('section', { class: 'box claims-box', 'aria-label': 'Locks and leases' }, html('h2', {}, 'Locks and elections'), this.locks.element, this.znodeLocks.element, this.noLocks, html('h2', {}, 'Leases'), this.list.element, this.noLeases);
  }

  start() {
    this.cluster.repeat(ASK_MS, () => this.look());
  }

  async look() {
    const { cluster } = this;
    if (!cluster.leader || !cluster.rights?.read.length) return;
    // As in etcd, only a user who may read the keys of all leases may list them.
    const { leases = [], isDenied = false } = await call(cluster.at, '/v3/lease/leases').catch((error) => {
      if (error instanceof Refusal && error.isDenied) return { isDenied: true };
      throw error;
    });
    this.isDenied = isDenied;
    this.count = leases.length;
    const found = await Promise.all(leases.slice(0, LEASES).map((/** @type {{ID: string}} */ { ID }) => leaseOf(cluster, ID)));
    this.leases = found.filter((lease) => lease !== null);
    const names = this.leases.flatMap(({ id, keys }) => (keys ?? []).filter((key) => key.endsWith(`/${hex(id)}`)).map((key) => key.slice(0, key.lastIndexOf('/'))));
    const claims = await Promise.all([...new Set(names)].sort().map((name) => claimOf(cluster, name)));
    this.claims = claims.filter((claim) => claim !== null);
    this.draw();
  }

  /** Asks for the clients of the locks, if the view is on the screen and a poll is due. */
  async poll() {
    const { cluster } = this;
    const hasLocks = this.claims.length || cluster.tree?.ephemerals || this.holders.length;
    if (!this.knowsHolders || !cluster.leader || !hasLocks || performance.now() < this.holdersDueAt || !isOnScreen(this.element)) return;
    const holders = await holdersOf(cluster, '');
    const missing = this.claims.filter((claim) => !holders.some(({ lease }) => lease === claim.lease));
    for (const { name } of missing.slice(0, LOOKUPS)) holders.push(...(await holdersOf(cluster, `${name}/`)).filter(({ lease }) => lease));
    this.holders = holders;
    this.holdersDueAt = performance.now() + HOLDERS_MS;
    this.draw();
  }

  get knowsHolders() {
    return this.cluster.isTenure && Boolean(this.cluster.rights?.isRoot);
  }

  /** Returns the text about the locks that are not listed, or `none`. @param {string} none */
  aboutLocks(none) {
    const ephemerals = this.cluster.tree?.ephemerals ?? 0;
    if (ephemerals && !this.knowsHolders) return `${this.claims.length || !this.isDenied ? '' : `${none} `}Only root may list the locks of znodes.`;
    if (ephemerals > MAX_LISTED) return `Only the oldest ${MAX_LISTED} ephemeral znodes were searched. “tenure who PATH” finds any lock.`;
    return this.claims.length || this.znodeLocks.known.size ? '' : none;
  }

  draw() {
    this.locks.draw(this.claims.map((claim) => [claim.name, claim]));
    this.znodeLocks.draw(znodeLocks(this.holders).map((lock) => [lock.name, lock]));
    this.list.draw(this.leases.map((lease) => [lease.id, lease]));
    const none = this.isDenied ? 'You lack the permission to list leases.' : this.cluster.leader ? 'There are none.' : 'Nobody can tell without a leader.';
    const more = this.count - this.leases.length;
    set(this.noLocks, { text: this.aboutLocks(none) });
    set(this.noLeases, { text: !this.count ? none : this.count > LEASES ? `And ${of(more, 'other')}.` : '' });
  }

  get mayRevoke() {
    return this.cluster.leader !== null && (this.cluster.rights?.write.length ?? 0) > 0;
  }

  /** Creates the list row of a lock or election. @param {Claim} first */
  lock({ name }) {
    const [holder, about] = [html('b', {}), html('span', { class: 'quiet' })];
    const client = html('div', { class: 'quiet' });
    const button = html('button', { onclick: () => this.askToRelease(name) }, 'Release…');
    const element = html('li', { class: 'claim' }, html('div', {}, html('span', { class: 'key' }, shown(name)), html('div', {}, holder, ' ', about), client), button);
    const draw = (/** @type {Claim} */ claim) => {
      set(holder, { text: claim.holder ? shown(claim.holder) : `lease ${hex(claim.lease)}` });
      set(about, { text: [`holds it since revision ${claim.revision}`, waiters(claim.waiting)].filter(Boolean).join(' · ') });
      set(client, { text: this.holders.find(({ lease }) => lease === claim.lease)?.client ?? '' });
      button.hidden = !this.mayRevoke;
    };
    return { element, draw };
  }

  /** Creates the list row of a lock of znodes. @param {ZnodeLock} first */
  znodeLock({ name }) {
    const session = html('b', {});
    const about = html('span', { class: 'quiet' });
    const client = html('div', { class: 'quiet' });
    const element = html('li', { class: 'claim' }, html('div', {}, html('span', { class: 'key' }, label(name)), html('div', {}, session, ' ', about), client));
    const draw = (/** @type {ZnodeLock} */ { holder, waiting }) => {
      set(session, { text: `session 0x${hex(holder.session)}` });
      set(about, { text: ['holds the oldest znode', waiters(waiting)].filter(Boolean).join(' · ') });
      set(client, { text: holder.client });
    };
    return { element, draw };
  }

  /** Creates the list row of a lease. @param {Lease} first */
  lease({ id }) {
    const [time, keys] = [html('span', {}), html('span', { class: 'quiet key' })];
    const left = html('progress', { max: 1, 'aria-label': 'Time left' });
    const button = html('button', { onclick: () => this.askToRevoke(id) }, 'Revoke…');
    const element = html('li', { class: 'claim' }, html('div', {}, html('span', { class: 'lease-id' }, hex(id)), ' ', time, left, keys), button);
    const draw = (/** @type {Lease} */ lease) => {
      const seconds = Math.max(0, (lease.ends - Date.now()) / 1000);
      set(time, { text: `${Math.round(seconds)} of ${lease.granted} s left` });
      set(keys, { text: lease.keys === null ? 'its keys are not for you to see' : namesOf(lease) });
      left.value = lease.granted ? seconds / lease.granted : 0;
      button.hidden = !this.mayRevoke || lease.keys === null;
    };
    return { element, draw };
  }

  /** Opens the dialog that releases a lock by revoking its holder's lease. @param {string} name */
  askToRelease(name) {
    const claim = this.claims.find((other) => other.name === name);
    const lease = this.leases.find(({ id }) => id === claim?.lease);
    if (!claim || !lease) return;
    const next = claim.waiting ? 'The next one that waits gets it.' : 'Nobody waits for it.';
    this.revoke(`Release ${shown(name)}?`, 'Release it', lease, [
      `It is taken from ${claim.holder ? shown(claim.holder) : 'its holder'}, whose lease ends now. ${next}`,
      'The holder may not know that yet, and go on as if it had the lock. What it writes to is only safe if it checks the revision above (the fencing token).',
    ]);
  }

  /** @param {string} id */
  askToRevoke(id) {
    const lease = this.leases.find((other) => other.id === id);
    if (lease) this.revoke(`Revoke the lease ${hex(id)}?`, 'Revoke it', lease, ['It ends now, as if its client had stopped to renew it.']);
  }

  /**
   * Opens a dialog that revokes `lease`, and that lists the keys which would be deleted.
   * @param {string} title
   * @param {string} action
   * @param {Lease} lease
   * @param {string[]} about
   */
  revoke(title, action, lease, about) {
    const keys = lease.keys?.length ? `These keys are deleted: ${lease.keys.map(shown).join(', ')}.` : 'No keys are attached to it.';
    ask({
      title, action, isGrave: true,
      about: [...about, keys].map((text) => html('p', {}, text)),
      act: async () => {
        await call(this.cluster.at, '/v3/lease/revoke', { ID: lease.id });
        await this.look();
        return 'The lease has ended.';
      },
    });
  }
}

/**
 * Formats the first few keys of a lease for display. The key of a lock or election is shown without
 * its lease id.
 * @param {Lease} lease
 */
function namesOf({ id, keys }) {
  if (!keys?.length) return 'no keys';
  const names = keys.slice(0, KEYS).map((key) => shown(key.endsWith(`/${hex(id)}`) ? key.slice(0, key.lastIndexOf('/')) : key));
  return names.join(', ') + (keys.length > KEYS ? ` and ${keys.length - KEYS} more` : '');
}
