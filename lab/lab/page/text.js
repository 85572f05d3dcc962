// The text views of a run: the scene's captions, the list of events, and the facts that it shows.

import { html, set } from './dom.js';
import { lastUntil } from './recording.js';
import { recorded } from './source.js';

/** @typedef {import('./player.js').Player} Player */

/**
 * Half of the maximum number of events in the list, which shows a window around the current one.
 */
const AROUND = 60;

/** The names in the runs of the server's code that the paper's figure 2 does not have. */
const DIFFERENCES = [
  ['PreVote', 'A pre-candidate first asks whether it would win, and only then increments its term. So a member that was cut off cannot depose a working leader (thesis §9.6).'],
  ['Heartbeat, Commit', 'The paper sends an empty AppendEntries both to keep the followers and to announce commitIndex. Here each purpose has a small message.'],
  ['NewerTerm', 'The response to a request with a stale term.'],
  ['no-op', 'A new leader appends an empty entry, which commits the entries of earlier terms (§8).'],
  ['version', 'An entry that records the cluster’s version, for rolling upgrades. To Raft it is an ordinary command.'],
  ['nextIndex', 'It advances when entries are sent, not when they are acknowledged (pipelining). After a rejection, it can skip a whole term.'],
  ['Forward, ReadIndex', 'A follower passes writes on to the leader, and reads need no log entry (thesis §6.4).'],
];

/** Creates the explanation of how the server's Raft differs from the paper's. */
export function differences() {
  return html('details', { class: 'differences' }, html('summary', {}, 'What differs from the paper: PreVote, “version”…'),
    html('dl', {}, ...DIFFERENCES.flatMap(([name, text]) => [html('dt', {}, name), html('dd', {}, text)])),
    !recorded && html('p', {}, html('a', { href: '#scene=paper-election' }, 'Raft as in the paper'), ' has none of these.'));
}

export class Captions {
  /** @param {Player} player */
  constructor(player) {
    this.player = player;
    const { run } = player;
    this.items = run.captions.map((/** @type {{t: number, text: string}} */ { t, text }) =>
      html('li', {}, html('button', { onclick: () => player.seek(t) }, text)));
    const isOutdated = this.items.length > 1 && run.facts.some(({ holds }) => !holds);
    this.element = html('section', { class: 'box words' },
      isOutdated && html('p', { class: 'quiet' }, 'The scene without your changes:'),
      this.items.length ? html('ol', { class: 'captions' }, ...this.items) : html('p', { class: 'quiet' }, `A run of the simulator, with the faults that its seed draws: nothing is arranged. “tenure sim” plays the same, with the trace ${run.hash}.${run.isCutShort ? ' The end is left out here, for its length.' : ''}`),
      run.beside.length > 0 && html('p', { class: 'quiet' }, 'The same faults: ', ...run.beside.flatMap(([name, title], at) => [at ? ' · ' : '', html('a', { href: `#scene=${name}` }, title)])));
  }

  draw() {
    const now = lastUntil(this.player.run.captions, this.player.t + 1e-6);
    this.items.forEach((/** @type {Element} */ item, /** @type {number} */ at) => set(item, { class: at === now ? 'now' : at < now ? 'past' : '', 'aria-current': at === now ? 'step' : 'false' }));
  }
}

export class Story {
  /** @param {Player} player */
  constructor(player) {
    this.player = player;
    this.list = html('ol', { class: 'story', tabindex: 0, 'aria-label': 'Events' });
    const { facts, source, numbers } = player.run;
    const proof = facts.map(({ text, holds }) =>
      html('li', { class: holds ? 'holds' : 'fails' }, html('span', { class: 'sign', 'aria-label': holds ? 'yes:' : 'no:' }, holds ? '✓' : '✗'), text));
    this.element = html('section', { class: 'box story-box' }, html('h2', {}, 'What happens'), this.list,
      facts.length > 0 && html('div', { class: 'proof' }, html('h2', {}, 'What this run shows'), html('ul', { class: 'facts' }, ...proof), html('p', { class: 'source' }, [source, numbers.join(', ')].filter(Boolean).join(' · '))));
    /** The index of the first event in the list. */
    this.from = -1;
    /** The index of the current event. */
    this.now = -2;
    /** @type {HTMLElement[]} */
    this.items = [];
    // The list shrinks when the logs appear, which could hide the current event.
    new ResizeObserver(() => {
      this.now = -2;
      player.draw();
    }).observe(this.list);
  }

  draw() {
    const { run, t } = this.player;
    const now = lastUntil(run.moments, t + 1e-6);
    const from = Math.max(0, Math.floor(now / AROUND) * AROUND - AROUND / 2);
    if (from !== this.from) this.fill(from);
    if (now === this.now) return;
    this.now = now;
    this.items.forEach((item, at) => set(item, { class: `${run.moments[from + at].kind}${from + at === now ? ' now' : from + at > now ? ' later' : ''}` }));
    const item = this.items[Math.max(0, now - from)];
    // Set `scrollTop`, so that only the list scrolls and never the page.
    if (item) this.list.scrollTop = item.offsetTop - this.list.clientHeight / 2;
  }

  /** Rebuilds the list, starting at the event with index `from`. @param {number} from */
  fill(from) {
    this.from = from;
    this.now = -2;
    const shown = this.player.run.moments.slice(from, from + 2 * AROUND);
    this.items = shown.map(({ t, text }) => html('li', {}, html('button', { onclick: () => this.player.rest(t) }, html('time', {}, t.toFixed(0)), html('span', {}, text))));
    this.list.replaceChildren(...this.items);
  }
}
