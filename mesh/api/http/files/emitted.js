// What a task's handler emits, shown as text while it comes.

import { ApiError, call, stream } from './api.js';
import { h, island, sleep } from './dom.js';
import { visible } from './visible.js';

const POLL_MS = 1000;
const RECONNECT_MS = 200;
/** Items are gathered for this long. Drawing a long text for each token would freeze a slow browser. */
const GATHER_MS = 50;
/** Beyond this many characters, the page drops its oldest steps. */
const CHARACTERS_MAX = 300_000;

export function emittedSection(task) {
  if (!task.stage) return null;
  // A task that has restarted may have gone on for a year, so only its latest run is read.
  const start = task.part || task.part_of ? 'latest' : undefined;
  // A stream ends with its task. The version changes if the task is reopened, so reading begins again.
  const version = `${task.id} ${['done', 'failed', 'cancelled'].includes(task.stage)}`;
  const element = island('div.description.emitted', version, (mounted) => follow(mounted, task.id, start));
  element.dataset.key = 'emitted';
  element.hidden = true;
  return element;
}

async function follow(element, node, start) {
  const list = h('ol.steps', { tabindex: '0', 'aria-label': 'Emitted output' });
  const steps = new Map();
  let after = start;
  let over = false;
  const gathered = [];
  const take = (batch) => {
    ({ cursor: after, over } = batch);
    if (!batch.items.length) return;
    if (element.hidden) element.append(h('h3', {}, 'Emitted'), list);
    element.hidden = false;
    if (!gathered.length) setTimeout(() => show(list, steps, gathered.splice(0).flat()), GATHER_MS);
    gathered.push(batch.items);
  };
  while (element.isConnected && !over) {
    try {
      // A browser opens at most six connections to a host, so only a page that shows items keeps one open.
      // The other pages poll.
      if (list.isConnected && !document.hidden) await listen(element, { node, after, follow: true }, take);
      else take(await call('task_output', { node, after }));
    } catch (error) {
      if (error instanceof ApiError && error.status < 500) return;
    }
    await sleep(list.isConnected && !document.hidden ? RECONNECT_MS : POLL_MS);
  }
}

/** Pass the batches to `take`, until the stream ends or nobody sees `element`. */
async function listen(element, args, take) {
  const leaving = new AbortController();
  const watch = setInterval(() => (!element.isConnected || document.hidden) && leaving.abort(), POLL_MS);
  try {
    take((await stream('task_output', args, take, leaving.signal)).data);
  } finally {
    clearInterval(watch);
  }
}

function show(list, steps, items) {
  const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 40;
  const changed = new Set();
  for (const { kind, step, name, value } of items) {
    if (kind !== 'value') for (const key of step === null ? [...steps.keys()] : [step]) drop(steps, key);
    if (kind === 'reset' || (kind === 'gap' && value === null)) continue;
    if (!steps.has(step)) steps.set(step, added(list, name));
    const shown = steps.get(step);
    shown.text = (shown.text + textOf(value, shown.text)).slice(-CHARACTERS_MAX);
    changed.add(shown);
  }
  for (const { body, text } of changed) body.textContent = visible(text);
  let excess = [...steps.values()].reduce((sum, { text }) => sum + text.length, -CHARACTERS_MAX);
  for (const [key, { text }] of steps) {
    if (excess <= 0) break;
    excess -= text.length;
    drop(steps, key);
  }
  if (isAtEnd) list.scrollTop = list.scrollHeight;
}

/** Any value but a string gets a line of its own. */
const textOf = (value, before) => (typeof value === 'string' ? value : `${before && !before.endsWith('\n') ? '\n' : ''}${JSON.stringify(value)}\n`);

function added(list, name) {
  const body = h('pre.output');
  return { text: '', body, entry: list.appendChild(h('li', {}, name && h('p.line', {}, h('b', {}, name)), body)) };
}

function drop(steps, key) {
  steps.get(key)?.entry.remove();
  steps.delete(key);
}
