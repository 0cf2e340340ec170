// The board: tasks as cards in columns, moved by dragging or with a menu.

import { standing, take, untaken } from './actions.js';
import { alertLine } from './alerts.js';
import { call } from './api.js';
import { COLUMNS, dueDate, fetchColumns, noMatches, noTasks, owner, reason, showMore, shownColumns } from './cards.js';
import { button, closeMenu, focusOn, h, openMenu, showError } from './dom.js';
import { isFiltered, toolbar } from './filters.js';
import { time } from './format.js';
import { count, label, priorityBadge, stageIcon, taskLink } from './parts.js';
import { need, verdicts } from './rights.js';
import { to } from './router.js';
import { bulkBar } from './selection.js';

/** The menu entry of each column, and the actions that lead there. A move takes the first that is allowed. */
const MOVES = {
  stuck: ['Blocked', ['block']],
  waiting: ['Defer until tomorrow', ['defer']],
  ready: ['Ready', ['redrive', 'reopen', 'release', 'unblock', 'undefer', 'resume']],
  claimed: ['Claim for myself', ['claim']],
  ended: ['Done', ['complete']],
};

export async function board(address) {
  const data = await fetchColumns(address);
  const { columns } = data;
  // A narrow screen shows one column at a time.
  const shown = address.see ?? ['stuck', 'review', 'claimed', 'ready', 'waiting', 'ended'].find((name) => columns[name].count);
  return [
    toolbar('Board', address, data),
    alertLine(),
    !data.total ? (isFiltered(address) ? noMatches() : noTasks()) : [
      h('div.column-tabs', { 'data-key': 'tabs' }, shownColumns(columns).map((name) =>
        h('a', { href: to({ see: name }), 'aria-current': shown === name && 'true' },
          h('b', {}, columns[name].count.toLocaleString()), COLUMNS[name][0]))),
      h('div.board', { 'data-key': 'board' }, shownColumns(columns).map((name) => column(name, columns[name], name === shown))),
    ],
    bulkBar(),
  ];
}

function column(name, data, isShown) {
  const [title, stage] = COLUMNS[name];
  return h('section.column', { 'data-column': name, 'data-shown': isShown, 'aria-label': title },
    h('h3', {}, stageIcon(stage, { 'aria-hidden': 'true' }), title, count(data.count)),
    h('ul', {}, data.tasks.map((task) => card(name, task)), showMore(name, data)));
}

function card(name, task) {
  const progress = name === 'claimed' && task.progress;
  const tags = [name !== 'ended' && priorityBadge(task.priority), ...task.labels.map(label)].filter(Boolean);
  return h('li.card', { 'data-key': task.id, 'data-task': task.id, 'data-in': name, 'data-seen': task.stage, draggable: 'true' },
    h('p.meta', {}, stageIcon(task.stage), h('code', {}, task.short), task.parent && h('span.parent', {}, task.parent)),
    taskLink(task),
    reason(task),
    tags.length > 0 && h('p.tags', {}, tags),
    h('p.meta.wrap', {}, owner(task), dueDate(task), name !== 'ready' && name !== 'waiting' && time(task.at)),
    typeof progress === 'number' && h('progress', { max: 100, value: progress, 'aria-label': 'Progress' }),
    button('.ghost.dots', 'moveMenu', '⋯', { needs: need('move', task.id) }, { 'aria-label': `Move: ${task.title}` }));
}

async function move(node, seen, target, undo) {
  if (!(target in MOVES)) throw new Error('Work enters review only when its agent delivers it, so nothing was changed');
  const task = await untaken(node, seen);
  const [, candidates] = MOVES[target];
  const action = candidates.find((name) => task.actions.includes(name));
  if (!action) {
    const refusal = (await verdicts(candidates.map((name) => need(name, node)))).find(({ reason: text }) => text);
    throw new Error(refusal?.reason ?? `Nothing was changed. ${standing(task)}`);
  }
  if (await take(action, node, undo)) setTimeout(() => document.activeElement === document.body && focusOn(node, 'moveMenu'), 300);
}

function moveCard({ dataset: { task: node, seen, in: source } }, target) {
  const undo = async () => move(node, (await call('show', { node, answer: 'short' })).stage, 'ready');
  return move(node, seen, target, source === 'ready' && (() => undo().catch(showError)));
}

let menuCard;

export const actions = {
  async moveMenu(anchor) {
    menuCard = anchor.closest('.card');
    const task = await call('show', { node: menuCard.dataset.task });
    const possible = Object.entries(MOVES).filter(([name, [, candidates]]) => name !== menuCard.dataset.in && candidates.some((one) => task.actions.includes(one)));
    openMenu(anchor, possible.length > 0 ? 'Move to' : `It cannot be moved. ${standing(task)}`,
      possible.map(([name, [text]]) => button('.ghost', 'move', text, { to: name })));
  },
  move({ dataset }) {
    closeMenu();
    return moveCard(menuCard, dataset.to);
  },
};

let dragged;

function dropTarget({ target }) {
  const name = dragged && target.closest?.('.column')?.dataset.column;
  return name && name !== dragged.dataset.in ? name : null;
}

function markTarget(name) {
  for (const element of document.querySelectorAll('.column')) element.toggleAttribute('data-over', element.dataset.column === name);
}

document.addEventListener('dragstart', ({ target }) => {
  dragged = target.closest?.('.card');
});
for (const type of ['dragenter', 'dragover']) {
  document.addEventListener(type, (event) => {
    const target = dropTarget(event);
    markTarget(target in MOVES ? target : null);
    if (target) event.preventDefault();
  });
}
document.addEventListener('drop', (event) => {
  event.preventDefault();
  if (dropTarget(event)) moveCard(dragged, dropTarget(event)).catch(showError);
});
document.addEventListener('dragend', () => {
  dragged = null;
  markTarget(null);
});
