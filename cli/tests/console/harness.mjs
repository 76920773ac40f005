// A local cluster and a browser for the tests and the benchmark of the console.

import { execFile } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

// Only `require` follows NODE_PATH.
const { chromium } = createRequire(import.meta.url)('playwright-core');
const execute = promisify(execFile);
const WAIT_MS = 90_000;

export class Cluster {
  async start(...options) {
    this.dir = await mkdtemp(join(tmpdir(), 'hypertide-console-'));
    const printed = await this.run('cluster', 'start', '--base-port', '0', ...options);
    this.url = /^console: (.*)$/m.exec(printed)[1];
  }

  async run(...words) {
    return (await execute(process.env.HYPERTIDE_BIN, [...words, '--dir', this.dir], { timeout: 2 * WAIT_MS })).stdout;
  }

  async sql(...statements) {
    for (const statement of statements) await this.run('sql', '-c', statement);
  }

  async stop() {
    if (this.dir) await this.run('cluster', 'stop').finally(() => rm(this.dir, { recursive: true }));
  }
}

export async function launchBrowser() {
  const executablePath = process.env.CHROMIUM ?? (await execute('sh', ['-c', 'command -v chromium'])).stdout.trim();
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic', '--disable-sync'] });
}

/** Opens the console in a new profile. With HYPERTIDE_CONSOLE_FROM_DISK, its files need no new binary. */
export async function openConsole(browser, url, complain) {
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: { width: 1360, height: 860 } });
  context.setDefaultTimeout(WAIT_MS);
  if (process.env.HYPERTIDE_CONSOLE_FROM_DISK) {
    await context.route(`${url}console/**`, (route) =>
      route.fulfill({ path: fileURLToPath(new URL(`../../${route.request().url().slice(url.length)}`, import.meta.url)) }));
  }
  const page = await context.newPage();
  page.on('pageerror', (error) => complain(error.stack));
  page.on('console', (line) => line.type() === 'error' && line.location().url !== `${url}api` && complain(line.text()));
  page.on('request', (request) => request.url().startsWith(url) || complain(`loads ${request.url()}`));
  await page.goto(url);
  return page;
}

export async function logIn(page, role, password) {
  await page.getByLabel('Role').fill(role);
  if (password) await page.getByLabel('Password').fill(password);
  await page.keyboard.press('Enter');
}

export const visit = (page, name) => page.getByRole('navigation').getByRole('link', { name }).press('Enter');

export async function runInEditor(page, sql) {
  await visit(page, 'SQL');
  await page.getByRole('textbox', { name: 'SQL' }).fill(sql);
  await page.keyboard.press('Control+Enter');
}
