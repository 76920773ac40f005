// Line charts in SVG.

import { html, svg, update } from './dom.js';
import { number, timestamp } from './format.js';

const HEIGHT = 280;
const MARGIN = { top: 16, right: 24, bottom: 28, left: 64 };
const DAY_MS = 86_400_000;
const TIME_STEPS_MS = [1, 5, 15, 30, 60, 300, 900, 1800, 3600, 10_800, 21_600, 43_200, 86_400].map((seconds) => 1000 * seconds);
const TICK = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 6 });

export function sparkline(values) {
  const top = 1.15 * Math.max(1, ...values);
  const line = values.map((value, at) => `${(100 * at) / (values.length - 1)},${29 - (28 * value) / top}`).join(' ');
  return svg('svg', { class: 'sparkline', viewBox: '0 0 100 30', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    values.length > 1 && [svg('polygon', { points: `0,30 ${line} 100,30` }), svg('polyline', { points: line })]);
}

/** Returns the least and the greatest finite value, which differ. */
function extent(values) {
  const finite = values.filter(Number.isFinite);
  const low = finite.reduce((a, b) => Math.min(a, b));
  const high = finite.reduce((a, b) => Math.max(a, b));
  const margin = low < high ? 0 : Math.max(1, Math.abs(low) / 1e6);
  return [low - margin, high + margin];
}

function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return power * [1, 2, 5, 10].find((factor) => factor * power >= least);
}

function timeStep(least) {
  return least < 500 ? roundStep(least) : TIME_STEPS_MS.find((step) => step >= least) ?? DAY_MS * roundStep(least / DAY_MS);
}

function ticks([low, high], step) {
  const first = Math.ceil(low / step);
  return Array.from({ length: Math.floor(high / step) - first + 1 }, (_, at) => (first + at) * step);
}

const scale = ([low, high], from, to) => (value) => from + ((value - low) / (high - low)) * (to - from);

/** Returns a path that keeps the first, last and extreme values of each pixel. NULL interrupts the line. */
function linePath(points, toX, toY) {
  const pixels = [];
  let open = null;
  for (const [time, value] of points) {
    const x = Math.round(toX(time));
    const y = toY(value);
    if (!Number.isFinite(y)) open = null;
    else if (open?.x === x) Object.assign(open, { low: Math.min(open.low, y), high: Math.max(open.high, y), last: y });
    else pixels.push(open = { move: open ? 'L' : 'M', x, first: y, low: y, high: y, last: y });
  }
  return pixels.map(({ move, x, first, low, high, last }) => `${move}${x} ${first}V${low}V${high}V${last}`).join('');
}

/** Returns a path with a dot for each value without neighbours, which a line would not show. */
function dotPath(points, toX, toY) {
  const has = (at) => Number.isFinite(points[at]?.[1]);
  const single = points.filter((_, at) => has(at) && !has(at - 1) && !has(at + 1));
  return single.map(([x, y]) => `M${Math.round(toX(x))} ${toY(y)}h0`).join('');
}

function drawPlot({ series, isTime, isFromZero }, xRange, width) {
  const values = series.flatMap(({ points }) => points.map(([, y]) => y));
  const [low, high] = isFromZero ? [0, Math.max(...values.filter(Number.isFinite)) || 1] : extent(values);
  const yStep = roundStep((high - low) / 6);
  const yRange = [Math.floor(low / yStep) * yStep, Math.ceil(high / yStep) * yStep];
  const toX = scale(xRange, MARGIN.left, width - MARGIN.right);
  const toY = scale(yRange, HEIGHT - MARGIN.bottom, MARGIN.top);
  const xStep = (isTime ? timeStep : roundStep)(Math.max(1, (xRange[1] - xRange[0]) / (width / 120)));
  return [
    ticks(yRange, yStep).map((y) => [
      svg('line', { x1: MARGIN.left, x2: width - MARGIN.right, y1: toY(y), y2: toY(y) }),
      svg('text', { x: MARGIN.left - 10, y: toY(y) + 4, 'text-anchor': 'end' }, TICK.format(y)),
    ]),
    ticks(xRange, xStep).filter((x) => toX(x) < width - 40).map((x) =>
      svg('text', { x: toX(x), y: HEIGHT - 8, 'text-anchor': 'middle' }, isTime ? timestamp(x).split(' ').at(-1) : number(x))),
    series.map(({ points }, at) => svg('path', { class: `series-${at}`, d: linePath(points, toX, toY) })),
    series.map(({ points }, at) => svg('path', { class: `dots series-${at}`, d: dotPath(points, toX, toY) })),
  ];
}

/** Draws a result of `findSeries`. The legend shows the values at the time that the pointer or the arrow keys choose. */
export function lineChart(found) {
  const { series, isTime, total, label = 'Chart of the result', digits = 6 } = found;
  const times = [...new Set(series.flatMap(({ points }) => points.map(([x]) => x)))].sort((a, b) => a - b);
  const xRange = extent(times);
  const plot = svg('g', {});
  const cursor = svg('line', { class: 'cursor', y1: MARGIN.top, y2: HEIGHT - MARGIN.bottom });
  const legend = html('figcaption.legend');
  const image = svg('svg', { height: HEIGHT, tabindex: 0, role: 'img', 'aria-label': label }, plot, cursor);
  const figure = html('figure.chart', image, legend);
  const pixels = () => [MARGIN.left, figure.clientWidth - MARGIN.right];
  let chosen = times.length - 1;

  function choose(index) {
    chosen = Math.max(0, Math.min(times.length - 1, index));
    const time = times[chosen];
    cursor.setAttribute('transform', `translate(${scale(xRange, ...pixels())(time)})`);
    update(legend, html('span', isTime ? `${timestamp(time)} UTC` : number(time)), series.map(({ name, points }, at) => {
      const value = points.find(([x]) => x === time)?.[1];
      return html('span.key', html(`i.series-${at}`), `${name}:`, html('strong', Number.isFinite(value) ? Number(value.toPrecision(digits)) : '–'));
    }), total > series.length && html('span', `${number(total - series.length)} more series are not drawn`));
  }
  image.onpointermove = ({ offsetX }) => {
    const time = scale(pixels(), ...xRange)(offsetX);
    const before = times.findLastIndex((known) => known <= time);
    choose(times[before + 1] - time < time - times[before] ? before + 1 : before);
  };
  image.onkeydown = ({ key }) => choose(chosen + ({ ArrowLeft: -1, ArrowRight: 1 }[key] ?? 0));
  new ResizeObserver(() => requestAnimationFrame(() => {
    if (figure.clientWidth === 0) return;
    update(plot, drawPlot(found, xRange, figure.clientWidth));
    choose(chosen);
  })).observe(figure);
  return figure;
}
