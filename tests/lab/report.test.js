// Tests the HTML reports of `tenure lab test`, also for programs whose output is hostile or huge.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { BINARY, drawn, launch, open, press } from './browser.js';

const LAPTOP = { viewport: { width: 1366, height: 768 } };
const NO_FAULTS = ['--seed', '4', '--nodes', '3'];

let browser;
const scratch = mkdtempSync(join(tmpdir(), 'tenure-reports-'));
const badNode = (mode) => ['--stage', 'election', '--no-shrink', '--', process.execPath, 'bad-node.js', mode];

before(async () => (browser = await launch()));

after(async () => {
  await browser?.close();
  rmSync(scratch, { recursive: true });
});

/** Runs the tester, opens its report, and checks that the report is small and fits the window. */
async function report(t, args, options) {
  const { stdout, stderr } = spawnSync(BINARY, ['lab', 'test', '--reports', scratch, ...args], { encoding: 'utf8' });
  const [, file] = stdout.match(/Report: (.*)/) ?? assert.fail(stdout + stderr);
  assert.ok(statSync(file).size < 8 << 20, `${statSync(file).size} bytes`);
  const page = await open(browser, t, pathToFileURL(file).href, options);
  await page.locator('.exchanges .now').waitFor();
  await drawn(page);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  return page;
}

const text = (page, selector) => page.locator(selector).first().textContent();

test('a report opens at the violation, and steps through the output of one node', async (t) => {
  const page = await report(t, ['--stage', 'replication', '--', BINARY, 'lab', 'node', '--mistake', 'commit-old-terms']);
  const time = async (selector) => Number((await text(page, selector)).match(/\d+/)[0]);
  assert.match(await text(page, '.checked'), /Current-Term Commit.*figure 8/s);
  assert.match(await text(page, '.summary code'), /--script \S+ .*commit-old-terms/);
  const [event, list] = await Promise.all(['.story .now', '.story'].map((it) => page.locator(it).boundingBox()));
  assert.ok(event.y + event.height <= list.y + list.height + 1, 'the last event is in view');
  const end = await time('.verdict');
  assert.deepEqual([await time('.time'), await time('.exchanges .now')], [end, end]);
  await page.locator('.output').getByRole('button', { name: 'n2', exact: true }).click();
  await page.getByRole('button', { name: 'Previous step' }).click({ clickCount: 3 });
  await drawn(page);
  assert.doesNotMatch(await text(page, '.exchanges'), /n[^2] handles/);
  assert.ok((await time('.time')) < end);
  assert.equal(await time('.time'), await time('.exchanges .now'));
  await press(page, 'Home');
  await page.getByLabel('Raw JSON').check();
  assert.equal(JSON.parse(await text(page, '.exchanges .now .stdin samp')).body.node_id, 'n2');
});

test('a report marks the node and the entry, and shows the term of a snapshot', async (t) => {
  const page = await report(t, [...NO_FAULTS, ...badNode('snapshot')], LAPTOP);
  assert.equal(await text(page, '.ring .violator .name'), 'n2');
  assert.deepEqual(await page.locator('.ring .involved .name').allTextContents(), ['n1']);
  assert.equal(await text(page, '.logs .head.marked'), '20');
  assert.deepEqual(await page.locator('.logs .cell.marked b').allTextContents(), ['1', '2']);
  assert.ok((await page.locator('.logs .head').count()) >= 20);
  await page.getByLabel('Commands').check();
  await page.locator('.logs .cell.marked').getByText('19').waitFor();
  await page.getByRole('button', { name: 'Later entries' }).click({ clickCount: 5 });
  await page.locator('.logs .head').getByText('60').waitFor();
  await press(page, 'Home');
  assert.equal(await page.locator('.logs .marked, .violator, .involved').count(), 0);
});

test('a report shows learners, and the node with the wrong configuration', async (t) => {
  const page = await report(t, [...NO_FAULTS, ...badNode('learner').with(1, 'membership')]);
  assert.equal(await text(page, '.ring .violator .name'), 'n3');
  assert.match(await text(page, '.ring'), /learner.*non-member/s);
  assert.doesNotMatch(await text(page, '.summary'), /No node has reported/);
});

test('on a laptop, the playback controls cover no part of the failure', async (t) => {
  for (const [mistake, evidence] of [['commit-old-terms', '.logs'], ['respond-before-commit', '.requests']]) {
    const page = await report(t, ['--stage', 'replication', '--', BINARY, 'lab', 'node', '--mistake', mistake], LAPTOP);
    const controls = await page.locator('footer').boundingBox();
    for (const part of ['.checked', '.ring', '.story .violation', '.exchanges', evidence]) {
      const { y, height } = await page.locator(part).boundingBox();
      assert.ok(y >= 0 && y + height <= controls.y, `${mistake}: ${part}`);
    }
  }
});

test('the text of a node is escaped', async (t) => {
  const page = await report(t, badNode('markup'));
  await page.locator('.flight').first().dispatchEvent('click');
  await drawn(page);
  for (const place of ['.cause', '.stderr', '.exchanges .now', '.dock h2', '.dock .body']) assert.match(await text(page, place), /<\/script><img src=x/, place);
  assert.match(await page.locator('.logs .cell').first().getAttribute('title'), /^<\/script>/);
  assert.equal(await page.locator('.injected').count(), 0);
});

test('huge numbers, logs and lines fit a narrow screen', async (t) => {
  const page = await report(t, badNode('huge'), { viewport: { width: 360, height: 800 } });
  assert.match(await page.locator('.logs').getAttribute('aria-label'), /n1: 4000004000 entries/);
});

test('of 50,000 messages without a state, the report keeps the last', async (t) => {
  const page = await report(t, badNode('flood'));
  assert.match(await text(page, '.cause'), /50000 messages/);
  assert.match(await text(page, '.summary'), /has gaps.*No node has reported/);
  assert.match(await text(page, '.exchanges'), /lines are omitted/);
  assert.equal(await page.locator('.flight').count(), 200);
});

test('a program that exits at once gets a report with its stderr', async (t) => {
  const page = await report(t, ['--', 'sh', '-c', 'echo SyntaxError >&2']);
  assert.match(await text(page, '.stderr'), /SyntaxError/);
  await press(page, 'End');
});
