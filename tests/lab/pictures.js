// Makes the laboratory's pictures in docs/images. Needs Node.js, npm, Chromium and pngquant:
//
//   cargo build --release && cd tests/lab && npm install && node pictures.js

import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { BINARY, drawn, launch, start } from './browser.js';

/** The style for a tutorial's picture, which has only the members, the logs and the messages. */
const EXCERPT = `.top, h1, .key, .beside, .changes, .switches, footer, .zoom { display: none !important; }
  .run { flex: none; padding: 1rem; grid-template-columns: 340px 1fr; align-items: center; }
  .run:not(:has(.logs .t1)) { .logs-box { display: none; } .over-time { grid-column: 2; } }`;

const scratch = mkdtempSync(join(tmpdir(), 'tenure-pictures-'));
const { server, printed } = await start(['lab', '--port', '0'], /http:\S+/);
const scene = (fields) => `${printed.match(/http:\S+/)[0]}#scene=${fields}`;
const browser = await launch();

async function picture(name, url, { colorScheme = 'light', isExcerpt = false, height = 960 } = {}) {
  const page = await browser.newPage({ viewport: { width: isExcerpt ? 860 : 1280, height }, colorScheme, reducedMotion: 'reduce', bypassCSP: true });
  await page.goto(url);
  await page.locator('.logs .cell').first().waitFor();
  await page.addStyleTag({ content: isExcerpt ? EXCERPT : '.switches { display: none; }' });
  await drawn(page);
  const input = await page.locator(isExcerpt ? '.run' : 'body').screenshot();
  execFileSync('pngquant', ['--nofs', '--strip', '--force', '--output', `../../docs/images/${name}.png`, '128', '-'], { input });
  await page.close();
}

try {
  for (const [name, at] of Object.entries({ election: 440, replication: 328, persistence: 290, snapshots: 303 })) {
    await picture(`raft-${name}`, scene(`paper-${name}&at=${at}`), { isExcerpt: true });
  }
  for (const colorScheme of ['light', 'dark']) await picture(`laboratory-${colorScheme}`, scene('paper-figure-8&at=394'), { colorScheme });
  const env = { ...process.env, PATH: `${dirname(BINARY)}:${process.env.PATH}` };
  spawnSync(BINARY, 'lab test --stage replication -- tenure lab node --mistake commit-old-terms'.split(' '), { cwd: scratch, env });
  const reports = join(scratch, 'raft-reports');
  await picture('raft-report', pathToFileURL(join(reports, readdirSync(reports)[0])).href, { height: 1000 });
} finally {
  await browser.close();
  server.kill();
  rmSync(scratch, { recursive: true });
}
