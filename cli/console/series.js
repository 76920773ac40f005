// Finds the time series in a result: the first time is the axis, numbers are values, and the other columns name a series.

// OIDs of PostgreSQL's types.
const NUMBERS = new Set([20, 21, 23, 26, 700, 701, 1700]);
const INTEGERS = new Set([20, 21, 23]);
const TIMES = new Set([1082, 1114, 1184]);
export const SERIES_MAX = 8;

export const isNumber = (column) => NUMBERS.has(column.type);

/** Converts a date or timestamp in ISO style to milliseconds; NaN for another text. One without a zone counts as UTC. */
function parseTime(text) {
  const parts = /^(\d{4}-\d\d-\d\d)(?: ([\d:.]+))?([+-]\d\d)?(:\d\d)?$/.exec(text);
  return parts ? Date.parse(`${parts[1]}T${parts[2] ?? '00:00'}${parts[3] ?? '+00'}${parts[4] ?? ':00'}`) : NaN;
}

/** Returns the series, each with a name and its points in order, and the number of all series; null if there is none. */
export function findSeries({ columns, rows }) {
  const isTime = columns.some((column) => TIMES.has(column.type));
  const axis = columns.findIndex((column, at) => (isTime ? TIMES.has(column.type) : at === 0 && INTEGERS.has(column.type)));
  if (axis < 0) return null;
  const others = [...columns.keys()].filter((at) => at !== axis && !TIMES.has(columns[at].type));
  const values = others.filter((at) => isNumber(columns[at]));
  const labels = others.filter((at) => !values.includes(at));
  // If times repeat and no text tells their rows apart, a leading integer such as the id of a device does.
  const repeats = () => new Set(rows.map((row) => row[axis])).size < rows.length;
  if (labels.length === 0 && values.length > 1 && INTEGERS.has(columns[values[0]].type) && repeats()) labels.push(values.shift());

  const found = new Map();
  for (const row of rows) {
    const x = isTime ? parseTime(row[axis]) : parseFloat(row[axis]);
    if (Number.isNaN(x)) continue;
    const label = labels.map((at) => (isNumber(columns[at]) ? `${columns[at].name} ` : '') + (row[at] ?? 'NULL'));
    for (const at of values) {
      const name = (values.length > 1 || labels.length === 0 ? [...label, columns[at].name] : label).join(' · ');
      const key = `${at} ${name}`;
      if (!found.has(key)) found.set(key, { name, points: [] });
      found.get(key).points.push([x, parseFloat(row[at])]);
    }
  }
  const all = [...found.values()].filter(({ points }) => points.some(([, y]) => Number.isFinite(y)));
  const series = all.slice(0, SERIES_MAX);
  series.forEach(({ points }) => points.sort((a, b) => a[0] - b[0]));
  return series.length > 0 && rows.length > 1 ? { series, isTime, total: all.length } : null;
}
