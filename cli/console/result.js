// Shows the result of one statement: notices, and a tag, a plan, or a chart above pages of rows.

import { lineChart } from './chart.js';
import { downloadCsv } from './csv.js';
import { button, card, html, table, update } from './dom.js';
import { count, duration, number } from './format.js';
import { findSeries, isNumber } from './series.js';

const PAGE_ROWS = 100;
const CELL_CHARACTERS_MAX = 2000;

export const planText = (lines) => html('pre.plan', { tabindex: 0 }, lines.join('\n'));

function cell(value) {
  if (value === null) return html('i.muted', 'NULL');
  return value.length > CELL_CHARACTERS_MAX ? `${value.slice(0, CELL_CHARACTERS_MAX)}…` : value;
}

function pagedRows({ columns, rows }) {
  const pages = html('div.rows');
  const layout = columns.map((column, at) => [column.name, (row) => cell(row[at]), isNumber(column) && 'number']);
  function show(first) {
    const end = Math.min(rows.length, first + PAGE_ROWS);
    update(pages, table(layout, rows.slice(first, end)), rows.length > PAGE_ROWS && html('footer',
      `Rows ${number(first + 1)} to ${number(end)}`,
      html('div.row',
        button('Previous', () => show(first - PAGE_ROWS), { disabled: first === 0 }),
        button('Next', () => show(end), { disabled: end === rows.length }))));
    pages.firstChild.scrollTop = 0;
  }
  show(0);
  return pages;
}

function resultCard(result, ms) {
  const { tag, columns, rows, cut } = result;
  if (tag) return card(tag, duration(ms));
  if (columns[0]?.name === 'QUERY PLAN') return card('Plan', duration(ms), planText(rows));
  const series = findSeries(result);
  return card(`${cut ? 'The first ' : ''}${count(rows.length, 'row')}`,
    html('div.row', duration(ms), button(cut ? 'Download these as CSV' : 'Download CSV', () => downloadCsv(result))),
    cut && html('div.callout.warn', 'The result is larger. For all of it, use ', html('code', 'hypertide sql --format csv'), '.'),
    series && lineChart(series),
    pagedRows(result));
}

export function statementResult({ result, ms, notices }) {
  return [
    notices.map(({ severity, message, detail, hint }) => html(`div.callout.${severity === 'WARNING' ? 'warn' : 'info'}`,
      `${severity}: ${message}`, [detail, hint].filter(Boolean).map((line) => html('p', line)))),
    result && resultCard(result, ms),
  ];
}
