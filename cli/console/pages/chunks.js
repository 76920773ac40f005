// The chunks of one table: their map, the copies between nodes, and a list.

import { poll, request } from '../api.js';
import { CHUNK_STATES, describeColumn, drawMap, REPLICA_STATES, swatch, timeRange } from '../chunk_map.js';
import { badge, button, card, empty, errorBox, html, table, update } from '../dom.js';
import { bytes, count, number, tableName } from '../format.js';
import { monitor, watchMonitor } from '../monitor.js';
import { stateBadge } from './overview.js';

const PAUSE_MS = 1000;
const COLUMN_PIXELS_MIN = 12;
const COPIES_SHOWN = 6;
const TONES = { unavailable: 'bad', under_replicated: 'warn', healthy: 'good', failed: 'bad', done: 'good' };

function nodeBadge(name) {
  const node = monitor.report.cluster?.nodes.find((known) => known.role === 'data' && known.name === name);
  return node && node.state !== 'up' && stateBadge(node);
}

function chunkList(map) {
  const replica = ([node, state]) => swatch(state, state === 'in_sync' ? node : `${node} (${REPLICA_STATES[state]})`);
  const note = map.total > map.chunks.length && `${map.chunks.length} of ${number(map.total)}: those with problems, then the newest`;
  return card('Chunks in view', note, table([
    ['Chunk', (chunk) => chunk.name, 'mono'],
    [map.time === 'timestamp' ? 'Time (UTC)' : 'Time', (chunk) => timeRange(map, chunk.start, chunk.end)],
    ['Rows written', (chunk) => number(chunk.rows), 'number'],
    ['State', (chunk) => badge(CHUNK_STATES[chunk.health], TONES[chunk.health])],
    ['Replicas', (chunk) => html('div.legend', chunk.replicas.map(replica))],
  ], map.chunks, 'There are no chunks here.'));
}

function copyList(copies) {
  const shown = copies.toReversed().sort((a, b) => (a.phase === 'done') - (b.phase === 'done')).slice(0, COPIES_SHOWN);
  return copies.length > 0 && card('Copies between nodes', 'the latest, of all tables', table([
    ['Chunk', (copy) => copy.chunk ?? 'dropped', 'mono'],
    ['Way', (copy) => `${copy.source ?? '?'} → ${copy.target ?? '?'}`],
    ['Reason', (copy) => copy.reason],
    ['Copied', (copy) => bytes(copy.bytes), 'number'],
    ['Phase', (copy) => [badge(copy.phase, TONES[copy.phase] ?? 'info'), ' ', copy.error]],
  ], shown));
}

class ChunkPage {
  /** The ranges that the user has zoomed into, the innermost last. */
  zooms = [];
  selected = -1;
  picker = html('select', { 'aria-label': 'Table', onchange: () => this.choose(Number(this.picker.value)) });
  back = button('Zoom out', () => this.zoom(this.zooms.slice(0, -1)), { disabled: true });
  caption = html('p.caption', { 'aria-live': 'polite' });
  below = html('div.stack');
  grid = html('div.map', {
    tabindex: 0,
    role: 'application',
    'aria-label': 'Map of chunks. Arrows choose a time, Enter zooms in, Escape zooms out.',
    onpointermove: (event) => this.point(event),
    onpointerleave: () => this.select(-1),
    onclick: (event) => {
      this.point(event);
      this.zoomIn();
    },
    onkeydown: (event) => this.press(event),
  });
  element = html('div.stack',
    html('section.card', html('header', this.picker, this.back), this.grid, this.caption,
      html('footer', [['Replicas', REPLICA_STATES], ['Chunks', CHUNK_STATES]].map(([title, states]) =>
        html('div.legend', html('strong', title), Object.entries(states).reverse().map((entry) => swatch(...entry)))))),
    this.below);

  constructor(left, id) {
    this.reload = poll((signal) => this.load(signal), (map, error) => {
      Object.assign(this, { map, error });
      this.draw();
    }, PAUSE_MS, left);
    watchMonitor(() => monitor.report && this.listTables(monitor.report.tables, this.table ?? id), left);
  }

  listTables(tables, id) {
    update(this.picker, tables.map((row) => html('option', { value: row.id }, tableName(row))));
    const chosen = tables.find((row) => row.id === id) ?? tables.toSorted((a, b) => b.chunks - a.chunks)[0];
    this.element.firstChild.hidden = !chosen;
    if (chosen?.id !== this.table) this.choose(chosen?.id);
    if (this.picker.value !== String(this.table)) this.picker.value = this.table;
    if (!chosen) update(this.below, html('div.card', empty('This role can read no table in this database.')));
  }

  load(signal) {
    const columns = Math.floor((this.grid.clientWidth || 0.8 * innerWidth) / COLUMN_PIXELS_MIN);
    return this.table && request('chunk_map', { table: this.table, columns, ...this.zooms.at(-1) }, signal);
  }

  choose(id) {
    this.table = id;
    history.replaceState(null, '', `#chunks/${id ?? ''}`);
    this.zoom([]);
  }

  zoom(zooms) {
    Object.assign(this, { zooms, selected: -1 });
    this.back.disabled = zooms.length === 0;
    this.reload();
  }

  zoomIn() {
    const column = this.map?.columns[this.selected];
    if (column && this.map.columns.length > 1) this.zoom([...this.zooms, { first: column.first, last: column.last }]);
  }

  point({ target }) {
    this.select(Number(target.closest('.column')?.dataset.column ?? -1));
  }

  select(column) {
    if (column === this.selected) return;
    this.selected = column;
    this.draw();
  }

  press(event) {
    const last = (this.map?.columns.length ?? 0) - 1;
    const moves = { ArrowLeft: Math.max(0, this.selected - 1), ArrowRight: Math.min(last, this.selected + 1), Home: 0, End: last };
    if (event.key in moves) this.select(moves[event.key]);
    else if (event.key === 'Enter') this.zoomIn();
    else if (event.key === 'Escape') this.back.click();
    else return;
    event.preventDefault();
  }

  draw() {
    const { map, error } = this;
    if (!this.table) return;
    update(this.below, error && !monitor.error && errorBox(error), copyList(monitor.report.cluster?.copies ?? []), map && chunkList(map));
    if (!map) return;
    const column = map.columns[this.selected];
    update(this.grid, map.total > 0 && drawMap(map, this.selected, nodeBadge));
    update(this.caption, column ? describeColumn(map, column) : [
      html('strong', count(map.total, 'chunk')),
      map.columns.length > 1 && ' · A taller bar has more replicas. Click a column to zoom in.',
    ]);
  }
}

export const chunksPage = (left, id) => new ChunkPage(left, Number(id)).element;
