// Running and slow statements of all access nodes.

import { poll, query, records, request } from '../api.js';
import { badge, button, card, empty, errorBox, html, openDialog, subline, table, update } from '../dom.js';
import { createEditor, highlight } from '../editor.js';
import { count, duration, relative } from '../format.js';
import { planText } from '../result.js';

const PAUSE_MS = 2000;
// The server keeps 1,024 bytes of a statement, without a character that it would have to split.
const CUT_BYTES_MIN = 1021;
const SESSIONS = `
  SELECT pid, usename AS role, datname AS database, application_name AS application, state, query AS sql,
         wait_event_type = 'Lock' AS waits, 1000 * extract(epoch FROM now() - state_change) AS ms,
         (1000000 * extract(epoch FROM state_change))::bigint AS since
  FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND state IS NOT NULL ORDER BY state_change`;

async function loadPlan(sql, { role, database }) {
  try {
    return planText(records(await request('plan', { sql, role, database })).flat().map(Object.values));
  } catch (error) {
    return error.state === '42P02' ? empty('The values of parameters are not kept. Write them in the places of $1, $2, …') : errorBox(error);
  }
}

function showPlan(statement) {
  const editor = createEditor();
  const plan = html('div');
  async function replan() {
    update(plan, empty('Planning…'));
    update(plan, await loadPlan(editor.area.value, statement));
  }
  editor.setText(statement.sql.trim());
  openDialog('Plan', html('div.card', editor.element,
    html('footer', button('Plan again', replan), `Planned now, as ${statement.role}. The statement does not run.`)), plan);
  if (new Blob([statement.sql]).size < CUT_BYTES_MIN) replan();
  else update(plan, empty('Only the start of this statement is kept. Complete it above.'));
}

function planButton(row) {
  const hasPlan = row.database && /^(\s|\(|--.*\n|\/\*([^*]|\*(?!\/))*\*\/)*(select|with|values|table|insert|update|delete|merge)\b/i.test(row.sql);
  return hasPlan && button('Plan', () => showPlan(row));
}

/** Returns a button that signals a session, unless that has moved on to another statement. */
function signalButton({ pid, since, state }, reload) {
  const [label, name] = state === 'active' ? ['Cancel', 'pg_cancel_backend'] : ['End session', 'pg_terminate_backend'];
  const sql = `SELECT ${name}(pid) FROM (${SESSIONS}) AS sessions WHERE pid = ${BigInt(pid)} AND since = ${BigInt(since)}`;
  return button(label, () => query([sql]).then(reload, (error) => openDialog(label, errorBox(error))), { 'data-key': `${pid} ${since}` });
}

function drawActivity([[sessions], slow], reload) {
  const busy = sessions.filter((row) => row.state !== 'idle');
  const text = ['Statement', (row) => html('div.statement.clamped', { title: row.sql }, highlight(row.sql)), 'wide'];
  const role = ['Role', (row) => [row.role, subline(`in ${row.database ?? 'a dropped database'}`)]];
  return [
    card('Running statements', count(sessions.length - busy.length, 'idle session'), table([
      text,
      role,
      ['Session', (row) => [row.pid, subline(row.application)]],
      ['State', (row) => (row.waits === 't' ? badge('waits for a lock', 'warn') : badge(row.state, row.state === 'active' ? 'info' : 'warn'))],
      ['For', (row) => duration(row.ms), 'number'],
      ['', (row) => [planButton(row), signalButton(row, reload)], 'actions'],
    ], busy, 'No statement is running that this role may see.')),
    card('Slow statements', 'the latest that took a second or more', table([
      text,
      role,
      ['Node', (row) => row.node],
      ['Began', (row) => relative(row.began - Date.now())],
      ['Took', (row) => duration(row.ms), 'number'],
      ['', planButton, 'actions'],
    ], slow.toSorted((a, b) => b.began - a.began), 'None since the access nodes started.')),
  ];
}

export function activityPage(left) {
  const page = html('div.stack', empty('Loading…'));
  const load = (signal) => Promise.all([query([SESSIONS], signal), request('slow_statements', {}, signal)]);
  const reload = poll(load, (found, error) => update(page, error && errorBox(error), found && drawActivity(found, reload)), PAUSE_MS, left);
  return page;
}
