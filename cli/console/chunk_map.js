// Draws the map of chunks: a lane for each data node, and a column for each range of time.

import { html } from './dom.js';
import { byName, count, number, timestamp } from './format.js';

// Both lists begin with the gravest state, which gives a cell its look.
export const REPLICA_STATES = { offline: 'node away', joining: 'catching up', behind: 'behind', in_sync: 'in sync', compressed: 'compressed', cold: 'cold' };
export const CHUNK_STATES = { unavailable: 'unreadable', under_replicated: 'too few replicas', healthy: 'healthy' };
const LABELS_MAX = 6;

const total = (counts) => Object.values(counts ?? {}).reduce((sum, value) => sum + value, 0);
const gravest = (states, counts) => Object.keys(states).find((state) => counts?.[state]) ?? 'none';
const inWords = (states, counts) => Object.entries(counts).map(([state, value]) => `${number(value)} ${states[state]}`).join(', ');
const laneOrder = ({ nodes }) => [...nodes.entries()].sort(([, a], [, b]) => byName(a, b));
const edge = (map, time) => (map.time === 'integer' ? number(BigInt(time)) : timestamp(Number(time) / 1000));

export const timeRange = (map, start, end) => (map.time ? `${edge(map, start)} to ${edge(map, end)}` : 'all rows');
export const swatch = (state, text) => html('span.key', html(`i.cell.${state}`), text);

export function describeColumn(map, column) {
  const nodes = laneOrder(map).filter(([at]) => column.cells[at]).map(([at, name]) => `${name}: ${inWords(REPLICA_STATES, column.cells[at])}`);
  return [html('strong', timeRange(map, column.first, column.end)), ` · ${count(total(column.health), 'chunk')} · ${nodes.join(' · ')}`];
}

/** Returns the names of the lanes and the columns. `decorate` returns an element to put beside the name of a node. */
export function drawMap(map, selected, decorate) {
  const fullest = Math.max(...map.columns.flatMap((column) => column.cells.map(total)));
  const lanes = laneOrder(map);
  const step = Math.ceil(map.columns.length / LABELS_MAX);
  const lane = (cell) => html('div.lane', cell &&
    html(`i.cell.${gravest(REPLICA_STATES, cell)}`, { style: { height: `${Math.max(15, (100 * total(cell)) / fullest)}%` } }));
  return [
    html('div.lanes', html('div.summary.subline', 'All chunks'), lanes.map(([at, name]) => html('div.lane',
      html('div.row', html('strong', name), decorate(name)),
      html('div.subline', count(map.columns.reduce((sum, column) => sum + total(column.cells[at]), 0), 'replica'))))),
    html('div.columns', map.columns.map((column, at) => html(at === selected ? 'div.column.selected' : 'div.column', { 'data-column': at },
      html(`i.summary.cell.${gravest(CHUNK_STATES, column.health)}`),
      lanes.map(([node]) => lane(column.cells[node])),
      map.time && at % step === 0 && at + 0.7 * step <= map.columns.length && html('span.tick', edge(map, column.first))))),
  ];
}
