// Running and slow statements of all access nodes.

import { poll, query, read, request } from '../api.js';
import { sessionName } from '../attention.js';
import { badge, button, card, empty, errorBox, html, openDialog, subline, table, update } from '../dom.js';
import { highlight } from '../editor.js';
import { count, duration, relative } from '../format.js';
import { planButton } from '../plan_dialog.js';

const PAUSE_MS = 2000;
const BLOCKERS_MAX = 3;
const SESSIONS = `
  SELECT pid, usename AS role, datname AS database, application_name AS application, state, query AS sql,
         wait_event_type = 'Lock' AS waits, 1000 * extract(epoch FROM now() - state_change) AS ms,
         (1000000 * extract(epoch FROM state_change))::bigint AS since, pg_blocking_pids(pid) AS blockers
  FROM pg_stat_activity WHERE pid <> pg_backend_pid() ORDER BY state_change`;

const blockersOf = ({ blockers }) => blockers?.match(/\d+/g) ?? [];

function describeState(row, sessions) {
  const name = (pid) => (pid === '0' ? 'a session of a silent node' : sessionName(sessions.find((other) => other.pid === pid) ?? { pid }));
  const blocked = sessions.filter((other) => blockersOf(other).includes(row.pid)).length;
  const blockers = blockersOf(row);
  return [
    row.waits === 't' ? badge('waits for a lock', 'warn') : badge(row.state, row.state === 'active' ? 'info' : 'warn'),
    blockers.slice(0, BLOCKERS_MAX).map((pid) => html('div.subline.wrapped', `behind ${name(pid)}`)),
    blockers.length > BLOCKERS_MAX && subline(`and ${blockers.length - BLOCKERS_MAX} more`),
    blocked > 0 && subline(`blocks ${count(blocked, 'session')}`),
  ];
}

/** Returns a button that signals a session, unless that has moved on to another statement. */
function signalButton({ pid, since, state }, reload) {
  const [label, name] = state === 'active' ? ['Cancel', 'pg_cancel_backend'] : ['End session', 'pg_terminate_backend'];
  const sql = `SELECT ${name}(pid) FROM (${SESSIONS}) AS sessions WHERE pid = ${BigInt(pid)} AND since = ${BigInt(since)}`;
  return button(label, () => query([sql]).then(reload, (error) => openDialog(label, errorBox(error))), { 'data-key': `${pid} ${since}` });
}

function drawActivity([[sessions], slow], reload) {
  // Sessions that this role may not see have no state. An idle one can hold an advisory lock.
  const visible = sessions.filter((row) => row.state);
  const blockers = new Set(sessions.flatMap(blockersOf));
  const busy = visible.filter((row) => row.state !== 'idle' || blockers.has(row.pid));
  const text = ['Statement', (row) => html('div.statement.clamped', { title: row.sql }, highlight(row.sql)), 'wide'];
  const role = ['Role', (row) => [row.role, subline(`in ${row.database ?? 'a dropped database'}`)]];
  return [
    card('Running statements', count(visible.length - busy.length, 'idle session'), table([
      text,
      role,
      ['Session', (row) => [row.pid, subline(row.application)]],
      ['State', (row) => describeState(row, sessions)],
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
  const load = (signal) => Promise.all([read([SESSIONS], signal), request('slow_statements', {}, signal)]);
  const reload = poll(load, (found, error) => update(page, error && errorBox(error), found && drawActivity(found, reload)), PAUSE_MS, left);
  return page;
}
