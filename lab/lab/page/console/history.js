// The revisions of one key, from the newest on back to its creation, or to where the history was
// compacted.

import { Refusal, call } from './api.js';
import { fromBase64, textOf, toBase64 } from './bytes.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 *
 * @typedef {object} Version
 * @property {number} revision
 * @property {number} created The revision of its creation.
 * @property {number} number How often the key was put since its creation. 0 for a deletion.
 * @property {string} value
 * @property {string | null} text The value as a text, if it is one.
 * @property {string} lease In decimal; '0' without one.
 */

/** How many revisions are fetched at a time. */
const STEP = 8;
/** How many are kept of a key that changes all the time. */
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
    /** The newest one first. @type {Version[]} */
    this.versions = [];
    /** How it begins, once that is known. */
    this.beginning = '';
    this.isLoaded = false;
  }

  /** The version that holds now; none if the key does not exist. */
  get now() {
    const [newest] = this.versions;
    return newest?.number ? newest : null;
  }

  /** Fetches what holds now. @param {number} [deletion] The revision at which it was deleted, if that was heard. */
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
      // Others were missed.
      this.versions = [version];
      this.beginning = '';
      await this.older();
    }
  }

  /** Fetches some more of the past. */
  async older() {
    for (let step = 0; step < STEP && !this.beginning && this.versions.length; step++) await this.back();
  }

  /** One revision further back. */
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

  /** The key at a revision; 0 for now. @param {number} revision */
  async at(revision) {
    const { kvs = [] } = await call(this.cluster.at, '/v3/kv/range', { key: toBase64(this.key), revision });
    return kvs[0] ?? null;
  }
}
