// Measures the console's map of a table with many chunks, on a new cluster. scripts/console.sh runs this.

import { Cluster, launchBrowser, logIn, openConsole, visit } from '../../cli/tests/console/harness.mjs';

const CHUNKS_AT_ONCE = 500;
const RUNS = 9;

const chunks = Number(process.argv[2]);
if (!Number.isInteger(chunks) || chunks < 1) throw new Error('the number of chunks must be a positive integer');
const median = (values) => Math.round(values.sort((a, b) => a - b)[values.length >> 1]);

/** Creates the chunks by writes that roll back. The map reads only the catalog, so they need no files. */
async function createChunks(cluster) {
  await cluster.sql('CREATE TABLE many (time timestamptz NOT NULL)',
    "SELECT create_distributed_hypertable('many', 'time', chunk_time_interval => INTERVAL '1 hour', replication_factor => 2)");
  for (let first = 1; first <= chunks; first += CHUNKS_AT_ONCE) {
    await cluster.sql(`BEGIN; INSERT INTO many SELECT to_timestamp(1.4e9 + 3600 * n)
      FROM generate_series(${first}, ${Math.min(chunks, first + CHUNKS_AT_ONCE - 1)}) n; ROLLBACK`);
  }
}

/** Opens the map, and returns the time until its first frame. Runs in the page. */
async function timeOpening() {
  const began = performance.now();
  location.hash = 'chunks';
  while (!document.querySelector('.column')) await new Promise(requestAnimationFrame);
  await new Promise(requestAnimationFrame);
  return performance.now() - began;
}

const cluster = new Cluster();
const browser = await launchBrowser();
try {
  await cluster.start('--access', '1', '--data', '3');
  await createChunks(cluster);
  const page = await openConsole(browser, cluster.url, console.error);
  await page.evaluate(() => (location.hash = 'sql'));
  await logIn(page, 'hypertide');
  await page.locator('main > header .badge').waitFor();
  const requests = [];
  page.on('requestfinished', (request) => request.postData()?.includes('chunk_map') && requests.push(request));
  const openings = [];
  for (let run = 0; run < RUNS; run++) {
    await visit(page, 'SQL');
    await page.getByRole('textbox').waitFor();
    openings.push(await page.evaluate(timeOpening));
  }
  console.log(`${await page.locator('.caption strong').textContent()}, medians of ${RUNS}:`,
    `request ${median(requests.map((request) => request.timing().responseEnd))} ms,`,
    `${(await requests[0].sizes()).responseBodySize} bytes; from the click to the drawn map ${median(openings)} ms`);
} finally {
  await Promise.all([browser.close(), cluster.stop()]);
}
