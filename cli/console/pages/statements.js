// The costliest statements of all databases, from pg_stat_statements.

import { OWN_COLUMN, OWN_SETTING, poll, query, read } from '../api.js';
import { bar, button, card, empty, errorBox, html, openDialog, subline, table, tabs, update } from '../dom.js';
import { highlight } from '../editor.js';
import { compact, duration } from '../format.js';
import { planButton } from '../plan_dialog.js';

const PAUSE_MS = 5000;
const STATEMENTS_SHOWN = 50;
const ORDERS = { total: 'Most time', mean: 'Slowest on average', longest: 'Slowest run', calls: 'Most calls' };

// The statements that a role may not see have no queryid.
const listing = (order, showsOwn) => `
  SELECT query AS sql, rolname AS role, datname AS database, calls, rows, total_exec_time AS total, mean_exec_time AS mean,
         max_exec_time AS longest, sum(total_exec_time) OVER () AS all_time,
         (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) AS may_reset
  FROM pg_stat_statements LEFT JOIN pg_roles r ON r.oid = userid LEFT JOIN pg_database d ON d.oid = dbid
  WHERE queryid IS NOT NULL AND (${showsOwn} OR strpos(query, ' AS ${OWN_COLUMN},') = 0 AND query <> '${OWN_SETTING}')
  ORDER BY ${order} DESC LIMIT ${STATEMENTS_SHOWN}`;

function confirmReset(reload) {
  const body = openDialog('Reset', html('p', 'This discards the figures of all statements, in all databases and for all roles.'),
    html('div', button('Reset now', reset, { class: 'primary' })));
  function reset() {
    query(['SELECT pg_stat_statements_reset()']).then(() => {
      body.closest('dialog').close();
      reload();
    }, (error) => update(body, errorBox(error)));
  }
}

function drawStatements([rows], reload) {
  const reset = rows[0]?.may_reset === 't' && button('Reset…', () => confirmReset(reload));
  return card('Costliest statements', html('div.row', 'of all databases and access nodes', reset), table([
    ['Statement', (row) => [html('div.statement.clamped', { title: row.sql }, highlight(row.sql)),
      subline(`${row.role ?? 'a dropped role'} in ${row.database ?? 'a dropped database'}`)], 'wide'],
    ['Total time', (row) => [duration(row.total), bar(row.total / row.all_time)], 'number'],
    ['Calls', (row) => compact(row.calls), 'number'],
    ['Mean', (row) => duration(row.mean), 'number'],
    ['Longest', (row) => duration(row.longest), 'number'],
    ['Rows', (row) => compact(row.rows), 'number'],
    ['', (row) => row.role && planButton(row), 'actions'],
  ], rows, 'No statement has run that this role may see.'));
}

export function statementsPage(left, wanted) {
  const order = Object.hasOwn(ORDERS, wanted) ? wanted : 'total';
  const list = html('div.stack', empty('Loading…'));
  const own = html('input', { type: 'checkbox', onchange: () => reload() });
  const show = (found, error) => update(list, error && errorBox(error), found && drawStatements(found, reload));
  const reload = poll((signal) => read([listing(order, own.checked)], signal), show, PAUSE_MS, left);
  return html('div.stack',
    html('div.row.apart', tabs('statements', Object.entries(ORDERS), order), html('label.row.muted', own, 'Include the console’s own')), list);
}
