// The start page, which lists the tours, and the scenes by chapter. Each scene has a thumbnail of
// its leaders over time.

import { html, svg } from './dom.js';
import { beginning } from './guide.js';
import { plays } from './source.js';
import { termClass } from './theme.js';
import { TOURS } from './tours.js';

/**
 * @typedef {object} Listed A scene's entry in the catalogue.
 * @property {string} name
 * @property {[string, string]} chapter The title and the subtitle of the scene's chapter.
 * @property {string} title
 * @property {string} claim
 * @property {string} source
 * @property {string[]} numbers
 * @property {[number, number, number, number][]} reigns The periods of leadership: machine, term,
 *   and start and end time in microseconds.
 * @property {number} machines
 * @property {number} length_us
 */

/**
 * Returns the thumbnail of a scene: a lane for each member, with a bar while it is the leader.
 * @param {Listed} scene
 */
function picture({ reigns, machines, length_us: length }) {
  const [WIDTH, LANE] = [300, 13];
  const lanes = Array.from({ length: machines }, (_, machine) => svg('line', { x1: 0, x2: WIDTH, y1: LANE * (machine + 0.5), y2: LANE * (machine + 0.5) }));
  const bars = reigns.map(([machine, term, from, to]) => svg('rect', {
    x: (from / length) * WIDTH, y: LANE * machine + 2, width: Math.max(2, ((to - from) / length) * WIDTH), height: LANE - 4, rx: 2, class: termClass(term),
  }));
  return svg('svg', { viewBox: `0 0 ${WIDTH} ${LANE * machines}`, preserveAspectRatio: 'none', class: 'picture', 'aria-hidden': 'true', height: LANE * machines }, ...lanes, ...bars);
}

/**
 * Normalizes text for searching. Ignores case, spaces and punctuation, so that “pre-vote” finds
 * “PreVote”.
 * @param {string} text
 */
const searchable = (text) => text.toLowerCase().replace(/[^a-z0-9]/g, '');

/** Builds the start page. @param {Listed[]} scenes */
export function list(scenes) {
  const cards = scenes.map((scene) => ({
    scene,
    text: searchable([scene.title, scene.claim, scene.chapter[0], scene.source, scene.name].join(' ')),
    element: html('li', {}, html('a', { href: `#scene=${scene.name}` },
      html('h3', {}, scene.title), html('p', { class: 'claim' }, scene.claim), picture(scene), html('p', { class: 'source' }, scene.source))),
  }));
  const chapters = [...new Map(scenes.map((scene) => scene.chapter))].map(([title, about]) => {
    const own = cards.filter((card) => card.scene.chapter[0] === title).map((card) => card.element);
    const heading = html('div', { class: 'intro more' }, html('h2', {}, title), html('p', {}, about));
    return { own, element: html('section', { class: 'chapter' }, heading, html('ul', { class: 'cards' }, ...own)) };
  });
  const found = html('span', { class: 'quiet', role: 'status' });
  const search = html('input', { id: 'search', type: 'search', placeholder: 'split vote, PreVote, ReadIndex, joint consensus…', autocomplete: 'off' });
  search.addEventListener('input', () => {
    const words = search.value.split(/\s+/).map(searchable);
    for (const { text, element } of cards) element.hidden = !words.every((/** @type {string} */ word) => text.includes(word));
    for (const { own, element } of chapters) element.hidden = own.every((card) => card.hidden);
    found.textContent = search.value ? `${cards.filter((card) => !card.element.hidden).length} of ${cards.length} scenes` : '';
  });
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
    html('div', { class: 'search', role: 'search' }, html('label', { for: 'search' }, 'Find a scene'), search, found),
    ...chapters.map((chapter) => chapter.element),
    plays && html('form', { class: 'seed', onsubmit: open }, html('label', { for: 'seed' }, 'Or a run of the simulator, with random faults: seed '), seed, html('button', {}, 'Play')),
    html('p', { class: 'quiet keys' }, 'Keys: space plays and stops; ← → go from event to event; , . by a millisecond; + − change the speed; 1 to 9 choose a member. In a tour: n for the next step, b back, s to be shown.'));
}
