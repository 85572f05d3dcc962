// The panel that describes the selected member, link or message, and offers interventions on it. An
// intervention adds a step at the current time, and plays the run again.
//
// The panel floats above the playback controls, so that opening it does not shift the layout.

import { html } from './dom.js';
import { termOf } from './recording.js';
import { roleOf } from './ring.js';

/**
 * @typedef {import('./player.js').Player} Player
 * @typedef {import('./recording.js').State} State
 * @typedef {(step: string) => void} Intervene
 */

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
    const log = `${state.commit} of ${state.last} entries committed`;
    const facts = [roleOf(state), termOf(this.player.run, state), ...(state.does ? [] : votes), state.does && !state.last ? '' : log].filter(Boolean);
    /** @type {[string, string][]} */
    const choices = state.health === 'down' ? [['Start', `start ${name}`]]
      : state.health === 'paused' ? [['Resume', `resume ${name}`], ['Crash', `crash ${name}`]]
      : [['Crash', `crash ${name}`], ['Cut power', `power ${name}`], ['Pause', `pause ${name}`], ['Stall its disk', `stall ${name} 200`]];
    if (state.health === 'up') choices.push(['Write a', `put ${name} a`], ['Read a', `get ${name} a`], ['Read a, unchecked', `peek ${name} a`]);
    if (state.health === 'up' && state.role !== 'leader') choices.push(['End its timer', `timeout ${name}`]);
    if (state.health === 'up' && state.role === 'leader' && machines > 1) {
      const next = ((machine + 1) % machines) + 1;
      choices.push([`Hand over to n${next}`, `transfer ${name} n${next}`]);
    }
    if (machines > 1) choices.push(isCut ? ['Connect', `heal ${name}`] : ['Cut off', `cut ${name}`]);
    choices.push(...this.membership(name));
    /** @type {[string, string][]} */
    const rare = state.health !== 'up' ? [] : [['Take a snapshot', `snapshot ${name}`], ['Fill its disk', `fill ${name} 1000`], ['Rot its disk', `rot ${name}`],
      ['Slow clock', `drift ${name} 20`], ['Fast clock', `drift ${name} 500`], ['Right clock', `drift ${name} 100`]];
    return [`${name} ${facts} ${isCut} ${choices.length}`, () => [html('h2', {}, name), html('p', {}, facts.join(' · ')), this.buttons([...choices, ...rare])]];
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
    if (!isMember) return [['Add it', `add n${asked.id} ${name}`], ['Add as learner', `learner n${asked.id} ${name}`]];
    const learners = /; (.*) without a vote/.exec(asked.members)?.[1].split(' ') ?? [];
    /** @type {[string, string][]} */
    const votes = learners.includes(name) ? [['Promote it', `promote n${asked.id} ${name}`]]
      : learners.map((learner) => [`Replace by ${learner}`, `replace n${asked.id} ${learner} ${name}`]);
    return [['Remove it', `remove n${asked.id} ${name}`], ...votes];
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
    /** @type {[string, string][]} */
    const choices = [];
    if (!forth || !back) choices.push(['Cut', `cut ${one} ${other}`]);
    if (!forth) choices.push([`Cut ${one} → ${other}`, `cut ${one}>${other}`]);
    if (!back) choices.push([`Cut ${other} → ${one}`, `cut ${other}>${one}`]);
    if (!forth || !back) for (const verb of ['Lose', 'Delay', 'Double', 'Reorder']) choices.push([`${verb} messages`, `${verb.toLowerCase()} ${one} ${other}`]);
    choices.push(['Heal', `heal ${one} ${other}`]);
    const how = forth && back ? 'Nothing gets through.' : forth ? `${other} does not hear ${one}; the other direction works.` : back ? `${one} does not hear ${other}; the other direction works.` : 'Neither direction is cut.';
    return [`${one} ${other} ${how}`, () => [html('h2', {}, `${one} – ${other}`), html('p', {}, how), this.buttons(choices)]];
  }

  /**
   * Returns the fingerprint of a message's panel, and a function that builds its content.
   * @param {import('./recording.js').Flight} flight
   * @returns {[string, () => Node[]]}
   */
  flight(flight) {
    const { from, to, left, end, isLost, kind, term, text } = flight;
    const [name, answer] = kind.split(' ');
    return [`message ${this.player.run.flights.indexOf(flight)}`, () => [
      html('h2', {}, `n${from + 1} → n${to + 1}: ${flight.name ?? (answer ? `response to ${name}` : name)}`),
      html('p', { class: 'body' }, text),
      html('p', { class: 'quiet' }, `${term && this.player.run.termName ? `${this.player.run.termName}${term}, ` : ''}sent at ${left.toFixed(1)} ms, ${isLost ? 'lost' : `arrives at ${end.toFixed(1)} ms`}`),
    ]];
  }

  /**
   * Creates a button for each of the interventions that this scene supports.
   * @param {[string, string][]} choices
   */
  buttons(choices) {
    const { hands } = this;
    const known = choices.filter(([, step]) => !this.player.run.unknown.includes(step.split(' ')[0]));
    return html('div', { class: 'choices' }, ...(hands ? known.map(([label, step]) => html('button', { onclick: () => hands.intervene(step) }, label)) : []));
  }
}
