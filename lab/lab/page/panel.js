// The panel that describes the selected member, link or message, and offers interventions on it. An
// intervention adds a step at the current time, and plays the run again.
//
// The panel floats above the playback controls, so that opening it does not shift the layout.

import { html } from './dom.js';
import { roleOf } from './ring.js';
import { termOf } from './theme.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').State} State
 * @typedef {(step: string) => void} Intervene
 * @typedef {[string, string] | false} Choice A label and its intervention, or false for none.
 */

/** The delays that are offered for a message: below and above the election timeout, in ms. */
const DELAYS = [50, 400];

export class Panel {
  /**
   * @param {Player} player
   * @param {{intervene: Intervene} | null} hands Null if the page has only recordings.
   */
  constructor(player, hands) {
    this.player = player;
    this.hands = hands;
    this.content = html('div', { class: 'content' });
    /** A fingerprint of the panel's content, used to skip needless rebuilds. */
    this.key = '';
    this.element = html('section', { class: 'dock', 'aria-label': 'What is chosen', hidden: true }, this.content,
      html('button', { class: 'close', 'aria-label': 'Close', onclick: () => player.select(null) }, '×'));
  }

  draw() {
    const { selection, run, t } = this.player;
    this.element.hidden = selection === null;
    if (selection === null) return;
    const [key, make] = 'machine' in selection ? this.member(run.stateAt(selection.machine, t), selection.machine)
      : 'link' in selection ? this.link(...selection.link)
      : this.flight(selection.flight);
    if (key === this.key) return;
    this.key = key;
    // Rebuilding replaces the buttons, so restore the focus to the one with the same label.
    const focus = document.activeElement instanceof HTMLElement && this.content.contains(document.activeElement) ? document.activeElement.textContent : null;
    this.content.replaceChildren(...make());
    if (focus) [...this.content.querySelectorAll('button')].find((button) => button.textContent === focus)?.focus();
  }

  /**
   * Returns the fingerprint of a member's panel, and a function that builds its content.
   * @param {State} state
   * @param {number} machine
   * @returns {[string, () => Node[]]}
   */
  member(state, machine) {
    const name = `n${machine + 1}`;
    const { machines } = this.player.run;
    const isCut = [...this.player.run.cutsAt(this.player.t)].filter((link) => link.split('>').includes(String(machine))).length >= 2 * (machines - 1);
    const votes = [state.vote ? `voted for n${state.vote}` : 'has not voted', state.members && `configuration ${state.members}`];
    const log = state.does ? `${state.commit} of ${state.last} entries committed` : `commitIndex ${state.commit} · last index ${state.last}`;
    const facts = [roleOf(state), termOf(this.player.run, state), ...(state.does ? [] : votes), state.does && !state.last ? '' : log].filter(Boolean);
    const isUp = state.health === 'up';
    const successor = `n${((machine + 1) % machines) + 1}`;
    /** @type {Record<string, Choice[]>} */
    const groups = {
      Process: state.health === 'down' ? [['Start', `start ${name}`]]
        : [['Crash', `crash ${name}`], ['Power failure', `power ${name}`], isUp ? ['Pause', `pause ${name}`] : ['Resume', `resume ${name}`]],
      Client: isUp ? [['Write a', `put ${name} a`], ['Read a', `get ${name} a`], ['Stale read of a', `peek ${name} a`]] : [],
      Network: [machines > 1 && (isCut ? ['Reconnect', `heal ${name}`] : ['Isolate', `cut ${name}`])],
      Election: isUp ? [state.role !== 'leader' ? ['Time out now', `timeout ${name}`] : machines > 1 && [`Transfer leadership to ${successor}`, `transfer ${name} ${successor}`]] : [],
      Disk: isUp ? [['Snapshot', `snapshot ${name}`], ['Stall', `stall ${name} 200`], ['Fill', `fill ${name} 1000`], ['Corrupt', `rot ${name}`]] : [],
      Clock: isUp ? [['Slow', `drift ${name} 20`], ['Fast', `drift ${name} 500`], ['Normal', `drift ${name} 100`]] : [],
      Membership: this.membership(name),
    };
    return [`${name} ${facts} ${Object.values(groups)}`, () => [html('h2', {}, name), html('p', {}, facts.join(' · ')), this.buttons(groups)]];
  }

  /**
   * Returns the label and the intervention of each membership change for the member `name`. The
   * change is sent to the first running member, since any member accepts one.
   * @param {string} name
   * @returns {[string, string][]}
   */
  membership(name) {
    const { run, t } = this.player;
    const states = run.tracks.map((_, machine) => run.stateAt(machine, t));
    const asked = states.find((state) => state.health === 'up' && state.members);
    if (!asked) return [];
    const isMember = asked.members.split(/[^n0-9]+/).includes(name);
    if (!isMember) return [['Add as voter', `add n${asked.id} ${name}`], ['Add as learner', `learner n${asked.id} ${name}`]];
    const learners = /; (.*) without a vote/.exec(asked.members)?.[1].split(' ') ?? [];
    /** @type {[string, string][]} */
    const votes = learners.includes(name) ? [['Promote', `promote n${asked.id} ${name}`]]
      : learners.map((learner) => [`Replace by ${learner}`, `replace n${asked.id} ${learner} ${name}`]);
    return [['Remove', `remove n${asked.id} ${name}`], ...votes];
  }

  /**
   * Returns the fingerprint of a link's panel, and a function that builds its content.
   * @param {number} a
   * @param {number} b
   * @returns {[string, () => Node[]]}
   */
  link(a, b) {
    const cuts = this.player.run.cutsAt(this.player.t);
    const [one, other] = [`n${a + 1}`, `n${b + 1}`];
    const [forth, back] = [cuts.has(`${a}>${b}`), cuts.has(`${b}>${a}`)];
    const both = `${one} ${other}`;
    /** @type {Record<string, Choice[]>} */
    const groups = {
      Link: [!(forth && back) && ['Cut', `cut ${both}`], !forth && [`Cut ${one} → ${other}`, `cut ${one}>${other}`], !back && [`Cut ${other} → ${one}`, `cut ${other}>${one}`], ['Heal', `heal ${both}`]],
      Messages: forth && back ? [] : [['Drop half', `lose ${both}`], ['Delay', `delay ${both}`], ['Duplicate', `double ${both}`], ['Reorder', `reorder ${both}`]],
    };
    const how = forth && back ? 'Nothing gets through.' : forth ? `${other} does not hear ${one}; the other direction works.` : back ? `${one} does not hear ${other}; the other direction works.` : 'Neither direction is cut.';
    return [`${one} ${other} ${how}`, () => [html('h2', {}, `${one} – ${other}`), html('p', {}, how), this.buttons(groups)]];
  }

  /**
   * Returns the fingerprint of a message's panel, and a function that builds its content.
   * @param {import('./recording.js').Flight} flight
   * @returns {[string, () => Node[]]}
   */
  flight(flight) {
    const { from, to, left, end, isLost, kind, term, text } = flight;
    const [name, answer] = kind.split(' ');
    const { run, t } = this.player;
    const { at, words } = run.target(flight, t);
    const holds = DELAYS.map((ms) => /** @type {Choice} */ ([`Delay by ${ms} ms`, `${at} hold ${words} ${ms}`]));
    return [`message ${run.flights.indexOf(flight)} ${at}`, () => [
      html('h2', {}, `n${from + 1} → n${to + 1}: ${flight.name ?? (answer ? `response to ${name}` : name)}`),
      html('p', { class: 'body' }, text),
      html('p', { class: 'quiet' }, `${term && this.player.run.termName ? `${this.player.run.termName}${term}, ` : ''}sent at ${left.toFixed(1)} ms, ${isLost ? 'lost' : `arrives at ${end.toFixed(1)} ms`}`),
      this.buttons({ 'This message': isLost || at >= run.length ? [] : [['Drop', `${at} drop ${words}`], ...holds] }),
    ]];
  }

  /**
   * Creates a button for each of the interventions that this scene supports.
   * @param {Record<string, Choice[]>} groups The choices by heading.
   */
  buttons(groups) {
    const { hands, player: { run: { verbs } } } = this;
    const isSupported = (/** @type {string} */ step) => !verbs || step.split(' ').some((word) => verbs.includes(word));
    return html('div', { class: 'groups' }, ...Object.entries(groups).map(([title, choices]) => {
      const buttons = choices.flatMap((choice) => (hands && choice && isSupported(choice[1]) ? [html('button', { onclick: () => hands.intervene(choice[1]) }, choice[0])] : []));
      return buttons.length > 0 && html('fieldset', { class: 'choices' }, html('legend', {}, title), ...buttons);
    }));
  }
}
