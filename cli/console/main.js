// The frame of the console: navigation, theme, and the choice of the page by the fragment of the address.

import { login, logOut } from './api.js';
import { findProblems } from './attention.js';
import { databasePicker } from './databases.js';
import { badge, button, errorBox, html, subline, svg, update } from './dom.js';
import { count } from './format.js';
import { monitor, startMonitor, watchMonitor } from './monitor.js';
import { activityPage } from './pages/activity.js';
import { chunksPage } from './pages/chunks.js';
import { historyPage } from './pages/history.js';
import { jobsPage } from './pages/jobs.js';
import { loginPage } from './pages/login.js';
import { overviewPage } from './pages/overview.js';
import { sqlPage } from './pages/sql.js';
import { statementsPage } from './pages/statements.js';

const THEME_KEY = 'hypertide.theme';
// `create` gets a signal that fires when the user leaves the page, and the rest of the fragment.
const PAGES = [
  { path: 'overview', title: 'Overview', create: overviewPage, icon: 'M3 3h14v6H3zM3 11h14v6H3zM6 6h1M6 14h1' },
  { path: 'history', title: 'History', create: historyPage, icon: 'M3 3v14h14M6 13l4-5 3 3 4-6' },
  { path: 'chunks', title: 'Chunks', create: chunksPage, icon: 'M3 3h5v5H3zM12 3h5v5h-5zM3 12h5v5H3zM12 12h5v5h-5z' },
  { path: 'sql', title: 'SQL', create: sqlPage, icon: 'M3 5l5 5-5 5M10 15h7' },
  { path: 'activity', title: 'Activity', create: activityPage, icon: 'M2 10h3l3-6 4 12 3-6h3' },
  { path: 'statements', title: 'Statements', create: statementsPage, icon: 'M3 5h14M3 10h9M3 15h5' },
  { path: 'jobs', title: 'Jobs', create: jobsPage, icon: 'M10 3a7 7 0 1 0 .01 0M10 6v4l3 2' },
];

function toggleTheme() {
  const { style } = document.documentElement;
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const next = (style.colorScheme || system) === 'dark' ? 'light' : 'dark';
  style.colorScheme = next === system ? '' : next;
  localStorage.setItem(THEME_KEY, style.colorScheme);
}

function healthBadge({ report, error }) {
  if (error) return badge('No connection', 'bad');
  const problems = report ? findProblems(report) : [];
  if (problems.length > 0) return html('a', { href: '#overview' }, badge(count(problems.length, 'problem'), problems[0].tone));
  return report?.cluster && badge('Healthy', 'good');
}

function showConsole() {
  const links = html('nav', { 'aria-label': 'Pages' });
  const heading = html('h1', { tabindex: -1 });
  const health = html('div', { role: 'status' });
  const outage = html('div');
  const content = html('div');
  document.body.replaceChildren(html('div.frame',
    html('aside',
      html('div.brand', html('img', { src: 'console/logo.svg', alt: '' }), 'Hypertide'),
      databasePicker(),
      links,
      html('div.account', html('div', html('strong', login.role),
        subline(`Hypertide ${document.querySelector('meta[name=release]').content}`)),
        html('div.row', button('Theme', toggleTheme), button('Log out', logOut)))),
    html('main.stack', html('header.row.apart', heading, health), outage, content)));

  let visit;
  function route() {
    const [path, rest] = location.hash.slice(1).split('/');
    const page = PAGES.find((known) => known.path === path) ?? PAGES[0];
    update(links, PAGES.map((known) => html('a', { href: `#${known.path}`, 'aria-current': known === page && 'page' },
      svg('svg', { viewBox: '0 0 20 20', 'aria-hidden': 'true' }, svg('path', { d: known.icon })), known.title)));
    heading.textContent = page.title;
    document.title = `${page.title} · Hypertide`;
    if (visit) heading.focus();
    visit?.abort();
    visit = new AbortController();
    content.replaceChildren(page.create(visit.signal, rest));
    content.querySelector('textarea')?.focus();
  }
  addEventListener('hashchange', route);
  startMonitor();
  watchMonitor(() => {
    update(health, healthBadge(monitor));
    update(outage, monitor.error && errorBox(monitor.error));
    content.classList.toggle('stale', Boolean(monitor.error));
  });
  route();
}

document.documentElement.style.colorScheme = localStorage.getItem(THEME_KEY) ?? '';
if (login) showConsole();
else document.body.replaceChildren(await loginPage());
