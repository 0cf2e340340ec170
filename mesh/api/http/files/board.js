// The board: tasks as cards in columns, moved by dragging or with a menu.

import { alertLine } from './alerts.js';
import { COLUMNS, dueDate, fetchColumns, hasFailed, noMatches, noTasks, owner, reason, showMore, shownColumns } from './cards.js';
import { requireUntaken } from './decisions.js';
import { button, closeMenu, focusOn, h, openMenu, showError } from './dom.js';
import { isFiltered, toolbar } from './filters.js';
import { time } from './format.js';
import { count, label, priorityBadge, stageIcon, taskLink } from './parts.js';
import { perform, to } from './router.js';
import { bulkBar } from './selection.js';

/** The menu entry, operation and arguments that put a task into a column. Only submitted work enters review. */
const MOVES = {
  stuck: ['Blocked', 'update', { set: [['status', 'blocked']] }],
  waiting: ['Defer until tomorrow', 'update', { set: [['status', 'pending'], ['not_before', 'in 1 day']] }],
  ready: ['Ready', 'update', { set: [['status', 'pending'], ['not_before', null]] }],
  claimed: ['Claim for myself', 'claim', { person: true }],
  ended: ['Done', 'update', { set: [['status', 'completed']] }],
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
  return h('li.card', { 'data-key': task.id, 'data-task': task.id, 'data-in': name, 'data-seen': task.stage, 'data-failed': hasFailed(task), draggable: 'true' },
    h('p.meta', {}, stageIcon(task.stage), h('code', {}, task.short), task.parent && h('span.parent', {}, task.parent)),
    taskLink(task),
    reason(task),
    tags.length > 0 && h('p.tags', {}, tags),
    h('p.meta.wrap', {}, owner(task), dueDate(task), name !== 'ready' && name !== 'waiting' && time(task.at)),
    typeof progress === 'number' && h('progress', { max: 100, value: progress, 'aria-label': 'Progress' }),
    button('.ghost.dots', 'moveMenu', '⋯', {}, { 'aria-label': `Move: ${task.title}` }));
}

async function move(element, target) {
  const node = element.dataset.task;
  const title = element.querySelector('.title').textContent;
  const write = (name, undo) => {
    const [text, operation, args] = MOVES[name];
    const isRetry = name === 'ready' && 'failed' in element.dataset;
    return perform(isRetry ? 'redrive' : operation, isRetry ? { node } : { ...args, node }, `${title}: ${text}`, undo);
  };
  await requireUntaken(node, element.dataset.seen, COLUMNS[target][1]);
  const isMoved = await write(target, element.dataset.in === 'ready' && (() => write('ready')));
  if (isMoved) setTimeout(() => document.activeElement === document.body && focusOn(node, 'moveMenu'), 300);
}

let menuCard;

export const actions = {
  moveMenu(anchor) {
    menuCard = anchor.closest('.card');
    openMenu(anchor, 'Move to', Object.entries(MOVES).map(([name, [text]]) =>
      button('.ghost', 'move', text, { to: name }, { disabled: menuCard.dataset.in === name })));
  },
  move({ dataset }) {
    closeMenu();
    return move(menuCard, dataset.to);
  },
};

let dragged;

function dropTarget({ target }) {
  const name = dragged && target.closest?.('.column')?.dataset.column;
  return name in MOVES && name !== dragged.dataset.in ? name : null;
}

function markTarget(name) {
  for (const element of document.querySelectorAll('.column')) element.toggleAttribute('data-over', element.dataset.column === name);
}

document.addEventListener('dragstart', ({ target }) => {
  dragged = target.closest?.('.card');
});
document.addEventListener('dragover', (event) => {
  markTarget(dropTarget(event));
  if (dropTarget(event)) event.preventDefault();
});
document.addEventListener('drop', (event) => {
  event.preventDefault();
  if (dropTarget(event)) move(dragged, dropTarget(event)).catch(showError);
});
document.addEventListener('dragend', () => {
  dragged = null;
  markTarget(null);
});
