// Finds the problems in a report about the cluster, each with the next step for the operator.

import { bytes, count, duration } from './format.js';

const FREE_SHARE_MIN = 0.2;
const FREE_BYTES_MIN = 2 ** 31;
const CERTIFICATE_DAYS_MIN = 30;
const NAMED_TABLES_MAX = 10;
const PROBLEMS_OF_KIND_MAX = 5;
// The limit of the alert HypertideArchiveLags.
const LAG_ROUNDS_MAX = 2;
const LAG_GRACE_MS = 300_000;

const problem = (tone, title, advice, command, links = []) => ({ tone, title, advice, command, links });

/** Returns links to the tables that have chunks in this state. */
function tableLinks(databases, state) {
  return databases.flatMap(({ name: database, broken_tables: tables }) => tables.filter((row) => row[state] > 0)
    .map((row) => ({ text: `${row.name} (${row[state]})`, database, fragment: `#chunks/${row.id}` })));
}

function jobProblems(databases) {
  const jobs = databases.flatMap(({ name, failing_jobs: failing }) => failing.map((job) => ({ ...job, database: name })));
  const link = (database, text) => ({ text, database, fragment: '#jobs' });
  if (jobs.length > PROBLEMS_OF_KIND_MAX) {
    return [problem('warn', `${count(jobs.length, 'job')} failed`, 'Remove the causes, and run the jobs again.', null,
      jobs.map(({ database, work }) => link(database, work)))];
  }
  return jobs.map(({ id, work, error, database }) => problem('warn', `Job ${id} failed: ${work}`,
    `${error ? `${error}. ` : ''}Remove the cause, and run the job again.`, null, [link(database, `Jobs of ${database}`)]));
}

export function sessionName({ pid, role, application }) {
  return `session ${pid}${role ? ` of ${role}` : ''}${application ? ` (${application})` : ''}`;
}

function lockProblems(waits) {
  const target = ({ table, database }) => (table ? `on ${table}` : `in ${database}`);
  return [...Map.groupBy(waits.toSorted((a, b) => b.ms - a.ms), target)].slice(0, PROBLEMS_OF_KIND_MAX).map(([place, queue]) => {
    const names = [...new Set(queue.flatMap(({ blockers }) => blockers.map(sessionName)))].slice(0, PROBLEMS_OF_KIND_MAX);
    return problem('warn', `${count(queue.length, 'statement')} waiting for a lock ${place}`,
      `Blocked for ${duration(queue[0].ms)} by ${names.join(', ') || 'a session that has ended or does not answer'}.`, null,
      [{ text: 'See or end the sessions', fragment: '#activity' }]);
  });
}

function* nodeProblems({ name, role, state, failures, ...disk }) {
  if (state === 'down' || state === 'suspect') {
    yield role === 'access'
      ? problem('warn', `Access node ${name} does not answer`,
        'Start it again, or check its network. The cluster works while a majority of the access nodes is up.')
      : problem('warn', `Data node ${name} ${state === 'down' ? 'is down' : 'does not answer'}`,
        'Start it again, and it catches up by itself. If it stays away, its replicas are copied to other nodes.');
  } else if (state === 'full') {
    yield problem('bad', `The disk of ${name} is full`, 'Enlarge the disk, drop or compress old chunks, or add a data node.');
  } else if (state === 'slow') {
    yield problem('warn', `The disk of ${name} is too slow for new rows`, 'Check the disk and the other work on that machine.');
  } else if (disk.free_bytes > 0 && disk.free_bytes < Math.max(FREE_BYTES_MIN, FREE_SHARE_MIN * (disk.bytes + disk.free_bytes))) {
    yield problem('warn', `${name} has only ${bytes(disk.free_bytes)} free`, 'Add a retention policy, a larger disk or a data node.');
  }
  if (failures.length > 0) {
    yield problem('warn', `${count(failures.length, 'background task')} failing on ${name}`,
      `${failures[0]}. The node tries again; this lists all reasons:`, 'hypertide cluster status');
  }
}

function unreplicatedProblem({ count: all, names }, dataNodes, isRepairing) {
  const title = `The failure of one data node would break ${count(all, 'table')}`;
  const listed = names.slice(0, NAMED_TABLES_MAX).join(', ') + (all > NAMED_TABLES_MAX ? ' and others' : '');
  if (dataNodes < 2) return problem('warn', title, `${listed}. Add a second data node.`);
  if (isRepairing) return problem('warn', title, `${listed}. Stop no data node until the missing replicas are back.`);
  return problem('warn', title, `${listed}. Give each a second replica:`, "SELECT set_replication_factor('NAME', 2)");
}

function* archiveProblems({ state, error, lag_ms: lag, every_ms: every }) {
  if (error) {
    yield problem('bad', `The ${state === 'restoring' ? 'restore' : 'archive'} is failing`,
      `${error}. The cluster keeps trying. See`, 'hypertide archive status');
  }
  if (lag > LAG_ROUNDS_MAX * every + LAG_GRACE_MS) {
    yield problem('warn', `The archive lags by ${duration(lag)}`,
      'Newer commits cannot be restored yet. Check the speed of the store, and that all chunks can be read.');
  }
}

function* clusterProblems({ leader, version, nodes, chunks, copies, unreplicated, archive }, databases) {
  const access = nodes.filter((node) => node.role === 'access');
  const voters = access.filter((node) => node.membership !== 'learner');
  if (!leader || 2 * voters.filter((node) => node.state === 'up').length <= voters.length) {
    yield problem('bad', 'The cluster has no leader with a majority', 'Nothing can commit. Start more than half of the access nodes.');
  }
  if (access.length === nodes.length) yield problem('bad', 'There is no data node', 'Tables need one. See', 'hypertide data --help');
  for (const node of nodes) yield* nodeProblems(node);
  if (chunks.unavailable > 0) {
    yield problem('bad', `${count(chunks.unavailable, 'chunk')} cannot be read`, 'Start a data node that has a replica.', null,
      tableLinks(databases, 'unavailable'));
  }
  if (chunks.damaged > 0) {
    yield problem('bad', `${count(chunks.damaged, 'chunk')} with damaged data`,
      'An intact replica is copied if there is one. For the others, run this in the database of the table:',
      "SELECT chunk_name, advice FROM hypertide.replicas WHERE chunk_state = 'damaged'", tableLinks(databases, 'damaged'));
  }
  if (chunks.under_replicated > 0) {
    const failed = copies.find((copy) => copy.phase === 'failed');
    yield problem('warn', `${count(chunks.under_replicated, 'chunk')} with too few replicas`,
      failed ? `A copy failed: ${failed.error}. All copies:` : 'The cluster repairs this once enough data nodes are up. Its copies:',
      'SELECT * FROM hypertide.joins', tableLinks(databases, 'under_replicated'));
  }
  if (unreplicated.count > 0) {
    const active = nodes.filter((node) => node.membership === 'active');
    yield unreplicatedProblem(unreplicated, active.length, chunks.under_replicated > 0);
  }
  if (archive) yield* archiveProblems(archive);
  if (nodes.some((node) => node.version > version)) {
    yield problem('warn', 'An upgrade is incomplete', 'Restart the remaining nodes with the new program. See', 'hypertide cluster status');
  }
}

/** Returns the problems, the gravest first. */
export function findProblems({ cluster, databases, lock_waits: waits, certificate_days: days }) {
  const found = [...(cluster ? clusterProblems(cluster, databases) : []), ...lockProblems(waits), ...jobProblems(databases)];
  if (days !== null && days < CERTIFICATE_DAYS_MIN) {
    found.push(problem('warn', `The certificate of this node expires in ${count(days, 'day')}`,
      'The log of the node says why it is not renewed.'));
  }
  return found.sort((a, b) => (b.tone === 'bad') - (a.tone === 'bad'));
}
