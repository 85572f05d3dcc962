// The history of one key, fetched backwards from its newest revision to its creation or to the
// compaction point.

import { Refusal, call } from './api.js';
import { fromBase64, textOf, toBase64 } from './bytes.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 *
 * @typedef {object} Version The state of a key at one revision.
 * @property {number} revision
 * @property {number} created The revision at which the key was created.
 * @property {number} number The key's version: the number of puts since its creation; 0 for a
 *   deletion.
 * @property {string} value
 * @property {string | null} text The value as text, or null if it is binary.
 * @property {string} lease The id of the attached lease, in decimal; '0' if there is none.
 */

/** The number of older revisions that are fetched at a time. */
const STEP = 8;
/** The maximum number of revisions kept as new ones arrive, which limits memory for a busy key. */
const MOST = 200;

/** @param {any} kv @returns {Version} */
function versionOf(kv) {
  const value = fromBase64(kv.value);
  return { revision: Number(kv.mod_revision), created: Number(kv.create_revision), number: Number(kv.version), value, text: textOf(value), lease: kv.lease ?? '0' };
}

export class History {
  /** @param {Cluster} cluster @param {string} key */
  constructor(cluster, key) {
    this.cluster = cluster;
    this.key = key;
    /** The revisions fetched so far, newest first. @type {Version[]} */
    this.versions = [];
    /**
     * The reason why no older revision exists: 'created' or 'compacted'. Empty until it is known.
     */
    this.beginning = '';
    this.isLoaded = false;
  }

  /** The current version, or null if the key does not exist. */
  get now() {
    const [newest] = this.versions;
    return newest?.number ? newest : null;
  }

  /**
   * Fetches the key's current value, and updates the history.
   * @param {number} [deletion] The revision of the key's deletion, if the watch has reported one.
   */
  async refresh(deletion = 0) {
    const kv = await this.at(0);
    const [newest] = this.versions;
    this.isLoaded = true;
    if (!kv) {
      if (newest?.number) this.versions = [{ ...newest, revision: deletion, number: 0, value: '', text: '' }, ...this.versions];
      return;
    }
    const version = versionOf(kv);
    if (version.revision === newest?.revision) return;
    const isNext = newest && version.number === newest.number + 1 && (newest.number === 0 || version.created === newest.created);
    if (isNext) this.versions = [version, ...this.versions].slice(0, MOST);
    else {
      // This is the first fetch, or revisions were missed: rebuild the history from this version.
      this.versions = [version];
      this.beginning = '';
      await this.older();
    }
  }

  /** Fetches up to `STEP` older revisions. */
  async older() {
    for (let step = 0; step < STEP && !this.beginning && this.versions.length; step++) await this.back();
  }

  /** Fetches the revision before the oldest known one, or records that there is none. */
  async back() {
    const oldest = this.versions[this.versions.length - 1];
    if (oldest.number <= 1) {
      this.beginning = 'created';
      return;
    }
    try {
      const kv = await this.at(oldest.revision - 1);
      if (kv) this.versions.push(versionOf(kv));
      if (!kv || kv.version === '1') this.beginning = 'created';
    } catch (error) {
      if (!(error instanceof Refusal && /compacted/.test(error.message))) throw error;
      this.beginning = 'compacted';
    }
  }

  /**
   * Fetches the key at `revision`, where 0 is the latest. Returns null if the key does not exist at
   * that revision.
   * @param {number} revision
   */
  async at(revision) {
    const { kvs = [] } = await call(this.cluster.at, '/v3/kv/range', { key: toBase64(this.key), revision });
    return kvs[0] ?? null;
  }
}
