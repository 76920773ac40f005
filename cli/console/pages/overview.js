// The first page: problems, rates, databases, nodes, the archive and tables.

import { login, poll, request } from '../api.js';
import { findProblems } from '../attention.js';
import { sparkline } from '../chart.js';
import { listDatabases, pageLink } from '../databases.js';
import { badge, bar, button, card, empty, html, subline, table, update } from '../dom.js';
import { byName, bytes, compact, count, duration, number, quoted, relative, tableName, timestamp } from '../format.js';
import { monitor, watchMonitor } from '../monitor.js';
import { openInEditor } from './sql.js';

const SIZES_PAUSE_MS = 10_000;
const LINKS_MAX = 10;
const TABLE_FAULTS = [['unavailable', 'unreadable', 'bad'], ['damaged', 'damaged', 'bad'], ['under_replicated', 'with too few replicas', 'warn']];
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
      ['State', (node) => html('div.row', stateBadge(node), node.name === leader && badge('leader', 'info'),
        node.membership === 'learner' && badge('learner', 'info'))],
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

function archiveCard({ archive, last_backup: backup }) {
  const notes = [archive && archive.state !== 'restoring' && `a round every ${duration(archive.every_ms)}`,
    backup && `last full backup: ${relative(backup - Date.now())}`];
  return card('Archive', notes.filter(Boolean).join(' · '), table([
    ['Location', ({ location, error }) => [location, error && subline(`Last error: ${error}`)], 'wide'],
    ['State', stateBadge],
    ['Restorable (UTC)', ({ range, gaps }) => [range?.map(timestamp).join(' to ') ?? '–', gaps > 0 && subline(count(gaps, 'earlier gap'))]],
    ['Lag', (row) => (row.lag_ms === null ? '–' : duration(row.lag_ms)), 'number'],
    ['Cold chunks', (row) => number(row.cold_chunks), 'number'],
  ], archive ? [archive] : [],
  ['The cluster has no archive. Begin a continuous backup with ', html('code', 'hypertide archive start'), '.']));
}

function problemBox({ tone, title, advice, command, links }) {
  return html(`div.callout.${tone}`, html('strong', title), html('p', advice, ' ', command && html('code', command)),
    html('div.legend', links.slice(0, LINKS_MAX).map(pageLink), links.length > LINKS_MAX && `and ${number(links.length - LINKS_MAX)} more`));
}

function faultBadges(broken) {
  return TABLE_FAULTS.map(([state, text, tone]) => {
    const chunks = broken.reduce((sum, row) => sum + row[state], 0);
    return chunks > 0 && badge(`${count(chunks, 'chunk')} ${text}`, tone);
  });
}

function databaseCard(sizes) {
  const name = (row) => (row.may_connect ? pageLink({ text: row.name, database: row.name, fragment: '#overview' }) : row.name);
  return card('Databases', null, table([
    ['Name', (row) => html('div.row', name(row), row.name === login.database && badge('current', 'info'))],
    ['Owner', (row) => row.owner, 'muted'],
    ['', ({ broken_tables: broken, failing_jobs: jobs }) =>
      html('div.legend', faultBadges(broken), jobs.length > 0 && badge(count(jobs.length, 'failed job'), 'warn')), 'wide'],
    ['Tables', (row) => number(row.tables), 'number'],
    ['Row data', (row) => (sizes[row.name] ? bytes(Object.values(sizes[row.name]).reduce((a, b) => a + b, 0)) : '–'), 'number'],
  ], listDatabases()));
}

function tableList(tables, sizes, limit) {
  const size = (row) => sizes[row.id] ?? 0;
  const broken = Map.groupBy(monitor.report.databases.flatMap((row) => row.broken_tables), (row) => row.id);
  const shown = tables.toSorted((a, b) => broken.has(b.id) - broken.has(a.id) || size(b) - size(a)).slice(0, limit);
  const largest = Math.max(...shown.map(size));
  const peek = (row) => openInEditor(`SELECT * FROM ${quoted(row.schema)}.${quoted(row.name)} LIMIT 100;`);
  return table([
    ['Name', (row) => html('div.legend', html('a', { href: `#chunks/${row.id}` }, tableName(row)), faultBadges(broken.get(row.id) ?? []))],
    ['Kind', (row) => row.kind, 'muted'],
    ['Chunks', (row) => number(row.chunks), 'number'],
    ['Replicas', (row) => row.replicas ?? 'all nodes', 'number'],
    ['Row data', (row) => (row.id in sizes ? bytes(size(row)) : '–'), 'number'],
    ['', (row) => bar(size(row) / largest)],
    ['', (row) => button('Query', () => peek(row), { 'aria-label': `Query ${tableName(row)}` }), 'actions'],
  ], shown, [`This role can read no table in ${login.database}. Choose another database, or bring data with `,
    html('code', 'hypertide load'), ' or ', html('code', 'hypertide import'), '.']);
}

export function overviewPage(left) {
  const page = html('div.stack', empty('Loading…'));
  let limit = TABLES_STEP;
  let sizes = { known: {} };
  poll((signal) => request('sizes', {}, signal), (known, error) => {
    sizes = { known: known ?? {}, error };
    draw();
  }, SIZES_PAUSE_MS, left);

  function showMore() {
    limit *= 4;
    draw();
  }
  function draw() {
    if (!monitor.report) return;
    const { cluster, tables } = monitor.report;
    update(page,
      html('div.stack.tight', findProblems(monitor.report).map(problemBox)),
      html('div.tiles', rateTile('Rows written per second', 'rows'), rateTile('Statements per second', 'statements'),
        cluster && clusterTiles(cluster)),
      databaseCard(sizes.known),
      cluster ? [nodeCards(cluster), archiveCard(cluster)]
        : card('Nodes', null, empty('Only superusers and members of pg_monitor see the nodes and the archive.')),
      card('Tables', sizes.error ? `Sizes are not current: ${sizes.error.message}` : `${count(tables.length, 'table')} in ${login.database}`,
        tableList(tables, sizes.known[login.database] ?? {}, limit),
        tables.length > limit && html('footer', 'Those with problems, then the largest', button('Show more', showMore))));
  }
  watchMonitor(draw, left);
  return page;
}
