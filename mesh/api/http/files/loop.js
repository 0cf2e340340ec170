// The address says what is shown; whatever happens, the node is asked anew, one question at a time.

import { Refused, ask } from './api.js';
import { say, wrong } from './dom.js';

const live = document.getElementById('live');
let show;
let isAsked = false;
let isBusy = false;
let isPaused = false;

/** {view, under, see, task, q, more}: the address, taken apart. */
export function route() {
  const [view, query] = location.hash.replace(/^#\/?/, '').split('?');
  return { view: view || 'board', ...Object.fromEntries(new URLSearchParams(query)) };
}

/** The address with these parts changed; null takes one out. */
export function to(changes) {
  const { view, ...rest } = { ...route(), ...changes };
  const query = new URLSearchParams(Object.entries(rest).filter(([, value]) => value != null));
  return `#/${view}${query.size ? `?${query}` : ''}`;
}

export function begin(shows) {
  show = shows;
  live.onclick = () => {
    isPaused = !isPaused;
    live.setAttribute('aria-pressed', isPaused);
    state(isPaused ? 'Paused' : 'Live');
    if (!isPaused) refresh();
  };
  addEventListener('hashchange', refresh);
  document.addEventListener('visibilitychange', ring);
  // Ages and silence are no events.
  setInterval(ring, 10_000);
  return refresh();
}

/** Something has happened. */
export const ring = () => isPaused || document.hidden || refresh();

/** Show how things are now; what is asked for meanwhile is done once, afterwards. */
export async function refresh() {
  isAsked = true;
  if (isBusy) return;
  isBusy = true;
  while (isAsked) {
    isAsked = false;
    const began = performance.now();
    try {
      await show(route());
      state(isPaused ? 'Paused' : 'Live');
    } catch (error) {
      if (!(error instanceof Refused)) {
        state('Reconnecting');
        setTimeout(refresh, 500);
      } else if (error.status === 503) setTimeout(refresh, 1000);
      else wrong(error);
    }
    // However much happens, a page takes at most half of the node's time.
    const took = performance.now() - began;
    await new Promise((done) => setTimeout(done, Math.max(20, took)));
  }
  isBusy = false;
}

export function state(text) {
  if (live.textContent === text) return;
  live.textContent = text;
  live.dataset.state = text;
}

/** Do an operation that somebody has asked for, and say what came of it; null if it was refused. */
export async function perform(operation, given, text, undo) {
  try {
    const data = await ask(operation, given);
    say(text, undo);
    refresh();
    return data;
  } catch (error) {
    wrong(error);
    return null;
  }
}
