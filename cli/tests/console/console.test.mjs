// Uses the console in Chromium, on an open cluster and on a secured one. scripts/console.sh runs this.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile, rename } from 'node:fs/promises';
import { request } from 'node:http';
import { after, afterEach, before, test } from 'node:test';

import { Cluster, launchBrowser, logIn, openConsole, runInEditor, visit } from './harness.mjs';

const ODD_NAME = '<b>bold</b> & \'co\'';
const FAILING_JOB = `CREATE PROCEDURE restock(id int, config jsonb) LANGUAGE plpgsql AS $$ BEGIN RAISE 'sold out'; END $$;
  SELECT add_job('restock', '1 hour')`;
const open = new Cluster();
const secured = new Cluster();
const complaints = [];
let browser, page;

const newTab = (cluster) => openConsole(browser, cluster.url, (text) => complaints.push(text));
const see = (place, text) => place.getByText(text).first().waitFor();
const click = (place, name) => place.getByRole('button', { name, exact: true }).click();
const row = (name, hasText) => page.getByRole('region', { name, exact: true }).getByRole('row').filter({ hasText }).first();
const tokenOf = (tab) => tab.evaluate(() => JSON.parse(sessionStorage.getItem('hypertide.login')).token);

/** Sends a request of the console from a tab, and returns the status. */
const send = (tab, token, body) => tab.evaluate(async (options) => (await fetch('api', options)).status,
  { method: 'POST', headers: { authorization: `Bearer ${token}` }, body: JSON.stringify(body) });

async function statusOf(method, path, headers) {
  const sent = request(open.url + path, { method, headers }).end(method === 'POST' ? '{"hello":{}}' : '');
  return (await once(sent, 'response'))[0].resume().statusCode;
}

before(async () => {
  browser = await launchBrowser();
  await open.start('--access', '1', '--data', '2');
  await open.sql(
    `CREATE TABLE "${ODD_NAME}" (id int); CREATE TABLE readings (time timestamptz NOT NULL, site text, value float8)`,
    "SELECT create_distributed_hypertable('readings', 'time', chunk_time_interval => INTERVAL '1 day', replication_factor => 2)",
    "INSERT INTO readings SELECT '2026-03-01'::timestamptz + n * INTERVAL '30 min', 's' || n % 2, n FROM generate_series(0, 143) n",
    "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time), avg(value) FROM readings GROUP BY 1",
    "SELECT add_retention_policy('readings', INTERVAL '500 years')");
  page = await newTab(open);
  await logIn(page, 'hypertide');
});

afterEach(() => assert.deepEqual(complaints.splice(0), []));
after(() => Promise.all([browser?.close(), open.stop(), secured.stop()]));

test('the overview has nodes, rates and sizes, and names stay text', async () => {
  await see(page.locator('.account'), /^Hypertide \d+\.\d+\.\d+ \(commit \w+, cluster version \d+\)$/);
  await see(row('Access nodes', 'a1'), 'leader');
  await see(row('Data nodes', 'd2'), 'free');
  await see(row('Tables', 'readings'), /^[\d.]+ (Ki|Mi)?B$/);
  await see(page.locator('.tile', { hasText: 'Statements' }), /^\d/);
  await click(page, `Query ${ODD_NAME}`);
  await click(page, 'Run');
  await see(page, '0 rows');
  assert.equal(await page.locator('b').count(), 0);
});

test('a time series gets a chart and pages, and a large result is cut', async () => {
  await runInEditor(page, 'SELECT * FROM readings ORDER BY time');
  await page.locator('.chart path.series-1').first().waitFor();
  await click(page, 'Next');
  await see(page, 'Rows 101 to 144');
  await runInEditor(page, 'SELECT time, device, 5 AS v FROM readings, generate_series(1, 2) device');
  await see(page.locator('.legend'), 'device 2:5');
  await runInEditor(page, 'SELECT * FROM generate_series(1, 100001)');
  await see(page, 'The first 100,000 rows');
});

test('a download has exact numbers and no formula', async () => {
  await runInEditor(page, `SELECT '=1+1' AS "@a", -9007199254740993 AS b, 'é"x;+2' AS c, NULL AS d, '' AS e, '<b>f</b>' AS f`);
  const [download] = await Promise.all([page.waitForEvent('download'), click(page, 'Download CSV')]);
  assert.equal(await readFile(await download.path(), 'utf8'),
    `\ufeff"'@a","b","c","d","e","f"\r\n"'=1+1",-9007199254740993,"é""x;'+2",,"","<b>f</b>"\r\n`);
  assert.equal(await page.locator('b').count(), 0);
});

test('the editor keeps its session, places errors, and tells of the end of the session', async () => {
  await runInEditor(page, 'BEGIN; DELETE FROM readings');
  await see(page, 'DELETE 144');
  await runInEditor(page, "SELECT 'é';\nSELECT missing FROM readings");
  await see(page, 'line 2, column 8');
  await see(page, 'failed transaction');
  await visit(page, 'Activity');
  await click(page, 'End session');
  await see(page, 'No statement is running');
  await runInEditor(page, "SELECT count(*) || ' are left' FROM readings");
  await see(page, 'was rolled back');
  await click(page, 'Run');
  await see(page, '144 are left');
});

test('a running statement has a plan, can be cancelled, and is then listed as slow', async () => {
  await runInEditor(page, 'SELECT pg_sleep(600), count(*) FROM readings');
  await visit(page, 'Activity');
  const running = row('Running statements', 'pg_sleep');
  await click(running, 'Plan');
  await see(page.locator('dialog .plan'), 'chunks read=3');
  await page.keyboard.press('Escape');
  await see(running, /^[\d.]+ (s|min)$/);
  await click(running, 'Cancel');
  await row('Slow statements', 'pg_sleep').waitFor();
  await visit(page, 'SQL');
  await see(page, 'SQLSTATE 57014');
});

test('the tree follows DDL, and the editor completes names', async () => {
  await runInEditor(page, 'CREATE SCHEMA plant; CREATE TABLE plant."Pumps" ("Flow rate" real, site text)');
  const area = page.getByRole('textbox', { name: 'SQL' });
  await click(page, 'Columns of plant."Pumps"');
  await area.fill('');
  await click(page, '"Flow rate"');
  assert.equal(await area.inputValue(), '"Flow rate"');
  for (const [start, typed, key, completed] of [
    ['TABLE ', 'pu', 'Tab', 'plant."Pumps"'],
    ['SELECT FROM readings r, plant."Pumps" AS p WHERE ', 'p.', 'Tab', 'p."Flow rate"'],
    ['SELECT FROM readings WHERE ', 'va', 'Tab', 'value'],
    ['TABLE ', 're', 'Enter', 're\n'],
    ["SELECT '", 're', 'Tab', 're'],
  ]) {
    await area.fill(start);
    await area.pressSequentially(typed);
    await area.press(key);
    assert.equal(await area.inputValue(), start + completed);
  }
});

test('the history leads to the slowest statement', async () => {
  await visit(page, 'Statements');
  await click(page, 'Reset…');
  await click(page, 'Reset now');
  await row('Costliest statements', 'readings').waitFor({ state: 'detached' });
  await open.sql('SELECT pg_sleep(0.1), max(value) FROM readings', 'SELECT pg_sleep(0.2), max(value) FROM readings');
  await visit(page, 'History');
  await see(page, /^99th percentile:/);
  await page.getByRole('link', { name: 'Last day' }).click();
  await see(page.getByRole('region', { name: 'Memory' }), /^d2:\d/);
  await page.getByRole('link', { name: 'Find the slow statements' }).click();
  await see(row('Costliest statements', 'pg_sleep($1)').locator('td').nth(2), /^2$/);
  await click(row('Costliest statements', 'pg_sleep'), 'Plan');
  await see(page, 'Values are not kept');
  await page.keyboard.press('Escape');
});

test('a wait names its table and the holder of the lock', async () => {
  await runInEditor(page, 'BEGIN; LOCK readings');
  await see(page, 'in a transaction');
  const waiting = open.sql('DELETE FROM readings WHERE value < 0');
  await page.getByRole('combobox', { name: 'Database' }).selectOption('postgres');
  await see(page, 'End it first');
  await page.keyboard.press('Escape');
  await visit(page, 'Activity');
  await see(row('Running statements', 'DELETE'), /behind session \d+ of hypertide \(hypertide console\)/);
  await visit(page, 'Overview');
  await see(page.locator('.callout', { hasText: 'lock on hypertide.public.readings' }), /by session \d+ of hypertide/);
  await runInEditor(page, 'ROLLBACK');
  await waiting;
});

test('a failing job of another database is a problem, and leads there', async () => {
  await open.sql('CREATE DATABASE shop');
  await open.run('sql', '--database', 'shop', '-c', FAILING_JOB);
  await visit(page, 'Overview');
  await see(page, /Job \d+ failed: call of shop.public.restock/);
  await see(row('Databases', 'shop'), '1 failed job');
  const token = await tokenOf(page);
  await page.getByRole('link', { name: 'Jobs of shop' }).click();
  await row('Latest errors', 'sold out').waitFor();
  assert.equal(await send(page, token, { overview: {} }), 401);
  await page.getByRole('combobox', { name: 'Database' }).selectOption('hypertide');
  await row('Jobs', 'readings').waitFor();
});

test('only a backup of the whole cluster counts as the last one', async () => {
  const metrics = async () => (await fetch(`${open.url}metrics`)).text();
  await open.run('backup', 'create', '--database', 'shop', '--to', `${open.dir}/part`);
  assert.match(await metrics(), /^hypertide_last_backup_timestamp_seconds\S* 0$/m);
  await open.run('backup', 'create', '--to', `${open.dir}/whole`);
  assert.match(await metrics(), /^hypertide_last_backup_timestamp_seconds\S* \d{10}/m);
  await visit(page, 'Overview');
  await see(page, 'last full backup');
});

test('jobs can be paused and run', async () => {
  await visit(page, 'Jobs');
  await see(row('Continuous aggregates', 'daily'), '3 of 3 chunks');
  await click(page, 'Pause');
  await see(row('Jobs', 'readings'), 'paused');
  await click(page, 'Run…');
  await click(page, 'Run now');
  await see(page, 'The run succeeded');
  await page.keyboard.press('Escape');
});

test('the map zooms by keyboard, and shows a killed node and its return', async () => {
  await visit(page, 'Chunks');
  await see(page, '3 chunks');
  const map = page.getByRole('application');
  await map.press('End');
  await map.press('Enter');
  await see(page, /^1 chunk$/);
  await map.press('Escape');
  await open.run('cluster', 'kill', 'd2');
  await map.locator('.offline').nth(2).waitFor();
  await visit(page, 'Overview');
  await see(page, 'Data node d2 is down');
  await see(page, /hypertide\.public\.readings.*Stop no data node/);
  await see(page.locator('.callout', { hasText: 'too few replicas' }), 'hypertide.public.readings (3)');
  await see(row('Tables', 'readings'), '3 chunks with too few replicas');
  await see(row('Tables', 'readings'), /^[1-9][\d.]* (Ki)?B$/);
  await open.run('cluster', 'restart', 'd2');
  await visit(page, 'Chunks');
  await map.locator('.healthy').nth(2).waitFor();
});

test('the archive shows its range, cold chunks, failure and lag', async () => {
  await visit(page, 'Overview');
  await see(page, 'The cluster has no archive');
  const folder = `${open.dir}/<b>archive`;
  await open.run('archive', 'start', '--to', folder, '--every', '1s');
  const archive = row('Archive', '<b>archive');
  await see(archive, /^\d{4}-.* to \d{4}-/);
  await open.sql("SELECT tier_chunk(c) FROM show_chunks('readings', older_than => '2026-03-02Z'::timestamptz) c");
  await see(archive, /^1$/);
  await visit(page, 'Chunks');
  await page.getByRole('application').locator('.cold').nth(1).waitFor();
  await see(row('Chunks in view', 'd1 (cold)'), 'healthy');
  await visit(page, 'Overview');
  await rename(folder, `${folder}.away`);
  await open.sql("INSERT INTO readings VALUES ('2026-03-03 12:00Z')");
  await see(page, 'The archive is failing');
  await see(archive, 'Last error');
  assert.equal(await page.locator('b').count(), 0);
  const titles = await page.evaluate(async () => {
    const { findProblems } = await import('/console/attention.js');
    const report = await (await import('/console/api.js')).request('overview', {});
    report.cluster.archive.lag_ms = 360_000;
    return findProblems(report).map(({ title }) => title);
  });
  assert.ok(titles.includes('The archive lags by 6 min'));
});

test('the editor runs PromQL at present and over a span', async () => {
  const written = await fetch(`${open.url}write?db=prometheus&precision=s`, { method: 'POST', body: 'heat,room=<b>attic value=21.5 1000' });
  assert.equal(written.status, 204);
  await visit(page, 'SQL');
  const language = page.getByRole('combobox', { name: 'Language' });
  await language.selectOption('PromQL, now');
  await runInEditor(page, 'heat @ 1000');
  await see(page.getByRole('row').filter({ hasText: 'heat{room="<b>attic"}' }), '21.5');
  await language.selectOption('PromQL, last hour');
  await click(page, 'Run');
  await see(page, '241 rows');
  await page.locator('.chart').waitFor();
  await runInEditor(page, 'rate(heat)');
  await see(page, 'expected type');
  await language.selectOption('SQL');
});

test('the theme follows the system and the button', async () => {
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.emulateMedia({ colorScheme: 'dark' });
  assert.notEqual(await background(), light);
  await click(page, 'Theme');
  assert.equal(await background(), light);
});

test('other origins and host names are refused, except for health and metrics', async () => {
  assert.equal(await statusOf('POST', 'api', { origin: new URL(open.url).origin }), 200);
  assert.equal(await statusOf('POST', 'api', {}), 403);
  assert.equal(await statusOf('POST', 'api', { origin: 'http://other.example' }), 403);
  const renamed = { host: 'other.example', origin: 'http://other.example' };
  assert.equal(await statusOf('POST', 'api', renamed), 403);
  assert.deepEqual(await Promise.all(['', 'health', 'metrics'].map((path) => statusOf('GET', path, renamed))), [403, 200, 200]);
  assert.match((await fetch(open.url)).headers.get('content-security-policy'), /default-src 'none'.*frame-ancestors 'none'/);
});

test('logging out ends the token', async () => {
  const token = await tokenOf(page);
  await click(page, 'Log out');
  await see(page, 'This cluster is open');
  assert.equal(await send(page, token, { overview: {} }), 401);
});

test('a secured cluster applies its rules for logins and rights', async () => {
  await secured.start('--secure', '--access', '1', '--data', '1');
  await secured.sql(`CREATE ROLE ann LOGIN PASSWORD 'right'; CREATE ROLE team PASSWORD 'right';
    CREATE ROLE crowded LOGIN PASSWORD 'right' CONNECTION LIMIT 0; CREATE ROLE expired LOGIN PASSWORD 'right' VALID UNTIL '2020-01-01';
    CREATE TABLE hidden (id int); CREATE TABLE granted (id int); GRANT SELECT ON granted TO ann`);
  await secured.sql('CREATE DATABASE closed', 'REVOKE CONNECT ON DATABASE closed FROM PUBLIC', FAILING_JOB);
  assert.match(secured.url, /^https:/);
  assert.equal((await fetch(secured.url.replace('https', 'http'))).ok, false);
  page = await newTab(secured);
  for (const [role, password, state] of [['ann', 'wrong', '28P01'], ['team', 'right', '28000'], ['expired', 'right', '28P01'], ['crowded', 'right', '53300']]) {
    await logIn(page, role, password);
    await see(page, `SQLSTATE ${state}`);
  }
  await logIn(page, 'ann', 'right');
  await see(page, 'Only superusers and members of pg_monitor');
  await see(page, /^1 table in/);
  assert.equal(await page.getByRole('region', { name: 'Archive' }).count(), 0);
  await runInEditor(page, 'SELECT * FROM hidden');
  await see(page, 'SQLSTATE 42501');
  const token = await tokenOf(page);
  assert.equal(await send(page, token, { chunk_map: { table: 1, columns: 10 } }), 403);
  assert.equal(await send(page, token, { plan: { sql: 'TABLE hidden', role: 'hypertide', database: 'hypertide' } }), 403);
  assert.equal(await send(page, token, { switch_database: { database: 'closed' } }), 403);
  await see(page.locator('.tree'), 'granted');
  assert.doesNotMatch(await page.locator('.tree').innerText(), /hidden/);
  await visit(page, 'Statements');
  await see(page, 'No statement has run');
  await visit(page, 'History');
  await see(page, 'Only superusers and members of pg_monitor');
  const reports = await page.evaluate(async () => {
    const api = await import('/console/api.js');
    return JSON.stringify([await api.request('overview'), await api.request('sizes')]);
  });
  assert.doesNotMatch(reports, /closed|hidden|restock/);
  await secured.sql("ALTER ROLE ann PASSWORD 'new'");
  await page.getByLabel('Password').waitFor();
});
