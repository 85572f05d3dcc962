// The entry point of the console's page, which shows a live cluster: its members, keys, leases,
// locks, znodes, space and load.

import { html } from '../dom.js';
import { Gone, hasKey } from './api.js';
import { isOnScreen } from './bars.js';
import { bytesOf, shown, textOf } from './bytes.js';
import { Claims } from './claims.js';
import { Cluster } from './cluster.js';
import { teller } from './dialog.js';
import { Keys } from './keys.js';
import { Links } from './links.js';
import { follow } from './live.js';
import { Members } from './members.js';
import { Overview } from './overview.js';
import { Space } from './space.js';
import { Top } from './top.js';
import { Value, askToCreate } from './value.js';
import { Znodes } from './znodes.js';

/** The interval of the check whether a view that is expensive has come on the screen. */
const VISIBILITY_MS = 300;

const main = /** @type {HTMLElement} */ (document.querySelector('main'));
const problem = /** @type {HTMLElement} */ (document.querySelector('.problem'));
const user = /** @type {HTMLElement} */ (document.querySelector('.user'));

/** Whether a redraw is scheduled. All changes before the next frame share one redraw. */
let isDue = false;
function draw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    [overview, members, links, keys, value, claims, znodes, space, load].forEach((view) => view.draw());
    problem.textContent = cluster.problem;
    problem.hidden = !cluster.problem;
    user.textContent = cluster.rights?.user ? `signed in as ${cluster.rights.user}` : '';
    const { leader } = cluster;
    document.title = `${leader ? `${leader.name} leads` : 'No leader'} · Tenure console`;
  });
}

const cluster = new Cluster(draw);
/** @param {string | null} id */
const chooseMember = (id) => {
  [overview.chosen, members.chosen] = [id, id];
  draw();
};
/** @param {string} key */
const chooseKey = (key) => {
  keys.chosen = key;
  history.replaceState(null, '', `#show=${encodeURIComponent(shown(key))}`);
  value.show(key);
  draw();
};
const overview = new Overview(cluster, (id) => chooseMember(overview.chosen === id ? null : id));
const members = new Members(cluster, chooseMember);
const links = new Links(cluster);
/** Returns the directory of the selected key, which is the suggested prefix of a new key. */
const folder = () => textOf((keys.chosen ?? '').replace(/[^/]*$/, '')) ?? '';
const keys = new Keys(cluster, chooseKey, () => askToCreate(cluster, folder(), chooseKey));
const value = new Value(cluster);
const claims = new Claims(cluster);
const znodes = new Znodes(cluster);
const space = new Space(cluster);
const load = new Top(cluster);

addEventListener('keydown', (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  if (target.matches('input, textarea, select, dialog *') || event.ctrlKey || event.metaKey || event.altKey) return;
  const member = cluster.members[Number(event.key) - 1];
  if (event.key === '/') keys.input.focus();
  else if (event.key === 'Escape') chooseMember(null);
  else if (member) chooseMember(member.id);
  else return;
  event.preventDefault();
});

/** The element to which a link has led. It stays on the screen while the page fills with data. */
let linked = /** @type {HTMLElement | undefined} */ (undefined);
function followLink() {
  const name = new URLSearchParams(location.hash.slice(1)).get('view');
  linked = name === 'space' ? space.element : name === 'load' ? load.element : undefined;
  linked?.setAttribute('tabindex', '-1');
  linked?.focus({ preventScroll: true });
  linked?.scrollIntoView();
}
addEventListener('hashchange', followLink);
// A second click on a link does not change the URL.
document.querySelector('.top nav')?.addEventListener('click', () => setTimeout(followLink));
new ResizeObserver(() => linked?.scrollIntoView()).observe(main);
for (const name of ['wheel', 'pointerdown', 'keydown', 'scrollend']) {
  addEventListener(name, () => {
    if (name !== 'scrollend' || (linked && !isOnScreen(linked))) linked = undefined;
  });
}

async function start() {
  main.replaceChildren(html('div', { class: 'console' }, overview.head, overview.place, members.element, links.element, overview.pulse, keys.element, value.element, claims.element, znodes.element, space.element, load.element), teller());
  draw();
  followLink();
  await cluster.start();
  claims.start();
  for (const view of [claims, space, load]) cluster.repeat(VISIBILITY_MS, () => view.poll());
  follow(cluster, (changes) => {
    keys.hear(changes);
    value.hear(changes);
  });
  const wanted = new URLSearchParams(location.hash.slice(1)).get('show');
  if (wanted) chooseKey(bytesOf(wanted));
}

if (hasKey()) {
  start().catch((error) => {
    if (!(error instanceof Gone)) throw error;
    main.replaceChildren(html('p', { class: 'lost' }, error.message));
  });
} else main.replaceChildren(html('p', { class: 'lost' }, 'Open the whole address that “tenure console” has printed: what follows the # lets you in.'));
