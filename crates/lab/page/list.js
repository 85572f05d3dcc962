// The first screen: every scene with its claim, and in small who leads when.

import { html, svg } from './dom.js';
import { beginning } from './guide.js';
import { plays } from './source.js';
import { termClass } from './theme.js';
import { TOURS } from './tours.js';

/**
 * @typedef {object} Listed
 * @property {string} name
 * @property {string} title
 * @property {string} source
 * @property {string[]} numbers
 * @property {[number, number, number, number][]} reigns Machine, term, from, to.
 * @property {number} machines
 * @property {number} length_us
 * @property {boolean} is_beside Whether it shows another protocol than Raft.
 */

/** @param {Listed} scene */
function picture({ reigns, machines, length_us: length }) {
  const [WIDTH, LANE] = [300, 13];
  const lanes = Array.from({ length: machines }, (_, machine) => svg('line', { x1: 0, x2: WIDTH, y1: LANE * (machine + 0.5), y2: LANE * (machine + 0.5) }));
  const bars = reigns.map(([machine, term, from, to]) => svg('rect', {
    x: (from / length) * WIDTH, y: LANE * machine + 2, width: Math.max(2, ((to - from) / length) * WIDTH), height: LANE - 4, rx: 2, class: termClass(term),
  }));
  return svg('svg', { viewBox: `0 0 ${WIDTH} ${LANE * machines}`, preserveAspectRatio: 'none', class: 'picture', 'aria-hidden': 'true', height: LANE * machines }, ...lanes, ...bars);
}

/** @param {Listed[]} scenes */
export function list(scenes) {
  const cards = (/** @type {boolean} */ beside) => scenes.filter((scene) => scene.is_beside === beside).map((scene) => html('li', {}, html('a', { href: `#scene=${scene.name}` },
    html('h2', {}, scene.title), picture(scene), html('p', { class: 'source' }, scene.source))));
  const seed = html('input', { id: 'seed', inputmode: 'numeric', pattern: '[0-9]{1,19}', required: true, placeholder: '4711', size: 8 });
  const open = (/** @type {Event} */ event) => {
    event.preventDefault();
    location.hash = `#seed=${seed.value}`;
  };
  return html('div', { class: 'list' },
    html('div', { class: 'intro' },
      html('h1', {}, plays ? 'See Raft happen, and try to break it' : 'See Raft happen'),
      html('p', {}, `Each scene makes a claim and shows it, on the code that Tenure’s servers run. ${plays
        ? 'Stop at any moment, go back, crash a member, cut a link: everything is played again, and the address is a link to what you see.'
        : 'Stop at any moment and go back; the address is a link to what you see. The scenes here are recorded: to crash members and cut links, run “tenure lab”.'}`)),
    plays && html('section', { class: 'tours', 'aria-label': 'Tours' },
      html('p', {}, html('b', {}, 'Begin with a tour'), ' Each has something to do, and sees when it is done.'),
      html('ul', {}, ...TOURS.map((tour) => html('li', {}, html('a', { href: beginning(tour) }, html('span', {}, tour.title), html('span', { class: 'quiet' }, `${tour.steps.length} steps`)))))),
    html('ul', { class: 'cards' }, ...cards(false)),
    html('div', { class: 'intro more' }, html('h2', {}, 'Beside Raft'),
      html('p', {}, `Other protocols under the same faults, as small models, with the mistakes that they are known for.${plays ? ' Switch one on or off, and see what it does.' : ''}`)),
    html('ul', { class: 'cards' }, ...cards(true)),
    plays && html('form', { class: 'seed', onsubmit: open }, html('label', { for: 'seed' }, 'Or a run of the simulator, with random faults: seed '), seed, html('button', {}, 'Play')),
    html('p', { class: 'quiet keys' }, 'Keys: space plays and stops; ← → go from event to event; , . by a millisecond; + − change the speed; 1 to 9 choose a member. In a tour: n for the next step, b back, s to be shown.'));
}
