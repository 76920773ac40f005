// A text area for SQL. Its own text is invisible; a copy with colours lies below it.

import { html } from './dom.js';

export const KEYWORDS = `all alter analyze and as asc begin between by call case commit create cross delete desc distinct do drop else end
  except exists explain false from full function grant group having in index inner insert intersect interval into is join lateral left
  like limit materialized not null offset on or order over partition procedure returning right rollback select set show table then
  true union update using values view when where with`.split(/\s+/);
export const TOKEN = /(--.*|\/\*[^]*?(?:\*\/|$)|'[^']*'?|"[^"]*"?|[\p{L}\d_.]+)/u;
const COLOURED_CHARACTERS_MAX = 20_000;

function colour(token) {
  if (/^(--|\/\*)/.test(token)) return html('span.muted', token);
  if (/^['\d]/.test(token)) return html('span.literal', token);
  return KEYWORDS.includes(token.toLowerCase()) ? html('span.keyword', token) : token;
}

export const highlight = (sql) => (sql.length > COLOURED_CHARACTERS_MAX ? [sql] : sql.split(TOKEN).map(colour));

/** Returns the element, its text area, and functions that set the text, replace the selection, and locate a character. */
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
  function insert(text) {
    area.focus();
    // Unlike setRangeText, this can be undone.
    document.execCommand('insertText', false, text);
  }
  return { element: html('div.editor', html('div', copy, area)), area, setText, insert, locate: (offset) => locate(copy, offset) };
}

/** Returns the rectangle in the window of the character at an offset into the text of an element. */
function locate(element, offset) {
  const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
  let rest = offset;
  while (texts.nextNode().length <= rest) rest -= texts.currentNode.length;
  const range = new Range();
  range.setStart(texts.currentNode, rest);
  range.setEnd(texts.currentNode, rest + 1);
  return range.getBoundingClientRect();
}
