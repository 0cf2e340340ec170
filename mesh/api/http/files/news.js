// Above the board: what is wrong with the mesh, and what agents have to say to a person.

import { ask } from './api.js';
import { h, lasting, time, wrong } from './dom.js';
import { perform, refresh, to } from './loop.js';

/** So long this is good for: it is about minutes. */
const NEWS_MS = 10_000;
/** Messages that are shown; the rest comes when these are read. */
const LETTERS = 3;
/** Alerts that are shown: more are one evil with many faces. */
const ALERTS = 8;
/** Older news of a region may be wrong by now. */
const QUIET_S = 60;
let known = { regions: [], letters: [], alerts: [], checks: [] };
let askedAt = -Infinity;
let asked = 0;
let answered;

/** What is known, at once: in a large mesh it takes longer than the board, which does not wait for it. */
export function news() {
  if (performance.now() > askedAt + NEWS_MS) look().then(refresh, () => {});
  return known;
}

async function look() {
  askedAt = performance.now();
  asked += 1;
  const mine = asked;
  const [regions, letters, alerts, checks] = await Promise.all([
    ask('regions'), ask('inbox', { keep: true }), ask('list', { kind: 'alert', status: 'raised', limit: ALERTS }), ask('health'),
  ]);
  // Of two answers that of the later question holds.
  if (mine === asked) known = { regions, letters, alerts, checks };
}

/** What a person should know before all else; nothing on a good day. */
export const above = (latest) => [troubles(latest), latest.letters.length > 0 && post(latest.letters)];

function troubles({ regions, alerts, checks }) {
  // Of machines that are down one tells all by an alert.
  const found = checks.filter((one) => one.check !== 'peers').flatMap((one) => one.problems);
  const old = regions.filter((one) => one.heard_s > QUIET_S);
  return found.length + alerts.length + old.length > 0 && h('ul.troubles', { 'aria-label': 'What is wrong' },
    alerts.map(alert),
    found.map((one) => h('li', {}, h('b.bad', {}, sentence(one.found)), one.remedy && ` — ${one.remedy}`)),
    old.map((one) => h('li.ask', {},
      `No news from ${one.region || 'elsewhere'} for ${lasting(one.heard_s)}: claims there may have changed.`)));
}

const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** A machine that is down, or a task for which people are called until somebody sees to it. */
function alert({ id, title, fields }) {
  const [task] = fields.related ?? [];
  return h('li', { 'data-key': id }, h('b.bad', {}, sentence(title)), fields.remedy && ` — ${fields.remedy}`,
    task && [' ', h('a.link', { href: to({ task }) }, 'The task'),
      h('button.link', { type: 'button', 'data-act': 'handle', 'aria-label': `I see to it: ${title}` }, 'I see to it')]);
}

function post(letters) {
  const rest = letters.length - LETTERS;
  return h('section.panel.post', { 'aria-labelledby': 'post' },
    h('div.top', {}, h('h2', { id: 'post' }, 'Messages ', h('span', {}, letters.length)),
      h('button', { type: 'button', 'data-act': 'read' }, 'Mark all as read')),
    h('ul.rows', {}, letters.slice(0, LETTERS).map(letter),
      rest > 0 && h('li.none', {}, `and ${rest} more`)));
}

const letter = (one) => h('li', { 'data-key': one.id },
  h('b', {}, one.from), h('span.text', {}, one.text), h('span.meta', {}, time(one.at)),
  answered === one.id
    ? h('form.comment', { 'data-answer': one.id, 'data-to': one.from },
      h('label', {}, `Answer to ${one.from}`, h('textarea', { name: 'text', rows: 2, required: true })),
      h('button', {}, 'Send'))
    : h('button.link', { type: 'button', 'data-act': 'answer', 'aria-label': `Answer ${one.from}` }, 'Answer'));

/** Do what takes something off the top of the board. */
async function settle(operation, given, text) {
  await perform(operation, given, text);
  await look().catch(() => {});
  refresh();
}

export const acts = {
  read: () => settle('inbox', {}, 'Read'),
  handle: (button) => settle('escalation_end', { alert: button.closest('li').dataset.key }, 'Nobody else is called'),
  async answer(button) {
    const { key } = button.closest('li').dataset;
    answered = key;
    await refresh();
    document.querySelector('[data-answer] textarea')?.focus();
  },
};

document.getElementById('main').addEventListener('submit', async (event) => {
  const { answer, to } = event.target.dataset;
  if (!answer) return;
  event.preventDefault();
  try {
    await ask('tell', { to, text: event.target.text.value });
  } catch (error) {
    wrong(error);
    return;
  }
  answered = undefined;
  settle('inbox', { node: answer }, `${to} is told`);
});
