// Jobs with their errors, and continuous aggregates.

import { poll, query, read } from '../api.js';
import { badge, bar, button, card, empty, errorBox, html, openDialog, subline, table, update } from '../dom.js';
import { highlight } from '../editor.js';
import { count, duration, number, relative, tableName } from '../format.js';

const PAUSE_MS = 3000;
const fromNow = (time) => `CASE WHEN isfinite(${time}) THEN 1000 * extract(epoch FROM ${time} - now()) END`;
const QUERIES = [
  `SELECT job_id AS id, application_name AS title, owner, scheduled, config, job_status, last_run_status, total_runs, total_failures,
          coalesce(j.hypertable_schema, proc_schema) AS schema, coalesce(j.hypertable_name, proc_name || '()') AS name,
          1000 * extract(epoch FROM schedule_interval) AS every, 1000 * extract(epoch FROM last_run_duration) AS took,
          ${fromNow('last_run_started_at')} AS last, ${fromNow('j.next_start')} AS next, pg_has_role(owner, 'USAGE') AS is_own
   FROM timescaledb_information.jobs j JOIN timescaledb_information.job_stats USING (job_id) ORDER BY job_id`,
  `SELECT job_id AS id, sqlerrcode, err_message, ${fromNow('finish_time')} AS ended
   FROM timescaledb_information.job_errors ORDER BY finish_time DESC LIMIT 20`,
  `SELECT view_schema AS schema, view_name AS name, hypertable_name, materialized_only, view_definition, source_chunks, unfolded_chunks
   FROM timescaledb_information.continuous_aggregates JOIN hypertide.caggs USING (view_schema, view_name)
   ORDER BY view_schema, view_name`,
];

function jobBadge(job) {
  if (job.job_status === 'Running') return badge('running', 'info');
  if (job.job_status === 'Paused') return badge('paused', 'warn');
  return job.last_run_status === 'Failed' ? badge('failed', 'bad') : badge('scheduled', 'good');
}

/** Asks first, since a run may drop chunks. */
function confirmRun(job, reload) {
  const outcome = html('div', button('Run now', run, { class: 'primary' }));
  async function run() {
    update(outcome, badge('running', 'info'));
    update(outcome, await query([`CALL run_job(${Number(job.id)})`]).then(() => badge('The run succeeded', 'good'), errorBox));
    reload();
  }
  openDialog(job.title, html('p', `${tableName(job)}, owned by ${job.owner}`), job.config && html('pre.plan', job.config), outcome);
}

function jobButtons(job, reload) {
  const isPaused = job.scheduled === 'f';
  const toggle = () => query([`SELECT alter_job(${Number(job.id)}, scheduled => ${isPaused})`])
    .then(reload, (error) => openDialog(job.title, errorBox(error)));
  return job.is_own === 't' && html('span', { 'data-key': job.id },
    button('Run…', () => confirmRun(job, reload)), button(isPaused ? 'Resume' : 'Pause', toggle));
}

function freshness(view) {
  const done = view.source_chunks - view.unfolded_chunks;
  return [bar(done / view.source_chunks), subline(`${number(done)} of ${count(view.source_chunks, 'chunk')}`)];
}

function drawJobs([jobs, errors, views], reload) {
  const showDefinition = (view) => openDialog(tableName(view), html('pre.statement', highlight(view.view_definition)));
  return [
    card('Jobs', count(jobs.length, 'job'), table([
      ['Job', (job) => [html('strong', tableName(job)), subline(job.title)]],
      ['State', jobBadge],
      ['Every', (job) => duration(job.every)],
      ['Last run', (job) => [relative(parseFloat(job.last)), job.took && subline(`took ${duration(job.took)}`)]],
      ['Next run', (job) => (job.next ? relative(Math.max(0, job.next)) : '–')],
      ['Runs', (job) => [number(job.total_runs), job.total_failures > 0 && subline(`${number(job.total_failures)} failed`)], 'number'],
      ['', (job) => jobButtons(job, reload), 'actions'],
    ], jobs, ['This database has no jobs. Functions such as ', html('code', 'add_retention_policy'), ' and ', html('code', 'add_job'), ' create them.'])),
    card('Continuous aggregates', null, table([
      ['View', (view) => html('strong', tableName(view))],
      ['Source', (view) => view.hypertable_name],
      ['Shows', (view) => (view.materialized_only === 't' ? 'refreshed rows only' : 'all rows, in real time')],
      ['Refreshed', freshness],
      ['', (view) => button('Definition', () => showDefinition(view)), 'actions'],
    ], views, 'No continuous aggregates yet.')),
    errors.length > 0 && card('Latest errors', null, table([
      ['Job', (run) => run.id],
      ['Ended', (run) => relative(Number(run.ended))],
      ['SQLSTATE', (run) => run.sqlerrcode, 'mono'],
      ['Message', (run) => run.err_message, 'wide'],
    ], errors)),
  ];
}

export function jobsPage(left) {
  const page = html('div.stack', empty('Loading…'));
  const show = (found, error) => update(page, error && errorBox(error), found && drawJobs(found, reload));
  const reload = poll((signal) => read(QUERIES, signal), show, PAUSE_MS, left);
  return page;
}
