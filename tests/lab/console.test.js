// Tests the page of `tenure console` in Chromium, against a cluster of `tenure dev`: what the page
// displays, and the changes that it makes.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { request } from 'node:http';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { after, before, test } from 'node:test';
import { BINARY, launch, needs, open as openIn, press, start } from './browser.js';

const PORT = Number(process.env.BASE_PORT);
const ENDPOINTS = [0, 2, 4].map((more) => `127.0.0.1:${PORT + more}`);
const CONSOLE = /http:\S+#key=\S+/;

let cluster, browser, address;
const scratch = mkdtempSync(join(tmpdir(), 'tenure-console-'));
const open = (t, url = address, options = {}) => openIn(browser, t, url, options);
/**
 * Runs a client command against the cluster, and returns its output. The timeout is long because
 * password hashing is slow on a busy machine.
 */
const tenure = (...args) => execFileSync(BINARY, [...args, '--endpoints', ENDPOINTS.join(), '--command-timeout', '1m'], { encoding: 'utf8' }).trim();

before(async () => {
  cluster = await start(['dev', '--data', join(scratch, 'data'), '--base-port', String(PORT)], / leads term /);
  [address] = cluster.printed.match(CONSOLE);
  browser = await launch();
});

after(async () => {
  await browser?.close();
  if (cluster) {
    const ended = new Promise((done) => cluster.server.once('exit', done));
    cluster.server.kill('SIGINT');
    await ended;
  }
  rmSync(scratch, { recursive: true });
});

/** Sends a request directly to the JSON gateway, bypassing the console. */
async function call(path, body, at = ENDPOINTS[0]) {
  const answer = await fetch(`http://${at}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
  return answer.json();
}

const key = (page, name) => page.getByRole('treeitem', { name });
const button = (page, name) => page.getByRole('button', { name, exact: true });

/** Waits until the headline names a leader different from `other`, and returns its name. */
async function leader(page, other = '') {
  const title = page.getByRole('heading', { level: 1 }).filter({ hasText: /^n\d leads term \d+$/, hasNotText: other || 'nobody' });
  return (await title.textContent()).split(' ')[0];
}

/** Presses Tab until `element` has the focus. */
async function reach(page, element) {
  for (let presses = 0; !(await element.evaluate((it) => it === document.activeElement)); presses++) {
    assert.ok(presses < 80, 'it can be reached');
    await press(page, 'Tab');
  }
}

/** Scrolls to the view with this name, which makes it fetch its data, and returns it. */
async function view(page, name) {
  await leader(page);
  const region = page.getByRole('region', { name });
  await region.scrollIntoViewIfNeeded();
  return region;
}

const bar = (region, list, hasText) => region.getByRole('list', { name: list }).getByRole('listitem').filter({ hasText });

/** Opens a ZooKeeper session until the end of the test `t`, and returns its requests. */
async function zookeeper(t) {
  const socket = connect(PORT + 6, '127.0.0.1');
  const int = (number) => Buffer.from(Int32Array.of(number).buffer).reverse();
  const text = (it) => Buffer.concat([int(it.length), Buffer.from(it)]);
  const send = (...parts) => new Promise((done) => socket.once('data', done).write(text(Buffer.concat(parts))));
  await send(int(0), Buffer.alloc(8), int(40_000), Buffer.alloc(8), text(Buffer.alloc(16)));
  t.after(async () => {
    await send(int(1), int(-11));
    socket.destroy();
  });
  return {
    create: (path, flags) => send(int(1), int(1), text(path), text(''), int(1), int(31), text('world'), text('anyone'), int(flags)),
    set: (path) => send(int(1), int(5), text(path), text(''), int(-1)),
    watch: (path) => send(int(1), int(3), text(path), Buffer.of(1)),
  };
}

test('a new cluster has no keys, and only the system znodes', async (t) => {
  const space = await view(await open(t), 'Space');
  await space.getByText('There are no keys.').waitFor();
  await button(space, 'Znodes').click();
  await bar(space, 'Largest', '/zookeeper/').waitFor();
});

test('znodes can be browsed', async (t) => {
  const zk = (...args) => execFileSync(BINARY, ['zk', '--server', `127.0.0.1:${PORT + 6}`, ...args]);
  zk('create', '/app');
  zk('create', '/app/colour', '<b>blue</b>');
  const page = await open(t);
  const znodes = page.getByRole('region', { name: 'Znodes' });
  for (const name of ['Browse', 'app', 'colour']) await button(znodes, name).click();
  await znodes.getByText('<b>blue</b>').waitFor();
  await znodes.getByText('6 znodes').waitFor();
  if (process.env.SHOTS) await page.screenshot({ path: join(process.env.SHOTS, 'znodes.png'), fullPage: true });
});

test('it shows the leader and all members', async (t) => {
  const page = await open(t);
  const name = await leader(page);
  await page.locator('.ring .member.leader').filter({ hasText: name }).waitFor();
  await page.getByText('3 of 3 members answer').waitFor();
  assert.equal(await page.getByRole('region', { name: 'Members' }).getByRole('row').count(), 4);
  assert.ok(!page.url().includes('key='), 'the secret does not stay in the address');
  await page.reload();
  assert.equal(await leader(page), name);
});

test('a key is put, changed and deleted, each after a confirmation', async (t) => {
  const page = await open(t);
  await button(page, 'New key…').click();
  await page.getByRole('textbox', { name: 'Key' }).fill('shop/door');
  await page.getByRole('textbox', { name: 'Value' }).fill('the door is open');
  await button(page, 'Put it').click();
  const value = page.locator('.value');
  await value.filter({ hasText: 'the door is open' }).waitFor();
  assert.equal(tenure('get', 'shop/door', '--print-value-only'), 'the door is open');

  await button(page, 'Edit…').click();
  await page.getByLabel('The new value').fill('the door is shut');
  await button(page, 'Cancel').click();
  assert.equal(tenure('get', 'shop/door', '--print-value-only'), 'the door is open');
  await button(page, 'Edit…').click();
  await page.getByLabel('The new value').fill('the door is shut');
  await button(page, 'Put it').click();
  await value.filter({ hasText: 'the door is shut' }).waitFor();

  await button(page, 'What it changed').click();
  assert.equal(await value.locator('del').textContent(), 'open');
  assert.equal(await value.locator('ins').textContent(), 'shut');
  assert.equal(await page.locator('.versions button').count(), 2);

  await button(page, 'Delete…').click();
  await button(page, 'Delete it').click();
  await key(page, 'shop/').waitFor({ state: 'detached' });
  assert.equal(tenure('get', 'shop/door'), '');
});

test('a change that somebody else has made is not overwritten', async (t) => {
  tenure('put', 'shared', 'one');
  const page = await open(t);
  await key(page, 'shared').click();
  await button(page, 'Edit…').click();
  tenure('put', 'shared', 'two');
  await page.getByLabel('The new value').fill('three');
  await button(page, 'Put it').click();
  await page.getByRole('alert').filter({ hasText: 'somebody else has changed the key' }).waitFor();
  assert.equal(tenure('get', 'shared', '--print-value-only'), 'two');
  await button(page, 'Cancel').click();
  await page.locator('.value').filter({ hasText: 'two' }).waitFor();
});

test('the holder of a lock is shown, and its lock can be released', async (t) => {
  const lease = async () => (await call('lease/grant', { TTL: 600 })).ID;
  const name = btoa('jobs/nightly');
  const [first, second] = [await lease(), await lease()];
  await call('lock/lock', { name, lease: first });
  const next = call('lock/lock', { name, lease: second });
  const page = await open(t);
  const lock = page.getByRole('listitem').filter({ hasText: 'holds it since' });
  await lock.filter({ hasText: `lease ${BigInt(first).toString(16)}` }).filter({ hasText: '1 other waits' }).waitFor();
  await lock.scrollIntoViewIfNeeded();
  await lock.getByText(/^127\.0\.0\.1:\d+$/).waitFor();
  await lock.getByRole('button', { name: 'Release…' }).click();
  await page.getByText('The next one that waits gets it').waitFor();
  await button(page, 'Release it').click();
  await lock.filter({ hasText: `lease ${BigInt(second).toString(16)}` }).waitFor();
  assert.ok((await next).key, 'the next one has it');
});

test('space is drawn by prefix, with history, quotas and escaped names', async (t) => {
  for (let version = 0; version < 3; version++) tenure('put', '/big/often/k', 'x'.repeat(10_228));
  tenure('put', '/big/<img src=x>\u202e\n/k', 'x'.repeat(10_218));
  tenure('quota', 'set', '/big/', '--keys', '2');
  tenure('quota', 'set', '/closed/', '--keys', '0');
  execFileSync(BINARY, ['zk', '--server', `127.0.0.1:${PORT + 6}`, 'create', '/large', 'x'.repeat(2048)]);
  const space = await view(await open(t), 'Space');
  await space.locator('.icicle').getByText('/big/').click();
  await space.getByText('40 KiB: 20 KiB in 2 keys, 20 KiB of history').waitFor();
  const tile = space.locator('.icicle div', { hasText: 'often/' });
  assert.deepEqual(await tile.evaluate(({ style }) => [style.height, style.getPropertyValue('--live')]), ['75%', '33.33%']);
  await bar(space, 'Quotas', '2 of 2 keys').waitFor();
  await button(space, '<img src=x>\\u{202e}\\u{a}/').press('Enter');
  await space.getByText('10 KiB in 1 key, 0 B of history').waitFor();
  await button(space, 'All').click();
  await bar(space, 'Largest', '/big/').waitFor();
  await bar(space, 'Quotas', '0 of 0 keys').waitFor();
  await button(space, 'Znodes').click();
  await bar(space, 'Largest', '/large/').getByText('2.0 KiB').waitFor();
});

test('load is summed over all members, and polled only on the screen', async (t) => {
  const name = btoa('/busy/<b>/k');
  const watches = [];
  t.after(() => Promise.all(watches.map((reader) => reader.cancel())));
  for (const at of ENDPOINTS) {
    await call('kv/put', { key: name }, at);
    const { body } = await fetch(`http://${at}/v3/watch`, { method: 'POST', body: JSON.stringify({ create_request: { key: name } }) });
    watches.push(body.getReader());
    await watches.at(-1).read();
  }
  const page = await open(t, address, { viewport: { width: 1280, height: 300 } });
  const calls = [];
  page.on('request', (request) => request.url().includes('/v3/tenure/') && calls.push(request.url()));
  await page.getByRole('treeitem').first().waitFor();
  await page.waitForTimeout(1500);
  assert.deepEqual(calls, []);
  const began = Date.now();
  const load = await view(page, 'Load');
  await load.getByText('at n1, n2, n3').waitFor();
  await bar(load, 'Clients', '127.0.0.1 http').waitFor();
  await button(load, 'Watches').click();
  assert.deepEqual(await bar(load, 'Prefixes', '/busy/').allTextContents(), ['/busy/ 3', '/busy/<b>/ 3']);
  await page.waitForTimeout(1500);
  assert.ok(calls.filter((url) => url.includes('/load')).length <= 3 * Math.ceil((Date.now() - began) / 5000));
});

test("the overview includes ZooKeeper's writes, watches and locks", async (t) => {
  const EPHEMERAL_SEQUENTIAL = 3;
  const zk = await zookeeper(t);
  await zk.create('/mutex', 0);
  for (let number = 0; number < 2; number++) await zk.create('/mutex/lock-', EPHEMERAL_SEQUENTIAL);
  for (let number = 0; number < 40; number++) await zk.watch(`/watched-${number}`);
  const page = await open(t);
  await page.getByText(/state .* of 2 GiB \(0 %\)/).waitFor();
  await page.locator('td[data-name=Watches]').filter({ hasText: /^4\d$/ }).waitFor();
  const locks = await view(page, 'Locks and leases');
  await bar(locks, 'Locks of znodes', /\/mutexsession 0x\w+ .* 1 other waits127\.0\.0\.1:/).waitFor();
  const rate = page.getByText(/writes a second, [\d,]+ to znodes/);
  for (const began = Date.now(); !(await rate.isVisible()); await zk.set('/mutex')) assert.ok(Date.now() - began < 30_000);
});

test('a link leads to the load, whose rows narrow it, and limits keep their units', async (t) => {
  tenure('quota', 'set', '/decimal/', '--bytes', '500MB');
  tenure('quota', 'set', '/binary/', '--bytes', '1.5GiB');
  tenure('quota', 'set-rate', 'digest:app', '--writes', '500', '--bytes', '1MB');
  // Enough writes to rank above those of the other tests.
  for (let version = 0; version < 10; version++) {
    tenure('put', '/decimal/k', 'v');
    await call('kv/put', { key: btoa('/binary/k') });
  }
  const page = await open(t);
  await page.getByRole('link', { name: 'Load' }).click();
  const load = page.getByRole('region', { name: 'Load' });
  await bar(load, 'Write rates', 'digest:app').getByText('0 of 500 writes/s · 0 B of 1 MB/s').waitFor();
  await button(load, 'Writes').click();
  await button(load, '/decimal/').click();
  await bar(load, 'Prefixes', '/binary/').waitFor({ state: 'detached' });
  assert.match((await bar(load, 'Clients', '127').allTextContents()).join(), /^127.0.0.1 grpc[^,]*$/);
  await button(load, 'Only /decimal/ ×').click();
  await bar(load, 'Prefixes', '/binary/').waitFor();
  const space = await view(page, 'Space');
  await bar(space, 'Quotas', '11 B of 500 MB').waitFor();
  await bar(space, 'Quotas', '9 B of 1.5 GiB').waitFor();
});

test('the keyboard alone is enough', async (t) => {
  tenure('put', 'by/hand', 'before');
  const page = await open(t);
  await key(page, 'by/').waitFor();
  await press(page, '/');
  await page.keyboard.type('hand');
  await key(page, 'by/hand').waitFor();
  await press(page, 'ArrowDown');
  await press(page, 'Enter');
  await page.locator('.value').filter({ hasText: 'before' }).waitFor();
  await reach(page, button(page, 'Edit…'));
  await press(page, 'Enter');
  await press(page, 'ControlOrMeta+a');
  await page.keyboard.type('after');
  await reach(page, button(page, 'Put it'));
  await press(page, 'Enter');
  await page.locator('.value').filter({ hasText: 'after' }).waitFor();
  assert.equal(tenure('get', 'by/hand', '--print-value-only'), 'after');
});

test('members are added and removed, and leadership moves', async (t) => {
  const page = await open(t);
  const old = await leader(page);
  const next = old === 'n1' ? 'n2' : 'n1';
  await page.getByRole('row').getByRole('button', { name: next }).click();
  await button(page, 'Make it the leader…').click();
  await button(page, 'Hand over').click();
  assert.equal(await leader(page, old), next);

  await button(page, 'Add a member…').click();
  await page.getByLabel('Its name').fill('n4');
  await page.getByLabel('Its address for the other members').fill('http://127.0.0.1:1');
  await page.getByLabel('Only as a learner').check();
  await button(page, 'Add it').click();
  await page.locator('dialog pre').filter({ hasText: 'n4=http://127.0.0.1:1' }).waitFor();
  await button(page, 'Done').click();
  await page.getByRole('row').getByRole('button', { name: '127.0.0.1:1' }).click();
  await button(page, 'Remove…').click();
  await button(page, 'Remove 127.0.0.1:1').click();
  await page.getByText('3 of 3 members answer').waitFor();
});

test('a user sees what the user may see', async (t) => {
  tenure('put', 'app/colour', 'blue');
  tenure('put', 'secret/code', '4711', '--lease', tenure('lease', 'grant', '600').split(' ')[1]);
  tenure('role', 'add', 'reader');
  tenure('role', 'grant-permission', 'reader', 'read', 'app/', '--prefix');
  tenure('user', 'add', 'ann:pass');
  tenure('user', 'grant-role', 'ann', 'reader');
  tenure('user', 'add', 'root:pass');
  tenure('user', 'grant-role', 'root', 'root');
  tenure('auth', 'enable');
  const consoles = [];
  t.after(async () => {
    // Close the pages first, or they would log errors when their servers stop.
    await Promise.all(browser.contexts().map((context) => context.close()));
    consoles.forEach(({ server }) => server.kill());
    tenure('auth', 'disable', '--user', 'root:pass');
  });
  const serve = async (...user) => {
    consoles.push(await start(['console', '--port', '0', '--endpoints', ENDPOINTS.join(), ...user], CONSOLE));
    return consoles.at(-1).printed.match(CONSOLE)[0];
  };

  const hers = await open(t, await serve('--user', 'ann:pass'));
  await leader(hers);
  await key(hers, 'app/').click();
  await key(hers, 'colour').click();
  await hers.locator('.value').filter({ hasText: 'blue' }).waitFor();
  await hers.getByText('You see only what the role reader may read').waitFor();
  // The secret key must not leak through the list of its lease's keys either.
  await hers.getByText('You lack the permission to list leases.').first().waitFor();
  await bar(await view(hers, 'Space'), 'Largest', 'colour').waitFor();
  await hers.getByText('Only a user with the role root may see the load.').waitFor();
  assert.equal(await hers.getByText('secret/').count(), 0);
  for (const name of ['Edit…', 'Delete…', 'New key…', 'Add a member…']) assert.equal(await button(hers, name).isVisible(), false, name);

  const nobodys = await browser.newPage();
  await nobodys.goto(await serve());
  await nobodys.getByText('Start it again with --user NAME').waitFor();
  await nobodys.getByText('You need the permission to read a whole prefix').waitFor();
  assert.equal(await nobodys.getByRole('treeitem').count(), 0);
});

test('other origins get nothing, nor does anybody without the secret', async () => {
  const secret = address.split('#key=')[1];
  const status = (headers, path = 'session') => new Promise((done) => request(address.split('#')[0] + path, { method: 'POST', headers }, (answer) => done(answer.resume().statusCode)).end());
  const authorization = `Bearer ${secret}`;
  assert.equal(await status({ authorization }), 200);
  assert.equal(await status({}), 403);
  assert.equal(await status({ authorization: 'Bearer x' }), 403);
  assert.equal(await status({ authorization, host: 'example.com' }), 403);
  assert.equal(await status({ authorization, origin: 'http://example.com' }), 403);
  assert.equal(await status({ authorization, 'sec-fetch-site': 'cross-site' }), 403);
  assert.equal(await status({ authorization }, `cluster/v3/auth/disable?at=${ENDPOINTS[0]}`), 404);
  assert.equal(await status({ authorization }, 'cluster/health?at=example.com:80'), 502);
});

test('nothing is wider than the screen', async (t) => {
  // Gives each view something to show.
  tenure('put', '/wide/a/key/with/several/levels', 'x'.repeat(10_000));
  tenure('quota', 'set', '/wide/', '--keys', '2');
  await call('lock/lock', { name: btoa('jobs/weekly'), lease: (await call('lease/grant', { TTL: 600 })).ID });
  for (const width of [360, 768, 1280, 2000]) {
    const page = await open(t, address, { viewport: { width, height: 800 } });
    await leader(page);
    await page.getByRole('treeitem').first().waitFor();
    for (const name of ['Space', 'Load']) await (await view(page, name)).getByRole('listitem').first().waitFor();
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${width} pixels`);
  }
});

test('pictures', needs('SHOTS'), async (t) => {
  const shots = resolve(process.env.SHOTS);
  mkdirSync(shots, { recursive: true });
  for (const value of ['black', 'white', 'black and white']) tenure('put', 'zebra', value);
  for (const colorScheme of ['light', 'dark']) {
    const page = await open(t, address, { colorScheme });
    await leader(page);
    await key(page, 'zebra').click();
    await page.locator('.value').waitFor();
    await page.screenshot({ path: join(shots, `console-${colorScheme}.png`) });
  }
});

test('it sees a leader killed, and a majority lost', async (t) => {
  const page = await open(t);
  const old = await leader(page);
  const kill = (name) => process.kill(Number(cluster.printed.match(new RegExp(`${name}  pid (\\d+)`))[1]), 'SIGKILL');
  kill(old);
  const next = await leader(page, old);
  await page.getByText(`${old} does not answer`).waitFor();
  await page.getByText('2 of 3 members answer').waitFor();
  await (await view(page, 'Load')).getByText(`The clients of ${old} (unreachable) are not counted.`).waitFor();
  kill(next);
  await page.getByRole('heading', { name: 'No leader: 1 of 3 members answers, and it takes 2' }).waitFor();
  assert.equal(await button(page, 'New key…').isVisible(), false);
  await button(page, 'Refresh').click();
  await page.getByText('Cannot list the quotas: there is no leader.').waitFor();
});
