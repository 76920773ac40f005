// The choice of the database, and links into other databases.

import { login, switchDatabase } from './api.js';
import { errorBox, html, openDialog, update } from './dom.js';
import { byName } from './format.js';
import { monitor, watchMonitor } from './monitor.js';
import { isEditorBusy } from './pages/sql.js';

async function enter(database, fragment) {
  try {
    if (isEditorBusy()) throw new Error('The SQL editor has a running statement or an open transaction. End it first.');
    await switchDatabase(database, fragment);
  } catch (error) {
    openDialog(`Switch to ${database}`, errorBox(error));
  }
}

/** Returns the databases of the last report, without unused templates. */
export function listDatabases() {
  const isListed = ({ name, tables, is_template: isTemplate }) => !isTemplate || tables > 0 || name === login.database;
  return (monitor.report?.databases ?? []).filter(isListed).sort((a, b) => byName(a.name, b.name));
}

/** Returns a link to a page in a database; without one, in that of the login. */
export function pageLink({ text, fragment, database = login.database }) {
  function onclick(event) {
    if (database === login.database) return;
    event.preventDefault();
    enter(database, fragment);
  }
  return html('a', { href: fragment, onclick, 'data-key': database }, text);
}

export function databasePicker() {
  const picker = html('select', { 'aria-label': 'Database', onchange });
  async function onchange() {
    await enter(picker.value, location.hash.split('/')[0] || '#overview');
    picker.value = login.database;
  }
  watchMonitor(() => {
    const others = listDatabases().filter((row) => row.may_connect && row.name !== login.database).map((row) => row.name);
    update(picker, [login.database, ...others].map((name) => html('option', { value: name }, name)));
  });
  return html('label.database', html('span.subline', 'Database'), picker);
}
