// Completes the names of tables and columns, and keywords, in an editor.

import { html, update } from './dom.js';
import { KEYWORDS, TOKEN } from './editor.js';

const OFFERS_MAX = 8;
const TYPED_CHARACTERS_MIN = 2;
/** Length of the text on each side of the caret that completion reads. */
const CONTEXT_CHARACTERS = 10_000;
const WORD = /(?:"[^"]*"?)+|[\p{L}\d_$]+|\S/gu;

const plain = (name = '') => name.replaceAll('"', '').toLowerCase();
const isInert = (token) => /^(--|\/\*|')/.test(token);
const splitWords = (sql) => sql.split(TOKEN).map((token) => (isInert(token) ? ' ' : token)).join('').match(WORD) ?? [];
const columnOffers = (tables) => tables.flatMap(({ columns }) => columns.map(({ field, type }) => [field, type]));

/** Returns the offers for the place between these words of a statement, each a text and a note. */
function listOffers(before, after, tables) {
  const words = [...before, '', ...after].map(plain);
  const named = (wanted) => tables.filter(({ schema, name }) => words.includes(plain(name)) && words.some((word, at) =>
    word === plain(name) && (words[at - 1] !== '.' || words[at - 2] === plain(schema)) && wanted(at)));
  if (before.at(-1) === '.') {
    const qualifier = plain(before.at(-2));
    return [
      ...columnOffers(named((at) => [words[at], words[words[at + 1] === 'as' ? at + 2 : at + 1]].includes(qualifier))),
      ...tables.filter(({ schema }) => plain(schema) === qualifier).map(({ name }) => [name, 'table']),
    ];
  }
  const paths = tables.map(({ path }) => [path, 'table']);
  if (/^(from|join|into|update|table|truncate)$/i.test(before.at(-1))) return paths;
  const used = named(() => true);
  const keywords = KEYWORDS.map((word) => [word.toUpperCase(), '']);
  return used.length > 0 ? [...columnOffers(used), ...keywords, ...paths] : [...keywords, ...columnOffers(tables), ...paths];
}

/** Returns the start of a name before the caret, and the offers that continue it. */
function complete({ value, selectionStart: caret }, tables, isAsked) {
  const head = value.slice(Math.max(0, caret - CONTEXT_CHARACTERS), caret);
  const before = splitWords(head);
  const last = before.at(-1) ?? '';
  const typed = /^["\p{L}_]/u.test(last) && head.endsWith(last) ? before.pop() : '';
  const isWanted = isAsked || typed.length >= TYPED_CHARACTERS_MIN || before.at(-1) === '.';
  if (!isWanted || isInert(head.split(TOKEN).findLast(Boolean))) return { typed, offers: [] };
  const after = [...splitWords(value.slice(caret, caret + CONTEXT_CHARACTERS)), ';'];
  const all = listOffers(before.slice(before.lastIndexOf(';') + 1), after.slice(0, after.indexOf(';')), tables);
  const fitting = all.filter(([text]) => `.${plain(text)}`.includes(`.${plain(typed)}`) && text.toLowerCase() !== typed.toLowerCase());
  return { typed, offers: [...new Map(fitting)].slice(0, OFFERS_MAX) };
}

/** The list below the caret. Tab takes an offer; Enter does so only after an arrow key, and else begins a line. */
export class Completion {
  offers = [];
  element = html('div.offers', { id: 'offers', role: 'listbox', 'aria-label': 'Completions', onmousedown: (event) => event.preventDefault() });

  constructor(editor, listTables) {
    Object.assign(this, { editor, listTables });
    const { area } = editor;
    area.setAttribute('aria-autocomplete', 'list');
    area.setAttribute('aria-controls', this.element.id);
    area.addEventListener('input', ({ data, inputType }) =>
      (data?.length === 1 || (inputType === 'deleteContentBackward' && this.offers.length > 0) ? this.open(false) : this.close()));
    area.addEventListener('keydown', (event) => this.press(event));
    for (const name of ['blur', 'pointerdown']) area.addEventListener(name, () => this.close());
    addEventListener('wheel', () => this.close(), { passive: true });
  }

  open(isAsked) {
    Object.assign(this, complete(this.editor.area, this.listTables(), isAsked), { chosen: 0, takesEnter: isAsked });
    this.draw();
    const { left, bottom } = this.editor.locate(this.editor.area.selectionStart - this.typed.length);
    Object.assign(this.element.style, { left: `${Math.min(left, innerWidth - this.element.offsetWidth)}px`, top: `${bottom + 4}px` });
  }

  close() {
    this.offers = [];
    this.draw();
  }

  accept(text) {
    this.editor.area.selectionStart -= this.typed.length;
    this.editor.insert(text);
    this.close();
  }

  press(event) {
    const { key, ctrlKey, metaKey, shiftKey, isComposing } = event;
    const { length } = this.offers;
    const step = { ArrowDown: 1, ArrowUp: length - 1 }[key];
    if (key === ' ' && ctrlKey) this.open(true);
    else if (length === 0 || isComposing || key === 'Backspace') return;
    else if (key === 'Escape') this.close();
    else if (ctrlKey || metaKey || shiftKey) return this.close();
    else if (step !== undefined) Object.assign(this, { chosen: (this.chosen + step) % length, takesEnter: true }).draw();
    else if (key === 'Tab' || (key === 'Enter' && this.takesEnter)) this.accept(this.offers[this.chosen][0]);
    else return this.close();
    event.preventDefault();
    event.stopPropagation();
  }

  draw() {
    update(this.element, this.offers.map(([text, note], at) => html('div.row.apart',
      { id: `offer-${at}`, role: 'option', 'aria-selected': String(at === this.chosen), onclick: () => this.accept(text) },
      text, html('span.subline', note))));
    this.editor.area.setAttribute('aria-activedescendant', this.offers.length > 0 ? `offer-${this.chosen}` : '');
  }
}
