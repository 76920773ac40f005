// The SQL editor. It keeps its text, results and running statement while the user visits other pages.

import { login, request } from '../api.js';
import { Completion } from '../completion.js';
import { badge, button, errorBox, html, update } from '../dom.js';
import { createEditor } from '../editor.js';
import { LANGUAGES, runPromql } from '../promql.js';
import { statementResult } from '../result.js';
import { SchemaTree } from '../schema_tree.js';

const DRAFT_KEY = `hypertide.draft.${login?.role}`;
const DRAFT_CHARACTERS_MAX = 100_000;
const EXAMPLE = `-- A result with a time and numbers also becomes a chart.
SELECT time, round(sin(extract(epoch FROM time) / 7116)::numeric, 3) AS tide
FROM generate_series(now() - INTERVAL '2 days', now(), INTERVAL '15 minutes') AS time;`;

const editor = createEditor(saveDraft);
const tree = new SchemaTree(editor.insert);
const completion = new Completion(editor, () => tree.tables);
const runButton = button('Run', run, { class: 'primary' });
const cancelButton = button('Cancel', () => (promqlRun ? promqlRun.abort() : request('cancel').catch(showError)), { disabled: true });
const language = html('select', { 'aria-label': 'Language' }, LANGUAGES.map(([name, value]) => html('option', { value: `${value}` }, name)));
const state = html('div', { role: 'status' });
const output = html('div.stack');
const workspace = html('div.stack', { onkeydown: press },
  html('section.card', editor.element, html('footer',
    html('div.row', runButton, cancelButton, language, state),
    html('span', html('kbd', 'Tab'), ' completes · ', html('kbd', 'Ctrl'), ' + ', html('kbd', 'Enter'), ' runs the selection, or all'))),
  output);
const page = html('div.workbench', workspace, tree.element, completion.element);
let isInTransaction = false;
let promqlRun = null;

function saveDraft(text) {
  // Browsers write this storage to their disk.
  if (text.length > DRAFT_CHARACTERS_MAX || /password/i.test(text)) sessionStorage.removeItem(DRAFT_KEY);
  else sessionStorage.setItem(DRAFT_KEY, text);
}

function press(event) {
  if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) runButton.click();
  else if (event.key === 'Escape') cancelButton.click();
  else return;
  event.preventDefault();
}

function showError(error) {
  output.replaceChildren(errorBox(error));
}

/** Moves the caret to an error in the text that was run, and returns its place in words. */
function pointAt(text, offset) {
  if (editor.area.value === text) editor.area.setSelectionRange(offset, offset);
  const lines = text.slice(0, offset).split('\n');
  return `line ${lines.length}, column ${lines.at(-1).length + 1}`;
}

function setRunning(isRunning) {
  runButton.disabled = isRunning;
  cancelButton.disabled = !isRunning;
  output.classList.toggle('stale', isRunning);
}

async function showPromql(text) {
  promqlRun = new AbortController();
  try {
    output.replaceChildren(html('div.stack', statementResult(await runPromql(text, Number(language.value), promqlRun.signal))));
  } catch (error) {
    showError(promqlRun.signal.aborted ? { message: 'The query was cancelled.' } : error);
  }
  promqlRun = null;
  setRunning(false);
}

async function run() {
  const { value, selectionStart: start, selectionEnd: end } = editor.area;
  const selection = value.slice(start, end);
  editor.area.focus();
  setRunning(true);
  if (language.value) {
    await showPromql(selection || value);
    return;
  }
  update(state, badge('running', 'info'));
  try {
    const { statements, error, transaction } = await request('run', { sql: selection || value });
    // After an error the selection stays, or the next run would take the whole text.
    const place = error?.offset != null && pointAt(selection || value, error.offset);
    output.replaceChildren(html('div.stack', error && errorBox(error, place), statements.map(statementResult)));
    isInTransaction = transaction !== 'idle';
    if (statements.some(({ result }) => /^(CREATE|ALTER|DROP|COMMIT|SELECT|DO|CALL)/.test(result?.tag))) tree.load();
    update(state, isInTransaction && badge(transaction === 'open' ? 'in a transaction' : 'failed transaction: run ROLLBACK', 'warn'));
  } catch (error) {
    showError(error.state ? error : { message: error.message, hint: 'The statement may have taken effect nevertheless.' });
    update(state);
  } finally {
    setRunning(false);
  }
}

/** Adds a statement to the text of the editor and selects it, without running it. */
export function openInEditor(sql) {
  const draft = editor.area.value === EXAMPLE ? '' : editor.area.value.trimEnd();
  const before = draft && `${draft}\n\n`;
  language.value = '';
  editor.setText(before + sql);
  editor.area.setSelectionRange(before.length, editor.area.value.length);
  location.hash = 'sql';
}

export const isEditorBusy = () => isInTransaction || runButton.disabled;

export function sqlPage() {
  tree.load();
  return page;
}

editor.setText(sessionStorage.getItem(DRAFT_KEY) ?? EXAMPLE);
addEventListener('beforeunload', (event) => {
  if (isInTransaction) event.preventDefault();
});
