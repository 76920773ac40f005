// The first page: problems, rates, nodes, the archive and tables.

import { poll, query } from '../api.js';
import { findProblems } from '../attention.js';
import { sparkline } from '../chart.js';
import { badge, bar, button, card, empty, html, subline, table, update } from '../dom.js';
import { byName, bytes, compact, count, duration, number, quoted, tableName, timestamp } from '../format.js';
import { monitor, watchMonitor } from '../monitor.js';
import { openInEditor } from './sql.js';

const SIZES_PAUSE_MS = 30_000;
const TABLES_STEP = 25;
const STATE_TONES = { up: 'good', down: 'bad', full: 'bad', joining: 'info', running: 'good', failing: 'bad', starting: 'info', restoring: 'info' };

export const stateBadge = ({ state }) => badge(state, STATE_TONES[state] ?? 'warn');

const tile = (label, value, below) => html('section.card.tile', html('h2', label), html('strong', value), below);

function rateTile(label, name) {
  const values = monitor.rates.map((sample) => sample[name]);
  return tile(label, values.length > 0 ? compact(Number(values.at(-1).toFixed(1))) : '–', sparkline(values));
}

function clusterTiles({ nodes, leader, chunks }) {
  return [
    tile('Nodes up', `${nodes.filter((node) => node.state === 'up').length} of ${nodes.length}`,
      subline(leader ? `${leader} leads` : 'no leader')),
    tile('Row data, with replicas', bytes(nodes.reduce((sum, node) => sum + node.bytes, 0)), subline(`in ${count(chunks.total, 'chunk')}`)),
  ];
}

function nodeCards({ nodes, leader }) {
  const of = (role) => nodes.filter((node) => node.role === role).sort((a, b) => byName(a.name, b.name));
  const name = ['Node', (node) => [html('strong', node.name), subline(node.address)]];
  const ifHeard = (cell) => (node) => (node.state === 'down' ? '–' : cell(node));
  return html('div.nodes',
    card('Access nodes', null, table([
      name,
      ['State', (node) => html('div.row', stateBadge(node), node.name === leader && badge('leader', 'info'))],
    ], of('access'))),
    card('Data nodes', null, table([
      name,
      ['State', (node) => html('div.row', stateBadge(node), node.membership !== 'active' && badge(node.membership, 'info'))],
      ['Replicas', ifHeard((node) => number(node.chunks)), 'number'],
      ['Rows', ifHeard((node) => compact(node.rows)), 'number'],
      ['Disk', ifHeard((node) => [
        bar(node.bytes / (node.bytes + node.free_bytes)),
        subline(`${bytes(node.bytes)} of rows · ${bytes(node.free_bytes)} free`),
      ])],
    ], of('data'), 'No data node has joined yet.')));
}

function archiveCard({ archive }) {
  return card('Archive', archive && archive.state !== 'restoring' && `a round every ${duration(archive.every_ms)}`, table([
    ['Location', ({ location, error }) => [location, error && subline(`Last error: ${error}`)], 'wide'],
    ['State', stateBadge],
    ['Restorable (UTC)', ({ range, gaps }) => [range?.map(timestamp).join(' to ') ?? '–', gaps > 0 && subline(count(gaps, 'earlier gap'))]],
    ['Lag', (row) => (row.lag_ms === null ? '–' : duration(row.lag_ms)), 'number'],
    ['Cold chunks', (row) => number(row.cold_chunks), 'number'],
  ], archive ? [archive] : [],
  ['The cluster has no archive. Begin a continuous backup with ', html('code', 'hypertide archive start'), '.']));
}

function tableList(tables, sizes) {
  const size = (row) => sizes.get(row.oid) ?? 0;
  const largest = Math.max(...tables.map(size));
  const peek = (row) => openInEditor(`SELECT * FROM ${quoted(row.schema)}.${quoted(row.name)} LIMIT 100;`);
  return table([
    ['Name', (row) => html('a', { href: `#chunks/${row.id}` }, tableName(row))],
    ['Kind', (row) => row.kind, 'muted'],
    ['Chunks', (row) => number(row.chunks), 'number'],
    ['Replicas', (row) => row.replicas ?? 'all nodes', 'number'],
    ['Size of files', (row) => (sizes.has(row.oid) ? bytes(size(row)) : '–'), 'number'],
    ['', (row) => bar(size(row) / largest)],
    ['', (row) => button('Query', () => peek(row), { 'aria-label': `Query ${tableName(row)}` }), 'actions'],
  ], tables.toSorted((a, b) => size(b) - size(a)),
  ['This role can read no table yet. Bring data with ', html('code', 'hypertide load'), ' or ', html('code', 'hypertide import'), '.']);
}

async function loadSizes(oids, signal) {
  if (!oids) return new Map();
  const [rows] = await query([`SELECT oid, pg_total_relation_size(oid) AS size FROM pg_class WHERE oid IN (${oids})`], signal);
  // A size is unknown while a data node does not answer.
  return new Map(rows.filter(({ size }) => size !== null).map(({ oid, size }) => [Number(oid), Number(size)]));
}

export function overviewPage(left) {
  const page = html('div.stack', empty('Loading…'));
  let limit = TABLES_STEP;
  let measured = '';
  let sizes = { known: new Map() };
  const measure = poll((signal) => loadSizes(measured, signal), (known, error) => {
    sizes = { known: known ?? new Map(), error };
    draw();
  }, SIZES_PAUSE_MS, left);

  function showMore() {
    limit *= 4;
    draw();
  }
  function draw() {
    if (!monitor.report) return;
    const { cluster, tables } = monitor.report;
    const shown = tables.toSorted((a, b) => b.chunks - a.chunks).slice(0, limit);
    const oids = shown.map((row) => row.oid).sort().join();
    if (oids !== measured) {
      measured = oids;
      measure();
    }
    update(page,
      html('div.stack.tight', findProblems(monitor.report).map(({ tone, title, advice, command }) =>
        html(`div.callout.${tone}`, html('strong', title), html('p', advice, ' ', command && html('code', command))))),
      html('div.tiles', rateTile('Rows written per second', 'rows'), rateTile('Statements per second', 'statements'),
        cluster && clusterTiles(cluster)),
      cluster ? [nodeCards(cluster), archiveCard(cluster)]
        : card('Nodes', null, empty('Only superusers and members of pg_monitor see the nodes and the archive.')),
      card('Tables', sizes.error ? `Sizes are not current: ${sizes.error.message}` : count(tables.length, 'table'),
        tableList(shown, sizes.known),
        tables.length > limit && html('footer', `The ${limit} with the most chunks`, button('Show more', showMore))));
  }
  watchMonitor(draw, left);
  return page;
}
