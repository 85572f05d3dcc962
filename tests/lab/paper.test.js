// Tests what a reader of the Raft paper does on the page: breaking rules, following nextIndex, and
// intercepting single messages.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { drawn, launch, open as openIn, press, start } from './browser.js';

let server, browser, address;
const open = (t, fields) => openIn(browser, t, `${address}#scene=${fields}`);
const violation = (page, rule) => page.locator('.verdict').filter({ hasText: rule }).waitFor();

before(async () => {
  const started = await start(['lab', '--port', '0'], /http:\S+/);
  server = started.server;
  [address] = started.printed.match(/http:\S+/);
  browser = await launch();
});

after(async () => {
  await browser?.close();
  server?.kill();
});

test('a switch plays its counterexample, and the rule saves the same run', async (t) => {
  const page = await open(t, 'paper-election');
  await page.locator('#switch-forget-vote').click();
  await violation(page, 'Election Safety');
  await page.locator('#active-forget-vote').click();
  await page.getByText('All guarantees hold in this run').waitFor();
  assert.match(page.url(), /scene=mistake-forget-vote&set=forget-vote:0/);
  await page.locator('#active-forget-vote').click();
  await violation(page, 'Election Safety');
  await page.locator('#switch-read-locally').click();
  await violation(page, 'Linearizability');
});

test('a switch stays in figure 8, which it breaks, and in the sandbox', async (t) => {
  const page = await open(t, 'paper-figure-8');
  await page.locator('#switch-commit-old-terms').click();
  await violation(page, 'Leader Completeness');
  assert.match(page.url(), /scene=paper-figure-8/);
  const sandbox = await open(t, 'paper-sandbox&at=400.5');
  for (const name of ['forget-log', 'forget-term']) {
    await sandbox.locator(`#switch-${name}`).click();
    await sandbox.locator(`#active-${name}`).waitFor();
  }
  await sandbox.locator('.ring .leader').click();
  await sandbox.getByRole('group', { name: 'Process' }).getByRole('button', { name: 'Crash' }).click();
  await sandbox.locator('.added li').waitFor();
  assert.match(sandbox.url(), /scene=paper-sandbox&set=forget-log:1,forget-term:1&do=401\+crash/);
});

test('the logs show nextIndex and matchIndex', async (t) => {
  for (const [fields, next, matched] of [['paper-replication&at=280', ',5,2', ',4,1'], ['first-election&at=450', '3,3,', '2,2,']]) {
    const page = await open(t, fields);
    await page.locator('.logs .slot.next').nth(1).waitFor();
    assert.equal(String(await page.locator('.next-index').allTextContents()), next);
    assert.equal(String(await page.locator('.match-index').allTextContents()), matched);
  }
});

test('the message that is clicked is dropped or delayed, and not its neighbour', async (t) => {
  for (const scene of ['paper-sandbox&at=238', 'bench&at=249']) {
    for (const [button, outcome] of [['Drop', /lost/], ['Delay by 400 ms', /arrives at 6\d\d/]]) {
      const page = await open(t, `${scene}&do=20+timeout+n1,230+put+n1+a,234+put+n1+b`);
      const messages = page.getByRole('button', { name: 'AppendEntries from n1 to n2' });
      await messages.nth(1).click();
      await page.getByRole('button', { name: button, exact: true }).click();
      await page.locator('.added li').nth(3).waitFor();
      await page.reload();
      for (const [at, expected] of [/arrives at 2\d\d/, outcome].entries()) {
        await messages.nth(at).press('Enter');
        await drawn(page);
        assert.match(await page.locator('.dock').textContent(), expected, scene);
      }
    }
  }
});

test('several messages can be dropped at one moment', async (t) => {
  const page = await open(t, 'paper-election&at=100');
  for (const [at, to] of ['n2', 'n3', 'n4'].entries()) {
    await page.getByRole('button', { name: `RequestVote from n1 to ${to}` }).click();
    await page.getByRole('button', { name: 'Drop', exact: true }).click();
    await page.locator('.added li').nth(at).waitFor();
  }
  assert.match(page.url(), /at=100$/);
  await page.locator('.facts .fails').filter({ hasText: 'n1 wins term 1' }).waitFor();
});

test('after a switch, the logs are in view and the keys work', async (t) => {
  const page = await open(t, 'paper-figure-8&at=400');
  await page.locator('#switch-commit-old-terms').click();
  await violation(page, 'Leader Completeness');
  await press(page, 'ArrowRight');
  assert.match(page.url(), /at=425$/);
  assert.ok((await page.locator('.logs').boundingBox()).y >= 0);
});

test('figure 8 marks the committed entry, and shows how it is overwritten', async (t) => {
  const page = await open(t, 'paper-figure-8&set=commit-old-terms:1');
  const terms = () => page.locator('.logs .cell.marked b').allTextContents();
  await page.locator('.verdict button').click();
  await drawn(page);
  assert.equal(await page.locator('.ring .violator .name').textContent(), 'n5');
  assert.deepEqual(await terms(), ['2', '3']);
  await press(page, 'End');
  assert.deepEqual(await terms(), ['3', '3']);
});

test('every counterexample marks its node, and its entry or its requests', async (t) => {
  const page = await open(t, 'paper-election');
  const { switches } = await (await fetch(`${address}data/run?scene=paper-election`)).json();
  for (const { scene, claim, reason } of switches) {
    await page.goto(`${address}#scene=${scene}`);
    await page.locator('.captions').getByText(reason).waitFor();
    await page.locator('.verdict button').click();
    await drawn(page);
    assert.equal(await page.locator('.ring .violator').count(), 1, scene);
    const evidence = { 'Violates Election Safety': '.ring .involved', 'Violates Linearizability': '.requests .marked' }[claim] ?? '.logs .cell.marked';
    assert.ok((await page.locator(evidence).count()) > 0, scene);
  }
});

test('the chart of the requests shows a stale read after the write that it misses', async (t) => {
  for (const scene of ['mistake-read-locally', 'mistake-skip-snapshot-data', 'quorums']) {
    const page = await open(t, scene);
    const [write, read] = await Promise.all([0, 1].map((at) => page.locator('.requests .marked .interval').nth(at).boundingBox()));
    assert.ok(write.x + write.width < read.x, scene);
    const keys = (await page.locator('.requests li').allTextContents()).map((text) => text.split(/[ =]/)[2]);
    assert.equal(new Set(keys).size, 1, scene);
  }
});

test('no term is red or green', async (t) => {
  const page = await open(t, 'paper-election');
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme });
    const hue = (name) => page.evaluate((name) => {
      document.body.style.color = `oklch(from var(--${name}) l c h)`;
      return parseFloat(getComputedStyle(document.body).color.split(' ')[2]);
    }, name);
    for (let term = 1; term <= 6; term++) {
      for (const reserved of ['fault', 'good']) {
        const degrees = Math.abs((await hue(`t${term}`)) - (await hue(reserved)));
        assert.ok(Math.min(degrees, 360 - degrees) > 40, `${colorScheme}: term ${term} and ${reserved}`);
      }
    }
  }
});

test('the start page has content while it loads, and introduces the tester', async (t) => {
  const page = await openIn(browser, t, 'about:blank');
  const held = (url) => new Promise((arrived) => page.route(url, arrived));
  const script = held('**/main.js');
  const catalogue = held('**/data/scenes');
  await page.goto(address, { waitUntil: 'commit' });
  await page.getByText('Loading the laboratory').waitFor();
  await (await script).continue();
  await page.getByText('Loading the scenes').waitFor();
  assert.ok(await page.getByText('tenure lab test').isVisible());
  await (await catalogue).continue();
  await page.locator('.loading').waitFor({ state: 'detached', timeout: 120_000 });
  assert.ok(await page.getByText('tenure lab test').isVisible());
});
