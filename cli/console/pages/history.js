// Charts of the rates, latency and memory that this access node has recorded for the whole cluster.

import { poll, request } from '../api.js';
import { lineChart } from '../chart.js';
import { card, empty, errorBox, html, tabs, update } from '../dom.js';
import { byName } from '../format.js';
import { SERIES_MAX } from '../series.js';

const PAUSE_MS = 5000;
const SPANS = { hour: 'Last hour', day: 'Last day' };

/** Draws lines, each a name and a function from a sample to its value. */
function chartCard(label, note, samples, lines) {
  const series = lines.slice(0, SERIES_MAX).map(([name, value]) =>
    ({ name, points: samples.map((sample) => [1000 * Math.round(sample.time / 1000), value(sample)]) }));
  const hasValues = series.some(({ points }) => points.some(([, y]) => Number.isFinite(y)));
  return card(label, note,
    hasValues ? lineChart({ series, total: lines.length, label, digits: 3, isTime: true, isFromZero: true }) : empty('Nothing was measured.'));
}

/** Returns a line for each node, first for those with the highest peaks. */
function memoryLines(samples) {
  const peaks = new Map();
  for (const [name, bytes] of samples.flatMap(({ memory }) => Object.entries(memory))) peaks.set(name, Math.max(bytes, peaks.get(name) ?? 0));
  const names = [...peaks.keys()].sort((a, b) => peaks.get(b) - peaks.get(a));
  return [...names.slice(0, SERIES_MAX).sort(byName), ...names.slice(SERIES_MAX)].map((name) => [name, ({ memory }) => memory[name] / 2 ** 20]);
}

function drawCharts(samples) {
  if (samples.length === 0) return [empty('The first values appear 10 seconds after the start of this node.')];
  return [
    chartCard('Statements per second', null, samples, [['statements', (sample) => sample.statements]]),
    chartCard('Latency in ms', html('a', { href: '#statements/longest' }, 'Find the slow statements'), samples,
      [['median', (sample) => sample.median], ['99th percentile', (sample) => sample.p99]]),
    chartCard('Rows written per second', null, samples, [['rows', (sample) => sample.rows]]),
    samples[0].memory ? chartCard('Memory in MiB', 'resident, of each node', samples, memoryLines(samples))
      : card('Memory in MiB', null, empty('Only superusers and members of pg_monitor see the nodes.')),
  ];
}

export function historyPage(left, wanted) {
  const span = Object.hasOwn(SPANS, wanted) ? wanted : 'hour';
  const message = html('div');
  const charts = html('div.charts', empty('Loading…'));
  let drawn = null;
  poll((signal) => request('history', { span }, signal), (samples, error) => {
    update(message, error && errorBox(error));
    // A new chart would lose the time that the user points at.
    if (!samples || drawn === samples.at(-1)?.time || charts.querySelector('svg:hover, :focus-visible')) return;
    drawn = samples.at(-1)?.time;
    charts.replaceChildren(...drawCharts(samples));
  }, PAUSE_MS, left);
  return html('div.stack',
    html('div.row.apart', tabs('history', Object.entries(SPANS), span), html('span.muted', 'All databases, since this access node started')),
    message, charts);
}
