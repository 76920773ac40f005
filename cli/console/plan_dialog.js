// The dialog with the plan of a statement that some role ran in some database.

import { records, request } from './api.js';
import { button, empty, errorBox, html, openDialog, update } from './dom.js';
import { createEditor } from './editor.js';
import { planText } from './result.js';

// The server keeps 1,024 bytes of a statement, without a character that it would have to split.
const CUT_BYTES_MIN = 1021;

async function loadPlan(sql, { role, database }) {
  try {
    return planText(records(await request('plan', { sql, role, database })).flat().map(Object.values));
  } catch (error) {
    // A parameter in the place of a constant, as in INTERVAL $1, can cause any error.
    const hasParameters = /\$\d/.test(sql.replace(/'[^']*'|"[^"]*"/g, ''));
    return hasParameters && error.state !== '42501' ? empty('Values are not kept. Write them in the places of $1, $2, …') : errorBox(error);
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

export function planButton(row) {
  const hasPlan = row.database && /^(\s|\(|--.*\n|\/\*([^*]|\*(?!\/))*\*\/)*(select|with|values|table|insert|update|delete|merge)\b/i.test(row.sql);
  return hasPlan && button('Plan', () => showPlan(row));
}
