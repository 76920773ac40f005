// Polls the state of the cluster for all pages, and derives rates from its counters.

import { poll, request } from './api.js';

const PAUSE_MS = 2000;
const SAMPLES_KEPT = 90;

/** The last report, the error since then, and the latest rates per second. */
export const monitor = { report: null, error: null, rates: [] };

const changes = new EventTarget();
let previous = null;

function addSample(counters) {
  const now = { ...counters, at: performance.now() };
  // The sums jump when an access node leaves, returns or restarts.
  if (previous?.nodes.join() === now.nodes.join() && now.statements >= previous.statements && now.rows >= previous.rows) {
    const rate = (name) => (1000 * (now[name] - previous[name])) / (now.at - previous.at);
    monitor.rates = [...monitor.rates, { rows: rate('rows'), statements: rate('statements') }].slice(-SAMPLES_KEPT);
  }
  previous = now;
}

export function startMonitor() {
  poll((signal) => request('overview', {}, signal), (report, error) => {
    Object.assign(monitor, { report, error });
    if (!error) addSample(report.counters);
    changes.dispatchEvent(new Event('change'));
  }, PAUSE_MS);
}

/** Calls `listener` now and after each poll, until the signal ends that. */
export function watchMonitor(listener, signal) {
  changes.addEventListener('change', listener, { signal });
  listener();
}
