// Tests how the console shows a cluster that spans zones: round trips, broken links, election
// priorities and read replicas. Each member has a proxy that delays or cuts its peers' connections.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { BINARY, launch, needs, open, start } from './browser.js';

const PORT = Number(process.env.BASE_PORT);
const CONSOLE = /http:\S+#key=\S+/;
/** The one-way delay between members. */
const DELAY_MS = 20;
const [CLIENT, PEER, PROXY] = [0, 1, 2];

const port = (number, kind) => PORT + 3 * (number - 1) + kind;
const url = (number, kind) => `http://127.0.0.1:${port(number, kind)}`;
/** Runs a client command. It is asynchronous, because the proxies run in this process. */
const tenure = async (...args) => (await promisify(execFile)(BINARY, [...args, '--endpoints', url(1, CLIENT), '--command-timeout', '1m'])).stdout;

/** A proxy in front of a member's peer port. */
class PeerProxy {
  constructor(number) {
    this.number = number;
    this.sockets = [];
    /** The number of the member whose connections are closed. */
    this.refused = null;
    this.server = createServer({ noDelay: true }, (inbound) => {
      const outbound = connect({ host: '127.0.0.1', port: port(number, PEER), noDelay: true });
      this.sockets.push(inbound, outbound);
      // Tenure's handshake has the dialer's peer URL.
      inbound.once('data', (hello) => {
        const check = () => this.refused && hello.includes(url(this.refused, PROXY)) && outbound.destroy();
        inbound.on('data', check);
        check();
      });
      for (const [from, to] of [[inbound, outbound], [outbound, inbound]]) {
        from.on('data', (data) => setTimeout(() => to.write(data), DELAY_MS));
        from.on('close', () => setTimeout(() => to.destroy(), DELAY_MS));
        // An error is followed by `close`.
        from.on('error', () => {});
      }
    });
    this.server.listen(port(this.number, PROXY), '127.0.0.1');
  }

  close() {
    this.server.close();
    this.sockets.splice(0).forEach((socket) => socket.destroy());
  }
}

/** Starts three members with the command `server`, and opens their console. */
async function setUp(t, server) {
  const scratch = mkdtempSync(join(tmpdir(), 'tenure-zones-'));
  const proxies = [1, 2, 3, 4].map((number) => new PeerProxy(number));
  const processes = [];
  const startMember = (number, size, ...flags) => processes.push(spawn(server[0], [
    ...server.slice(1), ...flags, '--name', `n${number}`, '--data-dir', join(scratch, `n${number}`),
    '--listen-client-urls', url(number, CLIENT), '--advertise-client-urls', url(number, CLIENT),
    '--listen-peer-urls', url(number, PEER), '--initial-advertise-peer-urls', url(number, PROXY),
    '--initial-cluster', proxies.slice(0, size).map((proxy) => `n${proxy.number}=${url(proxy.number, PROXY)}`).join(),
  ], { stdio: 'ignore' }));
  let browser;
  t.after(async () => {
    await browser?.close();
    proxies.forEach((proxy) => proxy.close());
    await Promise.all(processes.map((child) => child.kill('SIGKILL') && once(child, 'exit')));
    rmSync(scratch, { recursive: true });
  });
  for (const number of [1, 2, 3]) startMember(number, 3);
  const served = await start(['console', '--port', '0', '--endpoints', url(1, CLIENT)], CONSOLE);
  processes.push(served.server);
  browser = await launch();
  const page = await open(browser, t, served.printed.match(CONSOLE)[0]);
  page.setDefaultTimeout(90_000);
  return { page, proxies, startMember };
}

/** Waits until the cell for the link between two members matches `hasText`. */
const link = (page, from, to, hasText) => page.locator('.round-trips tbody tr').nth(from - 1).getByRole('cell').nth(to - 1).filter({ hasText }).waitFor();
/** A round trip of at least twice `DELAY_MS`. */
const DELAYED = /^([4-9]\d|\d{3}) ms$/;

async function allLinksAreMeasured(page) {
  for (const [from, to] of [[1, 2], [1, 3], [2, 1], [2, 3], [3, 1], [3, 2]]) await link(page, from, to, DELAYED);
}

async function picture(page, name) {
  if (process.env.SHOTS) await page.screenshot({ path: join(process.env.SHOTS, `${name}.png`) });
}

test('it shows round trips, priorities, a read replica and a relayed link', async (t) => {
  const { page, proxies, startMember } = await setUp(t, [BINARY, 'serve']);
  const members = page.getByRole('region', { name: 'Members' });
  const row = (name, hasText) => members.getByRole('row', { name }).filter({ hasText });
  await allLinksAreMeasured(page);
  assert.equal(await members.getByText('priority').count(), 0);

  const [, id] = (await tenure('member', 'list')).match(/^(\w+), started, n1,/m);
  await tenure('member', 'set-priority', id, '7');
  await row('n1', 'priority 7').waitFor();
  await row('n2', 'priority 0').waitFor();

  await tenure('member', 'add', 'n4', '--read-replica', '--peer-urls', url(4, PROXY));
  startMember(4, 4, '--initial-cluster-state', 'existing');
  await row('n4', 'read replica').getByRole('button').click();
  await members.getByRole('button', { name: 'Remove…' }).waitFor();
  assert.deepEqual(await members.locator('.choices button').allTextContents(), ['Remove…']);
  await page.keyboard.press('Escape');

  proxies[1].refused = 3;
  proxies[2].refused = 2;
  await link(page, 2, 3, /^relayed, \d+ ms$/);
  await link(page, 3, 2, /^relayed/);
  const warning = page.locator('.state .warning');
  await warning.filter({ hasText: /^There is no direct connection between n2 and n3\. Another member relays/ }).waitFor();
  assert.equal(await page.locator('.ring .link.cut').count(), 1);
  await picture(page, 'zones');
  for (const width of [360, 768, 1180]) {
    await page.setViewportSize({ width, height: 1400 });
    await picture(page, `zones-${width}`);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${width} pixels`);
  }

  for (const proxy of proxies) proxy.refused = null;
  await warning.waitFor({ state: 'hidden' });
  await allLinksAreMeasured(page);
});

test("it shows etcd's round trips, but not those of a broken link", needs('ETCD'), async (t) => {
  const { page, proxies } = await setUp(t, [process.env.ETCD]);
  await allLinksAreMeasured(page);
  proxies.slice(1, 3).forEach((proxy) => proxy.close());
  await link(page, 2, 3, 'not connected');
  await page.locator('.state .warning').filter({ hasText: 'from n1 to n3, or between n2 and n3', hasNotText: 'relays' }).waitFor();
  for (const what of ['sizes by prefix', 'the load']) await page.getByText(`etcd does not report ${what}`).waitFor();
  await picture(page, 'zones-etcd');
});
