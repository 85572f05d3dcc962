// Helpers for the tests of both pages: they start the binary and a browser, and wait for them.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { resolve } from 'node:path';
import { chromium } from 'playwright-core';

export const BINARY = resolve(process.env.TENURE ?? '../../target/release/tenure');
const CHROMIUM = execFileSync('which', ['chromium'], { encoding: 'utf8' }).trim();
const FLAGS = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];

/** Returns the options of a test that needs an environment variable from test_browser.py. */
export const needs = (variable) => ({ skip: !process.env[variable] && `${variable} is not set` });

export const launch = () => chromium.launch({ executablePath: CHROMIUM, args: FLAGS });

/**
 * Starts the binary with `args`, and waits until its output matches `expected`. Returns the process
 * and its output so far.
 */
export async function start(args, expected, binary = BINARY, variables = {}) {
  const server = spawn(binary, args, { env: { ...process.env, ...variables }, stdio: ['ignore', 'pipe', 'inherit'] });
  const printed = await new Promise((found, failed) => {
    let text = '';
    server.once('error', failed);
    server.once('exit', () => failed(new Error(`tenure ${args[0]} does not start: ${text}`)));
    server.stdout.on('data', (more) => {
      text += more;
      if (expected.test(text)) found(text);
    });
  });
  return { server, printed };
}

/** Opens a page, and fails the test `t` at its end if the page has thrown or logged an error. */
export async function open(browser, t, url, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce', ...options });
  const errors = [];
  page.on('pageerror', (error) => errors.push(error.stack));
  // These 403 responses are expected: the console can learn only by trying whether its user may
  // list leases or read their keys.
  const isExpected = (message) => /\/lease\/(leases|timetolive)/.test(message.location().url) && message.text().includes('403');
  page.on('console', (message) => message.type() === 'error' && !isExpected(message) && errors.push(message.text()));
  t.after(async () => {
    await page.close();
    // The browser also logs each 502, 503 or 504 response and each truncated one. These are
    // expected when a member is down.
    assert.deepEqual(errors.filter((error) => !/^Failed to load resource: .*(\b50[234]\b|INCOMPLETE)/.test(error)), []);
  });
  await page.goto(url);
  return page;
}

/** Waits two animation frames, so that the page has drawn any pending change. */
export async function drawn(page) {
  await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
}

/** Presses a key, and waits until the page has drawn the result. */
export async function press(page, key) {
  await page.keyboard.press(key);
  await drawn(page);
}
