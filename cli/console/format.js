// Numbers, sizes, times and names as the console shows them.

const WHOLE = new Intl.NumberFormat('en');
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
const TIME_UNITS = [[86_400_000, 'd'], [3_600_000, 'h'], [60_000, 'min'], [1000, 's']];

export const number = (value) => WHOLE.format(value);
export const compact = (value) => COMPACT.format(value);
export const count = (value, noun) => `${number(value)} ${noun}${Number(value) === 1 ? '' : 's'}`;
export const tableName = ({ schema, name }) => (schema === 'public' ? name : `${schema}.${name}`);
export const byName = new Intl.Collator('en', { numeric: true }).compare;
export const quoted = (name) => `"${name.replaceAll('"', '""')}"`;

const rounded = (value) => Number(value.toFixed(value < 10 ? 1 : 0));

export function bytes(value) {
  const power = Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${rounded(value / 1024 ** power)} ${BYTE_UNITS[power]}`;
}

export function duration(ms) {
  const [size, unit] = TIME_UNITS.find(([least]) => ms >= least) ?? [1, 'ms'];
  return `${rounded(Math.max(0, ms) / size)} ${unit}`;
}

/** Formats the distance of a time from now, which is negative for the past. */
export function relative(ms) {
  if (!Number.isFinite(ms)) return 'never';
  if (Math.abs(ms) < 1000) return 'now';
  return ms < 0 ? `${duration(-ms)} ago` : `in ${duration(ms)}`;
}

/** Formats milliseconds since the Unix epoch in UTC, without the parts at the end that are 0. */
export function timestamp(ms) {
  const text = new Date(ms).toJSON() ?? (ms < 0 ? '-infinity' : 'infinity');
  return text.replace(/(T00:00:00\.000|:00\.000|\.000)?Z$/, '').replace('T', ' ');
}
