// The board: a column for each thing that can become of a task.

import { ask } from './api.js';
import { focusOn, h, lasting, time } from './dom.js';
import { perform, route, to } from './loop.js';
import { above, news } from './news.js';

export const COLUMNS = {
  stuck: 'Needs you',
  waiting: 'Waiting',
  ready: 'Ready',
  claimed: 'Working',
  ended: 'Done',
};
const PRIORITIES = ['critical', 'high', '', 'low', 'some day'];
const FIRST = 60;

/** What is written to put a task into a column. */
const MOVES = {
  stuck: ['update', { set: [['status', 'blocked']] }],
  waiting: ['update', { set: [['status', 'pending'], ['not_before', 'in 1 day']] }],
  ready: ['update', { set: [['status', 'pending'], ['not_before', null]] }],
  claimed: ['claim', { person: true }],
  ended: ['update', { set: [['status', 'completed']] }],
};
export const WORDS = {
  stuck: 'Blocked',
  waiting: 'Later: tomorrow',
  ready: 'Ready for anybody',
  claimed: 'I work on it',
  ended: 'Done',
};

export async function board(now) {
  const asked = { under: now.under, limit: FIRST };
  const latest = news();
  const [found, more] = await Promise.all([
    ask('board', asked),
    now.more ? ask('board', { ...asked, state: now.more, limit: Number(now.limit) }) : null,
  ]);
  const { columns, under } = found;
  if (more) columns[now.more] = more.columns[now.more];
  const calls = columns.stuck.count + latest.letters.length + latest.alerts.length;
  document.title = `${calls ? `(${calls}) ` : ''}${under.title}`;
  if (!now.under) document.getElementById('name').textContent = under.title;
  return [
    now.under && h('p.scope', {}, 'Only below ', h('b', {}, under.title), ' ',
      h('a', { href: '#/board' }, 'Show all')),
    above(latest),
    ...cards(now, columns),
  ];
}

/** The columns; where there is no task at all, how to come by one. */
function cards(now, columns) {
  if (!now.under && Object.values(columns).every((one) => !one.count)) {
    return [h('div.empty', {}, h('h2', {}, 'No tasks yet'),
      h('p', {}, 'Make the first one here, or bring them in: ', h('code', {}, 'mesh import')),
      h('p', {}, 'Agents take what is ready: ', h('code', {}, 'mesh work'), ' or ', h('code', {}, 'mesh setup claude')),
      h('p', {}, h('button.main', { type: 'button', 'data-act': 'new' }, 'New task')))];
  }
  const see = now.see ?? (columns.stuck.count ? 'stuck' : columns.claimed.count ? 'claimed' : 'ready');
  return [
    h('div.tabs', {}, Object.entries(COLUMNS).map(([name, title]) =>
      h('a', { href: to({ see: name }), 'aria-current': see === name && 'true' },
        h('b', {}, columns[name].count.toLocaleString()), title))),
    h('div.board', { 'data-see': see }, Object.entries(COLUMNS).map(([name, title]) =>
      column(name, title, columns[name]))),
  ];
}

function column(name, title, { count, tasks }) {
  const more = count - tasks.length;
  const failed = name === 'stuck' && tasks.filter(isOver).length;
  return h('section.column', { 'data-column': name, 'aria-labelledby': `column-${name}` },
    h('h2', { id: `column-${name}` }, title, ' ', h('span', {}, count.toLocaleString())),
    h('ul', { tabindex: tasks.length ? '0' : null, 'aria-labelledby': `column-${name}` },
      failed > 1 && h('li.more', {}, h('button.link', { type: 'button', 'data-act': 'again' }, 'Try all that failed again')),
      tasks.map((task) => card(name, task)),
      !count && h('li.none', {}, name === 'stuck' ? 'Nothing needs you' : 'Nothing here'),
      more > 0 && h('li.more', {}, h('a', { href: to({ more: name, limit: Math.min(tasks.length * 4, 2000) }) },
        `Show more of ${more.toLocaleString()}`))));
}

function card(column, task) {
  const urgent = column !== 'ended' && PRIORITIES[task.priority];
  const isWorking = column === 'claimed';
  return h('li.card', { 'data-key': task.id, 'data-in': column, 'data-again': isOver(task), draggable: 'true' },
    h('a.title', { href: to({ task: task.id }), draggable: 'false' }, task.title || task.short),
    reason(column, task),
    h('p.meta', {},
      urgent && h('b', { class: task.priority < 2 ? 'urgent' : null }, urgent),
      column !== 'ended' && task.due && due(task.due),
      !task.who && task.assignees.length > 0 && h('span', {}, `for ${task.assignees.join(', ')}`),
      task.who && h('span', { class: task.is_silent ? 'ask' : null }, task.is_silent ? `${task.who} is silent` : task.who),
      column === 'ended' && task.status === 'cancelled' && h('span', {}, 'cancelled'),
      h('span', {}, time(task.at)),
      isWorking && task.progress != null && h('span', {}, `${task.progress}%`),
      task.parent && h('span.parent', {}, task.parent)),
    isWorking && task.progress != null && h('progress', { max: 100, value: task.progress, 'aria-hidden': 'true' }),
    h('button.dots', { type: 'button', 'data-act': 'menu', 'aria-label': `Move: ${task.title}` }, '⋯'));
}

/** Whether nothing goes on by itself: it has failed for good, or nobody took it in time. */
export const isOver = ({ status, why }) => status === 'failed' || status === 'expired' || why === 'is expired';

function due(at) {
  const s = (new Date(at) - Date.now()) / 1000;
  return h('span', { class: s < 0 ? 'urgent' : null, title: new Date(at).toLocaleString() },
    s < 0 ? `${lasting(-s)} overdue` : `due in ${lasting(s)}`);
}

/** Why it stands where it does, or what came of it. */
function reason(column, task) {
  if (column === 'ended') return task.result && h('p.soft', {}, task.result);
  if (column === 'stuck') {
    const text = task.failures ? `Failed ${task.failures === 1 ? 'once' : `${task.failures} times`}` : words(task.why);
    return h('p.bad', {}, text, task.error && `: ${task.error}`);
  }
  if (column !== 'waiting') return null;
  const rest = task.waits_count - task.waits_for.length;
  if (!task.waits_count) return h('p.soft', {}, words(task.why));
  return h('p.soft', {}, 'after ', task.waits_for.map((one) => one.title).join(', '), rest > 0 && ` and ${rest} more`);
}

const words = (why) => (why ?? '').replace(/^is (.)/, (_, first) => first.toUpperCase());

// -- moving: by the menu, or by dragging -----------------------------------------------------------

async function move(card, column) {
  const { key } = card.dataset;
  const title = card.querySelector('.title').textContent;
  const [operation, given] = column === 'ready' && 'again' in card.dataset ? ['redrive', {}] : MOVES[column];
  const undo = card.dataset.in === 'ready' && (() => perform('update', { node: key, ...MOVES.ready[1] }, `${title}: ${WORDS.ready}`));
  const done = await perform(operation, { ...given, node: key }, `${title}: ${WORDS[column]}`, undo);
  if (done) setTimeout(() => document.activeElement === document.body && focusOn(key, 'menu'), 300);
}

const menu = document.getElementById('menu');
let chosen;

export const acts = {
  again: () => perform('redrive', { node: route().under }, 'All that failed is offered again'),
  menu(button) {
    chosen = button.closest('.card');
    menu.replaceChildren(h('p', { id: 'menu-title' }, 'Move to'),
      ...Object.entries(WORDS).map(([name, text]) =>
        h('button', { type: 'button', 'data-act': 'move', 'data-to': name, disabled: chosen.dataset.in === name }, text)));
    menu.showPopover();
    const at = button.getBoundingClientRect();
    menu.style.left = `${Math.max(8, at.right - menu.offsetWidth)}px`;
    menu.style.top = `${Math.min(at.bottom + 4, innerHeight - menu.offsetHeight - 8)}px`;
    menu.querySelector('button:enabled').focus();
  },
  move(button) {
    menu.hidePopover();
    move(chosen, button.dataset.to);
  },
};

menu.addEventListener('toggle', (event) => {
  if (event.newState === 'closed' && chosen?.isConnected && document.activeElement === document.body) {
    chosen.querySelector('.dots').focus();
  }
});

let dragged;
const over = (column) => {
  for (const one of document.querySelectorAll('.column')) one.toggleAttribute('data-over', one === column);
};
document.addEventListener('dragstart', (event) => {
  dragged = event.target.closest?.('.card');
});
document.addEventListener('dragover', (event) => {
  const column = dragged && event.target.closest('.column');
  over(column);
  if (column) event.preventDefault();
});
document.addEventListener('drop', (event) => {
  const column = event.target.closest('.column')?.dataset.column;
  if (dragged && column && column !== dragged.dataset.in) move(dragged, column);
  event.preventDefault();
});
document.addEventListener('dragend', () => {
  dragged = null;
  over(null);
});

