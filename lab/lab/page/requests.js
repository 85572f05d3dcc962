// The chart of the client requests behind a violation: a bar from each request to its response.

import { html } from './dom.js';
import { keyOf } from './marks.js';

/** @typedef {import('./recording.js').Request} Request */

/**
 * Returns the chart of the requests for the key that a violation concerns, or null if there is no
 * such key. Keys are independent, so the other requests do not matter.
 * @param {import('./player.js').Player} player
 */
export function requestChart(player) {
  const { run, marks } = player;
  if (marks.requests.length === 0) return null;
  const key = keyOf(marks.requests[0]);
  const requests = run.requests.filter((request) => keyOf(request) === key && request.asked <= run.verdict.t);
  const hasResponse = (/** @type {Request} */ request) => request.answered <= run.verdict.t && request.known < Infinity;
  // Linearizability depends only on the order of events, and on a linear scale a decisive gap of
  // one millisecond would be invisible. Each distinct time therefore gets the same width.
  const times = [...new Set(requests.flatMap((request) => (hasResponse(request) ? [request.asked, request.known] : [request.asked])))].sort((one, other) => one - other);
  const percent = (/** @type {number} */ t, /** @type {number} */ part) => (100 * (times.indexOf(t) + part)) / times.length;
  const rows = requests.map((request) => {
    const { text, machine, asked, known, response } = request;
    const isComplete = hasResponse(request);
    // A request with an unknown outcome may take effect at any later time.
    const isOpen = !isComplete || response.includes('unknown');
    const bar = html('span', { class: isOpen ? 'interval open' : 'interval' });
    bar.style.marginLeft = `${percent(asked, 0.2)}%`;
    bar.style.marginRight = `${isOpen ? 0 : 100 - percent(known, 0.8)}%`;
    return html('li', { class: marks.requests.includes(request) && 'marked' }, html('button', { onclick: () => player.rest(asked) },
      html('span', {}, `n${machine + 1}: ${text} → ${isComplete ? response : 'no response'}`),
      html('span', {}, bar),
      html('time', {}, `${asked.toFixed(0)}–${isComplete ? known.toFixed(0) : ''}`)));
  });
  return html('figure', { class: 'requests' },
    html('figcaption', { class: 'quiet' }, `${requests.length} request${requests.length === 1 ? '' : 's'} for key ${key}, from call to response (ms, not to scale)`),
    html('div', {}, html('ol', {}, ...rows)));
}
