// The summary in a report of `tenure lab test`: the faults, and the command that replays them.

import { html } from './dom.js';

/**
 * @typedef {object} Exchange One input of a node, with its output. The texts are untrusted.
 * @property {number} t
 * @property {number} m The node's machine.
 * @property {string} input
 * @property {[number, string][]} output The numbered lines of stdout. Some may be omitted.
 * @property {number | null} lost_from The number of the first line that a crash made ineffective.
 * @property {string} stderr
 *
 * @typedef {object} Report
 * @property {string} replay
 * @property {[number, string, boolean][]} steps The time, the action, and whether it is a fault.
 * @property {number} omitted The number of exchanges before the first one in `exchanges`.
 * @property {Exchange[]} exchanges
 */

/** @param {import('./player.js').Player} player @param {Report} report */
export function summary(player, { steps, replay, omitted, exchanges }) {
  const { run } = player;
  const faults = steps.filter(([, , isFault]) => isFault).length;
  const count = faults === 1 ? '1 fault' : `${faults || 'no'} faults`;
  const completeFrom = Math.max(run.completeFrom, omitted && exchanges[0].t);
  return html('section', { class: 'box summary' },
    html('h2', {}, run.verdict ? `The run has ${count}` : `The run passes, with ${count}`),
    steps.length > 0 && html('p', { class: 'quiet' }, 'Faults (red), repairs and requests. Choose one to go to its time.'),
    html('ol', { class: 'steps' }, ...steps.map(([t, text, isFault]) =>
      html('li', { class: isFault && 'fault' }, html('button', { onclick: () => player.rest(t) }, html('time', {}, String(t)), ` ${text}`)))),
    html('p', { class: 'quiet' }, 'Replay: ', html('code', {}, replay)),
    completeFrom + omitted > 0 && html('p', { class: 'quiet' }, `This run is very large, so the report has gaps up to ${completeFrom.toFixed(0)} ms.`),
    run.stateAt(0, run.length).does === 'running' && html('p', { class: 'quiet' }, 'No node has reported a term or a log in the state of its idle, so none can be shown.'));
}
