// Requests to the access node. The token of the login stays in this tab, and is never a cookie.

const LOGIN_KEY = 'hypertide.login';
const POLL_TIMEOUT_MS = 20_000;
export const OWN_COLUMN = 'hypertide_console';
export const OWN_SETTING = 'SET search_path = pg_catalog';

/** The token, role and database; null before the login. */
export const login = JSON.parse(sessionStorage.getItem(LOGIN_KEY));

let isSwitching = false;

const failure = (fields) => Object.assign(new Error(fields.message), fields);

export async function request(name, fields = {}, signal = null) {
  const response = await fetch('api', {
    method: 'POST',
    headers: { 'content-type': 'application/json', authorization: `Bearer ${login?.token ?? ''}` },
    body: JSON.stringify({ [name]: fields }),
    signal,
  }).catch(() => {
    throw failure({ message: 'This access node does not answer.', hint: 'Every other access node has a console, too.' });
  });
  if (response.status === 401 && login && !isSwitching) forgetLogin();
  if (response.headers.get('content-type') !== 'application/json') throw failure({ message: await response.text() });
  const answer = await response.json();
  if (!response.ok) throw failure(answer.error);
  return answer;
}

export async function logIn(role, password, database) {
  const { token } = await request('log_in', { role, password, database });
  sessionStorage.setItem(LOGIN_KEY, JSON.stringify({ token, role, database }));
  location.reload();
}

/** Moves the login to another database, and loads the page of this fragment there. */
export async function switchDatabase(database, fragment) {
  // Requests that are under way have the old token, and their refusal must not end the new login.
  isSwitching = true;
  const { token } = await request('switch_database', { database }).catch((error) => {
    isSwitching = false;
    throw error;
  });
  sessionStorage.setItem(LOGIN_KEY, JSON.stringify({ ...login, token, database }));
  history.replaceState(null, '', fragment);
  location.reload();
}

export function logOut() {
  sessionStorage.clear();
  return request('log_out').finally(forgetLogin);
}

function forgetLogin() {
  sessionStorage.removeItem(LOGIN_KEY);
  location.reload();
}

/** Returns the rows of each statement of an answer as objects. */
export function records({ statements, error }) {
  if (error) throw failure(error);
  return statements.map(({ result: { columns, rows = [] } }) =>
    rows.map((row) => Object.fromEntries(row.map((cell, at) => [columns[at].name, cell]))));
}

/** Runs statements of the console itself. Their names cannot resolve to functions that users have created. */
export async function query(statements, signal) {
  const sql = [OWN_SETTING, ...statements].join(';\n');
  return records(await request('query', { sql }, signal)).slice(1);
}

/** Runs the queries that fill a page. They get a first column by which the list of statements tells them from those of users. */
export const read = (queries, signal) => query(queries.map((sql) => sql.replace('SELECT', `SELECT 0 AS ${OWN_COLUMN},`)), signal);

/**
 * Calls `load(signal)` again and again while the tab is visible, and passes the outcome to `show(value, error)`.
 * After an error, the value is the last good one. Returns a function that loads at once.
 */
export function poll(load, show, pauseMs, ended) {
  let timer, running, value;
  async function round() {
    clearTimeout(timer);
    running?.abort();
    if (ended?.aborted || document.hidden) return;
    const own = running = new AbortController();
    const deadline = setTimeout(() => own.abort(), POLL_TIMEOUT_MS);
    const [outcome] = await Promise.allSettled([load(own.signal)]);
    clearTimeout(deadline);
    if (own !== running || ended?.aborted || document.hidden) return;
    timer = setTimeout(round, pauseMs);
    value = outcome.value ?? value;
    show(value, outcome.reason);
  }
  ended?.addEventListener('abort', round);
  document.addEventListener('visibilitychange', round, { signal: ended });
  round();
  return round;
}
