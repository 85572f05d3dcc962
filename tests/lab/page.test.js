// Tests the page of `tenure lab` in Chromium: scenes play, interventions change only the future,
// and links restore a run.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, mkdirSync, readFileSync, rmSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { after, before, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { BINARY, drawn, launch, needs, open as openIn, press, start } from './browser.js';

let server, browser, address;
const scratch = mkdtempSync(join(tmpdir(), 'tenure-lab-'));
const open = (t, url, options) => openIn(browser, t, url, options);

before(async () => {
  const started = await start(['lab', '--port', '0'], /http:\S+/);
  server = started.server;
  [address] = started.printed.match(/http:\S+/);
  browser = await launch();
});

after(async () => {
  await browser?.close();
  server?.kill();
  rmSync(scratch, { recursive: true });
});

/** Returns the link and the title of each scene on the start page. */
async function scenesOf(page) {
  await page.locator('.cards a').first().waitFor();
  const scenes = await page.locator('.cards a').evaluateAll((links) => links.map((link) => [link.getAttribute('href'), link.querySelector('h3').textContent]));
  assert.ok(scenes.length > 10);
  return scenes;
}

async function show(page, scene, title) {
  await page.goto(address + scene);
  await page.getByRole('heading', { level: 1, name: title }).waitFor();
}

async function moment(page) {
  await drawn(page);
  return Number.parseFloat(await page.locator('.time').textContent());
}

test('every scene opens, plays and shows what it claims', async (t) => {
  const page = await open(t, address);
  for (const [scene, title] of await scenesOf(page)) {
    await show(page, scene, title);
    await press(page, ' ');
    const began = await moment(page);
    await page.waitForFunction((began) => Number.parseFloat(document.querySelector('.time').textContent) > began + 1, began);
    await press(page, 'End');
    assert.equal(await page.locator('.facts .fails').count(), 0, scene);
    // A scene of a model may enable a mistake, and then violates a rule.
    if (!(await page.locator('.mistakes input:checked').count())) assert.equal(await page.locator('.verdict').count(), 0, scene);
  }
});

test('the search field finds a scene by its standard term', async (t) => {
  const page = await open(t, address);
  const all = await scenesOf(page);
  for (const [words, title] of [['split vote', 'Split vote'], ['pre-vote', 'PreVote'], ['CheckQuorum', 'CheckQuorum'], ['read index', 'ReadIndex and stale reads'], ['joint consensus', 'Joint consensus'],
    ['AppendEntries', 'Log matching (figure 7)'], ['nextIndex', 'Log matching (figure 7)'], ['RequestVote', 'Leader election with RequestVote'], ['commitIndex', 'Persistence across crashes'],
    ['linearizability', 'Respond to a write before it commits'], ['votedFor memory', 'Keep votedFor only in memory'], ['figure 8', 'Committing entries of earlier terms (figure 8)']]) {
    await page.getByLabel('Find a scene').fill(words);
    const titles = await page.locator('.cards h3:visible').allTextContents();
    assert.ok(titles.includes(title) && titles.length < all.length / 4, `${words}: ${titles}`);
  }
  for (const words of ['选举', 'vote выборы', '???']) {
    await page.getByLabel('Find a scene').fill(words);
    assert.equal(await page.locator('.chapter:visible').count(), 0, words);
  }
  await page.getByLabel('Find a scene').fill('');
  assert.equal(await page.locator('.cards a:visible').count(), all.length);
});

test('an intervention changes the future and not the past, and undo takes it back', async (t) => {
  const page = await open(t, `${address}#scene=first-election&at=450`);
  const story = () => page.locator('.story li').allTextContents();
  await page.locator('.story li').first().waitFor();
  const before = await story();
  await page.locator('.ring .leader').click();
  await page.getByRole('button', { name: 'Crash', exact: true }).click();
  await page.locator('.added li').waitFor();
  const after = await story();
  const past = before.filter((line) => Number.parseInt(line) < 450);
  assert.deepEqual(after.slice(0, past.length), past);
  assert.notDeepEqual(after, before);
  await page.getByRole('button', { name: 'Undo the last' }).click();
  await page.locator('.added').waitFor({ state: 'detached' });
  assert.deepEqual(await story(), before);
});

test('every button of a member and of a link is an intervention that can be played', async (t) => {
  for (const chosen of ['.ring .leader', '.ring .link']) {
    for (let at = 0, count = 1; at < count; at++) {
      const page = await open(t, `${address}#scene=bench&set=members:3,spares:1&do=20+timeout+n1,200+learner+n1+n4&at=900`);
      await page.locator(chosen).first().dispatchEvent('click');
      const buttons = page.locator('.dock .choices button');
      await buttons.filter({ hasText: /Replace by n4|Reorder/ }).waitFor();
      count = await buttons.count();
      await buttons.nth(at).click();
      await page.locator('.added li').nth(2).waitFor();
      await page.close();
    }
  }
});

test('a link restores the run and its moment', async (t) => {
  const first = await open(t, `${address}#scene=first-election&do=300+crash+n3&at=200`);
  await first.locator('.added li').waitFor();
  await press(first, 'ArrowRight');
  const link = first.url();
  const second = await open(t, link);
  await second.locator('.added li').waitFor();
  assert.equal(await moment(second), await moment(first));
  assert.deepEqual(await second.locator('.story li').allTextContents(), await first.locator('.story li').allTextContents());
});

test('the keyboard alone is enough', async (t) => {
  const page = await open(t, `${address}#scene=first-election&at=450`);
  await page.locator('.member').first().waitFor();
  await press(page, '2');
  await page.getByRole('heading', { name: 'n2' }).waitFor();
  const crash = page.getByRole('button', { name: 'Crash', exact: true });
  for (let presses = 0; !(await crash.evaluate((button) => button === document.activeElement)); presses++) {
    assert.ok(presses < 60, 'the button can be reached');
    await press(page, 'Tab');
  }
  await press(page, 'Enter');
  await page.locator('.added li').waitFor();
});

test('a mistake can be switched off, and Raft is shown beside it', async (t) => {
  const page = await open(t, `${address}#scene=bully-split&at=720`);
  await page.locator('.verdict').waitFor();
  await page.locator('.twin .member.leader').waitFor();
  await drawn(page);
  assert.equal(await page.locator('.stage > .ring .member.leader').count(), 2);
  await page.getByLabel('win without a majority').uncheck();
  await page.locator('.verdict').waitFor({ state: 'detached' });
  await drawn(page);
  assert.equal(await page.locator('.stage > .ring .member.leader').count(), 1);
});

test('every tour can be done, by keyboard, and sees that it is', async (t) => {
  const page = await open(t, address);
  await page.locator('.tours a').first().waitFor();
  const tours = await page.locator('.tours a').evaluateAll((links) => links.map((link) => [link.getAttribute('href'), link.firstChild.textContent]));
  assert.ok(tours.length >= 6);
  for (const [tour, title] of tours) {
    await show(page, tour, title);
    const steps = await page.locator('.dots li').count();
    for (let step = 1; step <= steps; step++) {
      await page.getByText(`${step} of ${steps}`, { exact: true }).waitFor();
      if (await page.locator('.task').count()) {
        assert.equal(await page.locator('.task.done').count(), 0, `${title}, step ${step}: nothing is left to do`);
        await press(page, 's');
        await page.locator('.task.done').waitFor();
      }
      if (step < steps) await press(page, 'n');
    }
  }
});

test('a tour can be entered at any step, and left', async (t) => {
  const page = await open(t, address);
  await page.locator('.tours a').last().click();
  await page.getByRole('button', { name: 'Step 6' }).click();
  await page.getByText('6 of 7', { exact: true }).waitFor();
  await press(page, 's');
  await page.locator('.task.done').waitFor();
  await page.locator('.verdict').waitFor();
  await page.getByRole('button', { name: 'Leave the tour' }).click();
  await page.locator('.captions').waitFor();
});

test('the prompt takes commands of etcdctl, and answers when the client knows', async (t) => {
  const page = await open(t, `${address}#scene=bench&at=400`);
  const prompt = page.getByLabel('A command of etcdctl');
  const answers = page.locator('.answers samp');
  let given = 0;
  const type = async (command) => {
    await prompt.fill(command);
    await press(page, 'Enter');
    await answers.nth(given++).waitFor();
  };
  const answer = async (expected) => {
    await page.locator('.time').focus().catch(() => {});
    await page.evaluate(() => document.activeElement?.blur());
    await press(page, 'End');
    assert.match(await answers.nth(given - 1).textContent(), expected);
  };
  await type('etcdctl put a red');
  assert.equal(await answers.first().textContent(), '…');
  await answer(/^done$/);
  await page.goto(`${page.url().replace(/at=[^&]*/, 'at=600')}`);
  await type('get a');
  await answer(/^a=red$/);
  await page.goto(`${page.url().replace(/at=[^&]*/, 'at=800')}`);
  await type('txn ver("a") = "0" put a blue');
  await answer(/^not as expected: a=red$/);
  await page.goto(`${page.url().replace(/at=[^&]*/, 'at=1000')}`);
  await type('lock jobs');
  await answer(/^yes, token \d+$/);
  await type('member list');
  assert.match(await answers.nth(given - 1).textContent(), /^NAME +STATUS\nn1 +\w+\nn2 +\w+\nn3 +\w+$/);
  await type('dance');
  assert.match(await answers.nth(given - 1).textContent(), /unknown command/);
  // The `lock` command added three interventions, and one undo removes all of them.
  const done = await page.locator('.added li').count();
  await page.getByRole('button', { name: 'Undo the last' }).click();
  await page.locator('.answers kbd').nth(given - 1).waitFor({ state: 'detached' });
  assert.equal(await page.locator('.added li').count(), done - 3);
});

test('two futures stand side by side, and a link restores them', async (t) => {
  const page = await open(t, `${address}#scene=bench&set=spares:0&do=400+cut+n3&at=700`);
  await page.getByRole('button', { name: 'Two futures' }).click();
  await page.locator('.twin .member.leader').waitFor();
  const leaders = () => Promise.all(['.stage > .ring', '.twin'].map((side) => page.locator(`${side} .member.leader .name`).allTextContents()));
  assert.deepEqual(await leaders(), [['n1'], ['n3']]);
  await page.getByRole('button', { name: /^After 4\d\d ms$/ }).click();
  assert.deepEqual(await leaders(), [['n3'], ['n3']]);
  await page.reload();
  await page.locator('.twin .member.leader').waitFor();
  await page.getByRole('button', { name: 'Two futures' }).click();
  await page.locator('.twin .member').first().waitFor({ state: 'detached' });
});

test('a curve shows which moment decided a failure', async (t) => {
  // In this run, the random loss of the coordinator's decision to n4 causes the failure.
  const page = await open(t, `${address}#scene=two-phase&set=impatient:1,loss:10,seed:3&at=100`);
  await page.getByRole('button', { name: 'Which moment decided it?' }).click();
  const found = page.getByRole('button', { name: /^Between \d+ and \d+ ms$/ });
  await found.waitFor({ timeout: 30_000 });
  await page.locator('.checked').filter({ hasText: 'a message from n1 to n4 was lost' }).waitFor();
  await found.click();
  assert.ok((await moment(page)) > 120);
  assert.ok((await moment(page)) < 135);
});

test('a directory shows all scenes without a server', async (t) => {
  const directory = join(scratch, 'site');
  execFileSync(BINARY, ['lab', '--export', directory]);
  const page = await open(t, pathToFileURL(join(directory, 'index.html')).href);
  const scenes = await scenesOf(page);
  for (const [scene, title] of [scenes[1], scenes.find(([link]) => link.includes('mistake-')), scenes.at(-1)]) {
    await page.locator(`a[href="${scene}"]`).first().click();
    await page.getByRole('heading', { level: 1, name: title }).waitFor();
    await press(page, 'End');
    assert.equal(await page.locator('.facts .fails').count(), 0, scene);
    assert.equal(await page.locator('.prompt').count(), 0);
    await page.goBack();
    await page.locator('.cards').first().waitFor();
  }
});

test('a directory with the engine can be intervened in, without a server', needs('ENGINE'), async (t) => {
  const directory = join(scratch, 'engine');
  execFileSync(BINARY, ['lab', '--export', directory, '--engine', process.env.ENGINE]);
  const site = pathToFileURL(join(directory, 'index.html')).href;
  const page = await open(t, `${site}#scene=first-election&at=450`);
  await page.locator('.ring .leader').click();
  await page.getByRole('button', { name: 'Crash', exact: true }).click();
  await page.locator('.added li').waitFor();
  const served = await open(t, address + new URL(page.url()).hash);
  await served.locator('.added li').waitFor();
  assert.deepEqual(await page.locator('.story li').allTextContents(), await served.locator('.story li').allTextContents());
  const wrong = await open(t, `${site}#scene=first-election&do=5+crash+n9`);
  await wrong.getByRole('alert').filter({ hasText: 'there is no member n9' }).waitFor();
  const failed = await open(t, `${site}#scene=two-phase&set=impatient:1,loss:10,seed:3&at=100`);
  await failed.getByRole('button', { name: 'Which moment decided it?' }).click();
  await failed.getByRole('button', { name: /^Between \d+ and \d+ ms$/ }).waitFor();
});

test('the engine plays all scenes and 200 seeds as the binary does', needs('ENGINE'), async () => {
  const { instance } = await WebAssembly.instantiate(readFileSync(process.env.ENGINE));
  const { memory, tenure_buffer, tenure_ask } = instance.exports;
  const buffer = (length, at = tenure_buffer(length)) => Buffer.from(memory.buffer, at, length);
  const scenes = (await (await fetch(`${address}data/scenes`)).json()).map(({ name }) => ['scene', name]);
  for (const field of [...scenes, ...Array.from({ length: 200 }, (_, seed) => ['seed', String(seed + 1)])]) {
    const native = await (await fetch(`${address}data/run?${field.join('=')}`)).text();
    const question = JSON.stringify(['run', [field]]);
    buffer(question.length).write(question);
    // Compare the whole recording, which includes the trace hash.
    assert.ok(buffer(tenure_ask()).toString() === `{"Ok":${native}}`, field.join(' '));
  }
});

test('without the rule of the own term, figure 8 ends badly', needs('PLANTED'), async (t) => {
  const planted = await start(['lab', '--port', '0'], /http:\S+/, process.env.PLANTED, { TENURE_PLANTED: 'commit-by-counting' });
  t.after(() => planted.server.kill());
  const page = await open(t, `${planted.printed.match(/http:\S+/)[0]}#scene=figure-8`);
  await page.locator('.checked').filter({ hasText: 'A rule was broken' }).waitFor();
});

test('a wrong link is explained', async (t) => {
  const page = await browser.newPage();
  t.after(() => page.close());
  await page.goto(`${address}#scene=first-election&do=5+crash+n9`);
  await page.getByRole('alert').filter({ hasText: 'there is no member n9' }).waitFor();
  await page.goto(`${address}#scene=nonsense`);
  await page.getByRole('alert').filter({ hasText: 'there is no scene' }).waitFor();
});

test('nothing is wider than the screen', async (t) => {
  for (const width of [360, 768, 1280, 2000]) {
    for (const scene of ['first-election', 'paper-figure-7']) {
      const page = await open(t, `${address}#scene=${scene}&at=285`, { viewport: { width, height: 800 } });
      await page.locator('.logs .cell').first().waitFor();
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${scene}, ${width} pixels`);
    }
  }
});

test('other origins get nothing', async () => {
  const status = (headers) =>
    new Promise((done) => request(`${address}data/run?scene=first-election`, { headers }, (answer) => done(answer.resume().statusCode)).end());
  assert.equal(await status({}), 200);
  assert.equal(await status({ host: 'example.com' }), 403);
  assert.equal(await status({ origin: 'http://example.com' }), 403);
  assert.equal(await status({ 'sec-fetch-site': 'cross-site' }), 403);
});

test('a recorded run plays from a file', async (t) => {
  for (const scene of ['first-election', 'mistake-vote-twice']) {
    const file = join(scratch, `${scene}.html`);
    execFileSync(BINARY, ['lab', '--record', scene, '-o', file]);
    const page = await open(t, pathToFileURL(file).href);
    await page.locator('.member').first().waitFor();
    await press(page, 'End');
    assert.ok((await moment(page)) > 100);
  }
});

test('pictures', needs('SHOTS'), async (t) => {
  const shots = resolve(process.env.SHOTS);
  mkdirSync(shots, { recursive: true });
  for (const colorScheme of ['light', 'dark']) {
    const page = await open(t, address, { colorScheme });
    const scenes = await scenesOf(page);
    await page.screenshot({ path: join(shots, `list-${colorScheme}.png`) });
    for (const [scene, title] of scenes) {
      await show(page, `${scene}&at=600`, title);
      await page.waitForTimeout(200);
      await page.screenshot({ path: join(shots, `${scene.slice(7)}-${colorScheme}.png`) });
    }
  }
});
