// The view of the selected key: its value, its history, and the differences between revisions. Also
// the dialogs that create, edit and delete a key.

import { html, set } from '../dom.js';
import { call } from './api.js';
import { bytesOf, hex, shown, size, toBase64 } from './bytes.js';
import { ask } from './dialog.js';
import { diff } from './diff.js';
import { History } from './history.js';
import { has } from './rights.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./history.js').Version} Version
 */

/**
 * The labels of the views of a revision: its value, its difference from the previous revision, and
 * its difference from the current value.
 */
const VIEWS = /** @type {const} */ ({ value: 'Value', before: 'What it changed', now: 'Changes since' });
/** The maximum number of characters of a value that are shown. */
const LETTERS = 200_000;

/** @param {string} text */
const p = (text) => html('p', {}, text);

export class Value {
  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.cluster = cluster;
    /** @type {History | null} */
    this.history = null;
    /** The selected revision, or null for the newest. @type {number | null} */
    this.revision = null;
    /** @type {keyof typeof VIEWS} */
    this.view = 'value';
    /** Fingerprints of the displayed value and revision list. Each is rebuilt only on a change. */
    this.drawn = { content: '', list: '' };
    this.title = html('h3', { class: 'key' });
    this.edit = html('button', { onclick: () => this.askToPut() }, 'Edit…');
    this.remove = html('button', { onclick: () => this.askToDelete() }, 'Delete…');
    this.facts = html('p', { class: 'quiet' });
    this.views = Object.entries(VIEWS).map(([view, label]) => html('button', { onclick: () => this.look(/** @type {any} */ (view)) }, label));
    this.content = html('pre', { class: 'value', tabindex: 0, 'aria-label': 'Value' });
    this.list = html('ol', { class: 'versions', 'aria-label': 'Revisions' });
    this.hint = html('p', { class: 'quiet hint' }, 'Choose a key to see its value and its history.');
    this.body = html('div', { class: 'body', hidden: true }, html('header', {}, this.title, this.edit, this.remove), this.facts, html('div', { class: 'views', role: 'group', 'aria-label': 'What to show' }, ...this.views), this.content, html('h4', {}, 'History'), this.list);
    this.element = html('section', { class: 'box value-box', 'aria-label': 'The chosen key' }, this.hint, this.body);
  }

  /** Selects `key`, and loads its history. @param {string} key */
  async show(key) {
    this.history = new History(this.cluster, key);
    [this.revision, this.view] = [null, 'value'];
    await this.load((history) => history.refresh());
  }

  /**
   * Runs `fetch` on the current history, and redraws if the same key is still selected.
   * @param {(history: History) => Promise<void>} fetch
   */
  async load(fetch) {
    const { history } = this;
    if (!history) return;
    try {
      await fetch(history);
    } catch (error) {
      this.cluster.fail(error);
    }
    if (history === this.history) this.draw();
  }

  /**
   * Handles watch events: reloads the selected key if it may have changed.
   * @param {import('./live.js').Change[] | null} changes
   */
  hear(changes) {
    const change = changes?.findLast(({ key }) => key === this.history?.key);
    if (changes && !change) return;
    // Keep one fetch in flight. Changes that arrive meanwhile cause only one more fetch.
    this.isStale = true;
    if (this.isLoading) return;
    this.isLoading = true;
    const again = async (/** @type {History} */ history) => {
      while (this.isStale && history === this.history) {
        this.isStale = false;
        await history.refresh(change?.isDeletion ? change.revision : 0);
      }
    };
    this.load(again).finally(() => (this.isLoading = false));
  }

  /** Switches to another view of the selected revision. @param {keyof typeof VIEWS} view */
  look(view) {
    this.view = view;
    this.draw();
  }

  draw() {
    const { history } = this;
    this.hint.hidden = history !== null;
    this.body.hidden = !history?.isLoaded;
    if (!history?.isLoaded) return;
    const { versions, now } = history;
    const at = Math.max(0, versions.findIndex(({ revision }) => revision === this.revision));
    const mayWrite = has(this.cluster.rights?.write ?? [], history.key) && this.cluster.leader !== null;
    set(this.title, { text: shown(history.key) });
    this.edit.hidden = !mayWrite || !now || now.text === null;
    this.remove.hidden = !mayWrite || !now;
    set(this.facts, { text: versions.length ? this.describe(versions[at]) : 'There is no such key.' });
    this.drawContent(versions, at);
    this.drawList(versions, at);
  }

  /**
   * Formats the metadata of a version: its revision, number of puts, size and lease.
   * @param {Version} version
   */
  describe({ revision, number, value, lease, created }) {
    if (!number) return revision ? `Deleted at revision ${revision}` : 'Deleted';
    const put = number === 1 ? 'created' : `put for the ${ordinal(number)} time since revision ${created}`;
    return [`Revision ${revision}`, put, size(value.length), lease !== '0' && `ends with the lease ${hex(lease)}`].filter(Boolean).join(' · ');
  }

  /**
   * Draws the value or the difference for `versions[at]`, depending on the view.
   * @param {Version[]} versions
   * @param {number} at
   */
  drawContent(versions, at) {
    const version = versions[at];
    const others = { value: undefined, before: versions[at + 1], now: at > 0 ? versions[0] : undefined };
    Object.keys(VIEWS).forEach((view, index) => {
      set(this.views[index], { 'aria-pressed': String(view === this.view) });
      this.views[index].disabled = view !== 'value' && !others[/** @type {keyof typeof VIEWS} */ (view)];
    });
    const other = others[this.view];
    const [old, young] = other && other.revision > version.revision && other.revision ? [version, other] : [other, version];
    const key = `${this.history?.key} ${version?.revision} ${other?.revision}`;
    if (key === this.drawn.content) return;
    this.drawn.content = key;
    const text = (/** @type {Version | undefined} */ it) => (it?.text ?? shown(it?.value ?? '')).slice(0, LETTERS);
    const parts = old ? diff(text(old), text(young)) : [{ kind: 'same', text: text(version) }];
    const tags = { same: 'span', old: 'del', new: 'ins' };
    this.content.replaceChildren(...parts.map(({ kind, text: part }) => html(tags[/** @type {keyof typeof tags} */ (kind)], {}, part)));
  }

  /**
   * Draws the list of revisions, in which `versions[at]` is selected.
   * @param {Version[]} versions
   * @param {number} at
   */
  drawList(versions, at) {
    const key = `${versions.map(({ revision }) => revision)} ${at} ${this.history?.beginning}`;
    if (key === this.drawn.list) return;
    this.drawn.list = key;
    const focused = this.list.contains(document.activeElement) ? document.activeElement?.textContent : null;
    const items = versions.map(({ revision, number }, index) => html('li', {}, html('button', { 'aria-pressed': String(index === at), onclick: () => this.choose(index ? revision : null) }, number ? `${revision}` : `deleted${revision ? ` ${revision}` : ''}`)));
    const { beginning } = this.history ?? {};
    const end = beginning === 'compacted' ? html('li', { class: 'quiet' }, 'older ones were compacted') : beginning === 'created' || !versions.length ? null : html('li', {}, html('button', { class: 'older', onclick: () => this.load((history) => history.older()) }, 'Older…'));
    this.list.replaceChildren(...items, ...(end ? [end] : []));
    if (focused) [...this.list.querySelectorAll('button')].find((button) => button.textContent === focused)?.focus();
  }

  /** @param {number | null} revision */
  choose(revision) {
    this.revision = revision;
    this.draw();
  }

  askToPut() {
    const { history, cluster } = this;
    if (!history?.now) return;
    const { text, revision, lease } = history.now;
    const [key, name] = [history.key, shown(history.key)];
    ask({
      title: `Put ${name}?`,
      about: [
        html('label', {}, 'The new value', html('textarea', { name: 'value', rows: 8, spellcheck: 'false' }, text)),
        p(`All clients see it at once. The old value stays in the history until that is compacted.${lease === '0' ? '' : ' The key stays attached to its lease.'}`),
        p('If the key is changed by somebody else before you press the button, nothing is written.'),
      ],
      action: 'Put it',
      act: async (form) => `${name} was put at revision ${await put(cluster, key, revision, typed(form, text ?? ''), lease !== '0')}.`,
    });
  }

  askToDelete() {
    const { history, cluster } = this;
    if (!history?.now) return;
    const { revision } = history.now;
    const [key, name] = [toBase64(history.key), shown(history.key)];
    ask({
      title: `Delete ${name}?`,
      about: [p('All clients see that at once. The last value stays in the history until that is compacted, and this page shows it until you leave the key.'), p('If the key is changed by somebody else before you press the button, nothing is deleted.')],
      action: 'Delete it',
      isGrave: true,
      act: async () => `${name} was deleted at revision ${await change(cluster, key, revision, { request_delete_range: { key } })}.`,
    });
  }
}

/**
 * Opens the dialog that creates a key.
 * @param {Cluster} cluster
 * @param {string} begin The initial text of the key field.
 * @param {(key: string) => void} show
 */
export function askToCreate(cluster, begin, show) {
  ask({
    title: 'Put a new key?',
    about: [
      html('label', {}, 'Key', html('input', { name: 'key', required: true, value: begin, autocomplete: 'off', spellcheck: 'false' })),
      html('label', {}, 'Value', html('textarea', { name: 'value', rows: 6, spellcheck: 'false' })),
      p('All clients see it at once. If there is such a key already, nothing is written.'),
    ],
    action: 'Put it',
    act: async (form) => {
      const key = bytesOf(String(form.get('key')));
      const revision = await put(cluster, key, 0, typed(form, ''), false);
      show(key);
      return `${shown(key)} was put at revision ${revision}.`;
    },
  });
}

/**
 * Returns the form's value as a byte string. CRLF line endings are converted to LF, unless the
 * previous value `before` contained CRLF.
 * @param {FormData} form
 * @param {string} before
 */
function typed(form, before) {
  const text = String(form.get('value'));
  return bytesOf(before.includes('\r\n') ? text : text.replaceAll('\r\n', '\n'));
}

/**
 * Puts a key if its modification revision is still `revision`; 0 requires that the key does not
 * exist.
 * @param {Cluster} cluster
 * @param {string} key
 * @param {number} revision
 * @param {string} value
 * @param {boolean} keepsLease
 */
const put = (cluster, key, revision, value, keepsLease) => change(cluster, toBase64(key), revision, { request_put: { key: toBase64(key), value: toBase64(value), ignore_lease: keepsLease } });

/**
 * Executes `request` in a transaction if the key's modification revision is still `revision`.
 * Returns the new revision, and throws if the comparison fails.
 * @param {Cluster} cluster
 * @param {string} key
 * @param {number} revision
 * @param {object} request
 */
async function change(cluster, key, revision, request) {
  const { succeeded, header } = await call(cluster.at, '/v3/kv/txn', { compare: [{ key, target: 'MOD', result: 'EQUAL', mod_revision: revision }], success: [request] });
  if (!succeeded) throw new Error(revision ? 'somebody else has changed the key. Look at it again.' : 'there is such a key already.');
  return header.revision;
}

/** @param {number} number */
function ordinal(number) {
  const end = number % 100 > 10 && number % 100 < 14 ? 'th' : (['th', 'st', 'nd', 'rd'][number % 10] ?? 'th');
  return `${number.toLocaleString('en')}${end}`;
}
