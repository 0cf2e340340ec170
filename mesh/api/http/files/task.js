// One Worknode: what it is, who holds it, what was tried, what it waits for, and all that was written.

import { ask } from './api.js';
import { WORDS, isOver } from './board.js';
import { draw, h, say, time, wrong } from './dom.js';
import { openForm } from './form.js';
import { perform, refresh, to } from './loop.js';

const sheet = document.getElementById('sheet');
const inside = document.getElementById('inside');
const HISTORY = 200;
const BODY = /^body(_\d+)?$/;
const INSTANT = /^\d{4}-\d\d-\d\dT[\d:.]+Z$/;
const NAMED = new Set(['title', 'description', 'status', 'priority', 'progress', 'comments', 'depends_on', 'waived', 'blocks']);
const MOVES = { ready: 'pending', ended: 'completed', stuck: 'blocked', cancelled: 'cancelled' };
let shown;

export async function showTask(id) {
  if (sheet.dataset.form) return undefined;
  if (!id) return closeSheet();
  let task;
  try {
    task = await ask('show', { node: id });
  } catch (error) {
    if (error.status === 401 || !(error.status < 500)) throw error;
    wrong(error);
    location.hash = to({ task: null });
    return undefined;
  }
  const others = [...(task.fields.depends_on ?? []), ...(task.needed_by ?? [])];
  const [history, below, names] = await Promise.all([
    ask('history', { node: id, limit: HISTORY }),
    task.children ? ask('tree', { node: id, depth: 1, limit: 200 }) : [],
    others.length ? ask('show', { node: others.slice(0, 100), answer: 'short' }) : [],
  ]);
  if (sheet.dataset.form) return undefined;
  const isNew = shown !== id;
  if (isNew) inside.replaceChildren();
  shown = id;
  draw(inside, content(task, history, below.slice(1), new Map(names.map((one) => [one.id, one]))));
  if (!sheet.open) sheet.showModal();
  // A screen reader begins with what it is.
  if (isNew) sheet.querySelector('h2').focus();
  return undefined;
}

export function closeSheet() {
  delete sheet.dataset.form;
  shown = undefined;
  if (sheet.open) sheet.close();
}

sheet.addEventListener('close', () => {
  delete sheet.dataset.form;
  shown = undefined;
  location.hash = to({ task: null });
});
sheet.addEventListener('click', (event) => {
  if (event.target === sheet) sheet.close();
});

function content(task, history, below, names) {
  const { fields } = task;
  const isTask = 'claim' in task;
  const needs = (fields.depends_on ?? []).map((id) => names.get(id) ?? { id, title: id });
  const needed = (task.needed_by ?? []).map((id) => names.get(id) ?? { id, title: id });
  const place = task.path.split('/').slice(0, -1).join('/');
  const others = Object.entries(fields).filter(([name]) => !NAMED.has(name) && !BODY.test(name));
  // A long text goes on in further fields.
  const body = Object.keys(fields).filter((name) => BODY.test(name)).map((name) => fields[name]).join('');
  return h('article', {},
    h('div.top', {},
      h('p.meta', {}, h('code', {}, task.short), ' ', task.kind,
        task.parent && [' in ', h('a', { href: to({ task: task.parent }) }, place || '/')]),
      h('button.close', { type: 'button', 'data-act': 'close', 'aria-label': 'Close' }, '✕')),
    h('h2', { id: 'sheet-title', tabindex: '-1' }, task.title || task.short),
    h('p.states', {}, h('span', { class: `state ${task.status ?? ''}` }, (task.status ?? '').replace('_', ' ')),
      task.priority != null && h('span.meta', {}, `priority ${task.priority}`),
      task.why && !needs.length && !task.archived && task.why !== `is ${task.status}` && h('span.meta', {}, task.why),
      task.archived && h('span.ask', {}, 'archived')),
    isTask && holder(task),
    task.archived ? h('div.acts', {}, h('button', { type: 'button', 'data-act': 'restore' }, 'Bring back')) : h('div.acts', {},
      isTask && buttons(task),
      h('button', { type: 'button', 'data-act': 'edit' }, 'Edit'),
      h('button', { type: 'button', 'data-act': 'below' }, 'Add below'),
      task.children > 0 && h('a.button', { href: `#/board?under=${task.id}` }, 'Its board'),
      task.parent && h('button', { type: 'button', 'data-act': 'archive' }, 'Archive')),
    fields.description && h('p.text', {}, fields.description),
    body && h('p.text', {}, body),
    task.result && h('section', {}, h('h3', {}, 'Result'), results([task.result, ...task.alternates])),
    links('Waits for', needs, (one) => isOpen(task) && isOpen(one) && (fields.waived?.includes(one.id)
      ? h('span.meta', {}, 'not any more')
      : h('button.link', { type: 'button', 'data-act': 'waive', 'data-on': one.id, 'aria-label': `Go on without ${one.title}` }, 'Go on without'))),
    links('Others wait for it', needed),
    links('Below it', below),
    isTask && attempts(history),
    others.length > 0 && h('section', {}, h('h3', {}, 'Fields'), h('dl', {}, others.map(([name, value]) =>
      [h('dt', {}, name.replaceAll('_', ' ')), h('dd', {}, INSTANT.test(value) ? new Date(value).toLocaleString() : words(value))]))),
    comments(fields.comments ?? []),
    h('details', {}, h('summary', {}, `All that was written (${history.length}${history.length === HISTORY ? ' latest' : ''})`),
      h('ol.history', {}, history.toReversed().map(written))));
}

function holder({ claim, fields }) {
  if (!claim || claim.lease === 'over') return null;
  return h('p', { class: claim.lease === 'silent' ? 'holder ask' : 'holder' },
    h('b', {}, claim.name), claim.lease === 'silent' ? ' has been silent; others are offered it. '
      : claim.away ? ' has it and is away, ' : ' works on it, ',
    `attempt ${claim.attempt}, since `, time(claim.since), fields.progress != null && `, ${fields.progress}%`);
}

function buttons({ status, why, claim }) {
  const isHeld = claim && claim.lease !== 'over';
  const hasFailed = isOver({ status, why });
  const hasEnded = hasFailed || ['completed', 'cancelled', 'blocked'].includes(status);
  const to_ = (name, text) => h('button', { type: 'button', 'data-act': 'become', 'data-to': name }, text);
  return [
    hasFailed ? h('button', { type: 'button', 'data-act': 'retry' }, 'Try again') : hasEnded && to_('ready', 'Reopen'),
    isHeld && !hasEnded && to_('ready', 'Set free'),
    !isHeld && !hasEnded && h('button', { type: 'button', 'data-act': 'take' }, 'Take it'),
    status !== 'completed' && to_('ended', 'Done'),
    !hasEnded && to_('cancelled', 'Cancel it'),
  ];
}

const results = (found) => h('ul.plain', {}, found.map((one, n) => h('li', {},
  n > 0 && h('span.meta', {}, 'Also done: '), one.text && h('span.text', {}, one.text),
  one.document && h('a', { href: to({ task: one.document }) }, 'The document'),
  h('span.meta', {}, ` ${one.by}, `, time(one.at)))));

const isOpen = ({ status }) => status !== 'completed' && status !== 'cancelled';

const links = (title, nodes, beside = () => null) => nodes.length > 0 && h('section', {}, h('h3', {}, title, ' ', h('span', {}, nodes.length)),
  h('ul.rows', {}, nodes.map((one) => h('li', {}, h('a.title', { href: to({ task: one.id }) }, one.title || one.id),
    beside(one), one.status && h('span', { class: `state ${one.status}` }, one.status.replace('_', ' '))))));

/** Each claim and what became of it. */
function attempts(history) {
  const rows = history.filter((one) => ['claim', 'release', 'fail', 'complete'].includes(one.did));
  const verbs = { claim: 'took it', release: 'gave it back', fail: 'failed', complete: 'finished' };
  return rows.length > 0 && h('section', {}, h('h3', {}, 'Attempts'), h('ol.history', {}, rows.toReversed().map((one) =>
    h('li', {}, h('span.meta', {}, time(one.at)), h('span', { class: one.did === 'fail' ? 'bad' : null },
      `${one.session_name ?? one.by} ${verbs[one.did]}`, one.did === 'claim' && `, attempt ${one.value}`,
      one.text && `: ${one.text}`, !one.counts && ` (does not count: ${one.reason})`)))));
}

const written = (one) => h('li', { class: one.counts ? null : 'void' }, h('span.meta', {}, time(one.at)),
  h('span', {}, h('b', {}, one.session_name ?? one.by), ` ${one.did} ${one.field ?? ''} `,
    one.value != null && h('q', {}, words(one.value)), !one.counts && ` (does not count: ${one.reason})`));

const comments = (found) => h('section', {}, found.length > 0 && [h('h3', {}, 'Comments'),
  h('ul.plain', {}, found.map((one) => h('li', {}, h('span.text', {}, one.text), h('span.meta', {}, ` ${one.author}, `, time(one.at)))))],
h('form.comment', { 'data-comment': '' }, h('label', {}, 'Comment', h('textarea', { name: 'text', rows: 2, required: true })),
  h('button', {}, 'Add')));

const words = (value) => (typeof value === 'string' ? value
  : Array.isArray(value) ? value.map(words).join(', ') : JSON.stringify(value));

sheet.addEventListener('submit', async (event) => {
  if (!('comment' in event.target.dataset)) return;
  event.preventDefault();
  const { text } = event.target;
  if (await perform('comment', { node: shown, text: text.value }, 'The comment is there')) text.value = '';
});

export const acts = {
  close: () => sheet.close(),
  edit: async () => openForm({ task: await ask('show', { node: shown }) }),
  below: () => openForm({ under: shown }),
  retry: () => perform('redrive', { node: shown }, 'It is offered again'),
  take: () => perform('claim', { node: shown, person: true }, WORDS.claimed),
  become(button) {
    const status = MOVES[button.dataset.to];
    const set = [['status', status], ...(status === 'pending' ? [['not_before', null]] : [])];
    perform('update', { node: shown, set }, `It is ${status}`);
  },
  waive: (button) => perform('dep_waive', { node: shown, on: button.dataset.on }, 'It waits for that no longer'),
  async archive() {
    const node = shown;
    const { parent: under } = await ask('show', { node });
    if (!await perform('archive', { node }, 'Archived')) return;
    sheet.close();
    say('Archived', () => perform('move', { node, under }, 'It is back'));
    refresh();
  },
  /** To where it stood, if it was ever moved; else to the top, from where it can be moved on. */
  async restore() {
    const moves = (await ask('history', { node: shown })).filter((one) => one.did === 'move' && one.counts);
    perform('move', { node: shown, under: moves.at(-1)?.value ?? '/' }, 'It is back');
  },
};
