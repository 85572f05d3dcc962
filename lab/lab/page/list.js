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
 * @property {string[]} texts The captions, facts and switches, for the search.
 * @property {string | null} group The heading of a counterexample.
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
 * Normalizes text for searching. Ignores case, accents, spaces and punctuation, so that “pre-vote”
 * finds “PreVote”, and equates “linearizable” with “linearizability”. Letters of all scripts count.
 * @param {string} text
 */
const searchable = (text) => text.normalize('NFKD').toLowerCase().replace(/[^\p{L}\p{N}]/gu, '').replace(/lineari[sz]ab(le|ility)/g, 'linearizability linearizable');

/** Builds the introduction to the scenes and to the Raft tester. */
function welcome() {
  return html('div', { class: 'welcome' },
    html('div', { class: 'intro' },
      html('h1', {}, plays ? 'See Raft happen, and try to break it' : 'See Raft happen'),
      html('p', {}, `Each scene makes a claim and shows it, first on the paper’s Raft, whose rules you can break, and then on the code that Tenure’s servers run. ${plays
        ? 'Stop at any moment, go back, crash a member, cut a link: everything is played again, and the address is a link to what you see.'
        : 'Stop at any moment and go back; the address is a link to what you see. The scenes here are recorded: to crash members and cut links, run “tenure lab”.'}`)),
    html('section', { class: 'box tester' },
      html('h2', {}, 'Test your own Raft'),
      html('p', {}, 'The Raft tester runs your program, in any language, under crashes and partitions. If it breaks a rule, you get a report that plays like these scenes.'),
      html('pre', {}, 'tenure lab starter python my-raft  # or go, or rust\ncd my-raft\ntenure lab test -- python3 raft.py'),
      html('p', { class: 'quiet' }, 'The tutorial is docs/start/write-raft.md in Tenure’s repository.')));
}

/** Builds the part of the start page that does not have to wait for the catalogue. */
export function loadingList() {
  return html('div', { class: 'list' }, welcome(), html('p', { class: 'loading', role: 'status' }, 'Loading the scenes…'));
}

/** Builds the start page. @param {Listed[]} scenes */
export function list(scenes) {
  const cards = scenes.map((scene) => ({
    scene,
    title: searchable([scene.title, scene.claim, scene.chapter[0], scene.source, scene.name].join(' ')),
    texts: scene.texts.map(searchable),
    excerpt: html('p', { class: 'excerpt' }),
  })).map(({ scene, ...card }) => ({
    scene,
    ...card,
    element: html('li', {}, html('a', { href: `#scene=${scene.name}` },
      html('h3', {}, scene.title), html('p', { class: 'claim' }, scene.claim), card.excerpt, !scene.group && picture(scene), !scene.group && html('p', { class: 'source' }, scene.source))),
  }));
  const chapters = [...new Map(scenes.map((scene) => scene.chapter))].map(([title, about]) => {
    const own = cards.filter((card) => card.scene.chapter[0] === title);
    const groups = [...new Set(own.map((card) => card.scene.group))].map((group) => html('div', { class: 'group' }, group && html('p', { class: 'quiet' }, group),
      html('ul', { class: group ? 'cards small' : 'cards' }, ...own.filter((card) => card.scene.group === group).map((card) => card.element))));
    const heading = html('div', { class: 'intro more' }, html('h2', {}, title), html('p', {}, about));
    return { own, element: html('section', { class: 'chapter' }, heading, ...groups) };
  });
  const found = html('span', { class: 'quiet', role: 'status' });
  const search = html('input', { id: 'search', type: 'search', placeholder: 'AppendEntries, commitIndex, split vote, PreVote…', autocomplete: 'off' });
  search.addEventListener('input', () => {
    /** @type {string[]} A number belongs to the word before it, as in “figure 8”. */
    const words = search.value.split(/\s+(?![\s\d])/).map(searchable).filter(Boolean);
    const isOnlySymbols = words.length === 0 && search.value.trim() !== '';
    for (const { scene, title, texts, excerpt, element } of cards) {
      // The words that the card itself lacks must share one text, which the card then quotes.
      const missing = words.filter((word) => !title.includes(word));
      const at = missing.length ? texts.findIndex((text) => missing.every((word) => text.includes(word))) : -1;
      element.hidden = isOnlySymbols || (missing.length > 0 && at < 0);
      excerpt.textContent = scene.texts[at] ?? '';
    }
    for (const { own, element } of chapters) element.hidden = own.every((card) => card.element.hidden);
    found.textContent = search.value ? `${cards.filter((card) => !card.element.hidden).length} of ${cards.length} scenes` : '';
  });
  const seed = html('input', { id: 'seed', inputmode: 'numeric', pattern: '[0-9]{1,19}', required: true, placeholder: '4711', size: 8 });
  const open = (/** @type {Event} */ event) => {
    event.preventDefault();
    location.hash = `#seed=${seed.value}`;
  };
  return html('div', { class: 'list' },
    welcome(),
    html('div', { class: 'search', role: 'search' }, html('label', { for: 'search' }, 'Find a scene'), search, found),
    chapters[0].element,
    plays && html('section', { class: 'tours', 'aria-label': 'Tours' },
      html('p', {}, html('b', {}, 'Take a tour'), ' Each has something to do, and sees when it is done.'),
      html('ul', {}, ...TOURS.map((tour) => html('li', {}, html('a', { href: beginning(tour) }, html('span', {}, tour.title), html('span', { class: 'quiet' }, `${tour.steps.length} steps`)))))),
    ...chapters.slice(1).map((chapter) => chapter.element),
    plays && html('form', { class: 'seed', onsubmit: open }, html('label', { for: 'seed' }, 'Or a run of the simulator, with random faults: seed '), seed, html('button', {}, 'Play')),
    html('p', { class: 'quiet keys' }, 'Keys: space plays and stops; ← → go from event to event; , . by a millisecond; + − change the speed; 1 to 9 choose a member. In a tour: n for the next step, b back, s to be shown.'));
}
