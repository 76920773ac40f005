// Runs PromQL for the editor, and gives its answer the form of a statement's result.

import { request } from './api.js';

// OIDs of PostgreSQL's types.
const COLUMNS = [{ name: 'time', type: 1184 }, { name: 'series', type: 25 }, { name: 'value', type: 701 }];

/** The choices of the editor, each with the seconds before now that it covers. */
export const LANGUAGES = [['SQL', ''], ['PromQL, now', 0], ['PromQL, last hour', 3600], ['PromQL, last day', 86_400], ['PromQL, last 30 days', 2_592_000]];

function seriesName({ __name__: name = '', ...labels }) {
  return `${name}{${Object.entries(labels).map(([key, value]) => `${key}=${JSON.stringify(value)}`).join(', ')}}`;
}

export async function runPromql(query, seconds, signal) {
  const began = performance.now();
  const { data, warnings = [], infos = [] } = await request('promql', { query, seconds }, signal);
  const series = ['scalar', 'string'].includes(data.resultType) ? [{ metric: {}, value: data.result }] : data.result;
  const rows = series.flatMap(({ metric, value, histogram, values = [], histograms = [] }) => {
    const name = seriesName(metric);
    return [value, histogram, ...values, ...histograms].filter(Boolean).map(([time, point]) => [
      new Date(time * 1000).toISOString().replace('T', ' ').replace(/(\.000)?Z/, '+00'),
      name,
      typeof point === 'string' ? point : JSON.stringify(point),
    ]);
  });
  const notices = [...warnings.map((message) => ({ severity: 'WARNING', message })), ...infos.map((message) => ({ severity: 'NOTICE', message }))];
  return { result: { columns: COLUMNS, rows, cut: false }, ms: performance.now() - began, notices };
}
