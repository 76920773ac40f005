// Saves a result as CSV in which no spreadsheet finds a formula.

import { html } from './dom.js';
import { isNumber } from './series.js';

// A spreadsheet that expects semicolons or tabs also begins a cell after one of these, or after a line break.
const FORMULA_START = /(^|[;\t\r\n])(?=[\s"]*[=+\-@＝＋－＠])/g;
const PLAIN_NUMBER = /^-?[\d.]+(e[+-]?\d+)?$/;
const BYTE_ORDER_MARK = '\ufeff';

const textField = (text) => `"${text.replace(FORMULA_START, "$1'").replaceAll('"', '""')}"`;

function field(value, column) {
  if (value === null) return '';
  return isNumber(column) && PLAIN_NUMBER.test(value) ? value : textField(value);
}

export function downloadCsv({ columns, rows }) {
  const lines = [columns.map(({ name }) => textField(name)), ...rows.map((row) => row.map((value, at) => field(value, columns[at])))];
  const file = new Blob([BYTE_ORDER_MARK, lines.map((line) => `${line.join(',')}\r\n`).join('')], { type: 'text/csv' });
  const href = URL.createObjectURL(file);
  html('a', { href, download: 'result.csv' }).click();
  URL.revokeObjectURL(href);
}
