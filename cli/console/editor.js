// A text area for SQL. Its own text is invisible; a copy with colours lies below it.

import { html } from './dom.js';

const KEYWORDS = `all alter analyze and as asc begin between by call case commit create cross delete desc distinct do drop else end
  except exists explain false from full function grant group having in index inner insert intersect interval into is join lateral left
  like limit materialized not null offset on or order over partition procedure returning right rollback select set show table then
  true union update using values view when where with`.split(/\s+/);
const TOKEN = /(--.*|\/\*[^]*?(?:\*\/|$)|'[^']*'?|"[^"]*"?|[\p{L}\d_.]+)/u;
const COLOURED_CHARACTERS_MAX = 20_000;

function colour(token) {
  if (/^(--|\/\*)/.test(token)) return html('span.muted', token);
  if (/^['\d]/.test(token)) return html('span.literal', token);
  return KEYWORDS.includes(token.toLowerCase()) ? html('span.keyword', token) : token;
}

export const highlight = (sql) => (sql.length > COLOURED_CHARACTERS_MAX ? [sql] : sql.split(TOKEN).map(colour));

/** Returns the element, its text area, and a function that sets the text. */
export function createEditor(onChange) {
  const copy = html('pre', { 'aria-hidden': 'true' });
  const area = html('textarea', { 'aria-label': 'SQL', spellcheck: 'false', autocapitalize: 'off', oninput: paint });
  function paint() {
    copy.replaceChildren(html('span', highlight(area.value), '\n'));
    onChange?.(area.value);
  }
  function setText(text) {
    area.value = text;
    paint();
  }
  return { element: html('div.editor', html('div', copy, area)), area, setText };
}
