// The address determines what is shown. After any event the view is queried and drawn again.

import { ApiError, call, write } from './api.js';
import { notify, showError } from './dom.js';

/** Ages and lost heartbeats produce no events, so the page also refreshes this often. */
const POLL_MS = 10_000;

const live = document.getElementById('live');
let render;
let isRequested = false;
let isBusy = false;
let isFrozen = false;
/** Counts the change notifications that this page has received. */
let generation = 0;

/** The parts of the address: `view`, and its query parameters. */
export function route() {
  const [view, query] = location.hash.replace(/^#\/?/, '').split('?');
  return { ...Object.fromEntries(new URLSearchParams(query)), view: view || 'overview' };
}

/** The address with these parts changed; null or an empty string removes one. */
export function to(changes, base = route()) {
  const { view, ...rest } = { ...base, ...changes };
  const query = new URLSearchParams(Object.entries(rest).filter(([, value]) => value != null && value !== ''));
  return `#/${view}${query.size ? `?${query}` : ''}`;
}

export const toTask = (task, tab = null) => to({ task, tab, run: null, log: null });

export function start(renderer) {
  render = renderer;
  live.onclick = () => {
    isFrozen = !isFrozen;
    live.setAttribute('aria-pressed', isFrozen);
    setConnection(isFrozen ? 'Frozen' : 'Live');
    if (!isFrozen) changed();
  };
  addEventListener('hashchange', refresh);
  document.addEventListener('visibilitychange', changed);
  setInterval(changed, POLL_MS);
  return refresh();
}

export function changed() {
  if (isFrozen) return;
  generation += 1;
  if (!document.hidden) refresh();
}

/** Draw the current state. Requests that arrive meanwhile are merged into one more round. */
export async function refresh() {
  isRequested = true;
  if (isBusy) return;
  isBusy = true;
  while (isRequested) {
    isRequested = false;
    const startedAt = performance.now();
    const address = location.hash;
    try {
      const isSignedIn = await render(route());
      setConnection(!isSignedIn ? 'Signed out' : isFrozen ? 'Frozen' : 'Live');
    } catch (error) {
      if (!(error instanceof ApiError)) {
        console.warn('Could not refresh the page:', error);
        setConnection('Reconnecting');
        setTimeout(refresh, 500);
      } else if (error.status === 503) setTimeout(refresh, 1000);
      else showError(error);
    }
    // However busy the mesh is, a page takes at most half of the node's time. Navigation need not wait.
    const pause = Math.max(20, performance.now() - startedAt);
    await new Promise((resolve) => {
      if (location.hash !== address) resolve();
      addEventListener('hashchange', resolve, { once: true, signal: AbortSignal.timeout(pause) });
      setTimeout(resolve, pause);
    });
  }
  isBusy = false;
}

function setConnection(text) {
  if (live.textContent === text) return;
  live.textContent = text;
  live.dataset.state = text;
}

/** Before it repeats, a background query waits ten times its own duration, within these bounds. */
const BACKGROUND_MS_MIN = 1000;
const BACKGROUND_MS_MAX = 30_000;
const queries = new Map();
/** Counts this page's own writes. Their effects are shown without that wait. */
let writes = 0;

/**
 * The latest result of a query that no view should wait for; undefined until there is one.
 *
 * If anything has changed since that result, the query is repeated and the page is drawn again.
 */
export function background(name, operation, args = {}) {
  const key = JSON.stringify([operation, args]);
  if (queries.get(name)?.key !== key) queries.set(name, { key });
  const query = queries.get(name);
  if (query.generation === generation || query.isRunning) return query.result;
  clearTimeout(query.timer);
  query.timer = setTimeout(async () => {
    const startedAt = performance.now();
    Object.assign(query, { generation, writes, isRunning: true });
    query.result = await call(operation, args).catch(() => query.result);
    const pause = Math.min(BACKGROUND_MS_MAX, Math.max(BACKGROUND_MS_MIN, 10 * (performance.now() - startedAt)));
    Object.assign(query, { nextAt: performance.now() + pause, isRunning: false });
    refresh();
  }, query.writes === writes ? query.nextAt - performance.now() : 0);
  return query.result;
}

/** Draw the page again after one of its own writes. */
export function written() {
  generation += 1;
  writes += 1;
  refresh();
}

/** Perform a user's action and report the outcome; `message` may be a function of it. Returns null if it failed. */
export async function perform(operation, args, message, undo) {
  try {
    const { data, warnings = [] } = await write(operation, args);
    notify([message instanceof Function ? await message(data) : message, ...warnings].join('. '), undo);
    written();
    return data;
  } catch (error) {
    showError(error);
    return null;
  }
}
