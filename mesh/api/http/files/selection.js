// Selecting tasks on the board or in the list, and acting on all of them.

import { ApiError, call } from './api.js';
import { button, closeMenu, describe, h, notify, openMenu, openPrompt, showError } from './dom.js';
import { plural } from './format.js';
import { PRIORITIES } from './parts.js';
import { written } from './router.js';

const BULK = {
  Pause: ['pause'],
  Resume: ['resume'],
  Retry: ['redrive'],
  Cancel: ['update', { set: [['status', 'cancelled']] }],
};
const selected = new Set();
const rowsIn = (container) => [...container.querySelectorAll('[data-task]')];

export const bulkBar = () => h('div.bulk', { 'data-key': 'bulk', role: 'group', 'aria-label': 'Selected tasks', hidden: !selected.size },
  h('b', { role: 'status' }, `${selected.size} selected`),
  Object.keys(BULK).map((name) => button('.ghost', 'bulk', name, { name })),
  button('.ghost', 'priorityMenu', 'Priority'), button('.ghost', 'labelMenu', 'Label'),
  button('.ghost', 'deselect', '✕', {}, { 'aria-label': 'Clear the selection' }));

/** Show the selection. Tasks that have left the page are deselected, so that no action affects them unseen. */
export function sync() {
  const rows = rowsIn(document);
  const present = new Set(rows.map((row) => row.dataset.task));
  for (const id of selected) if (!present.has(id)) selected.delete(id);
  for (const row of rows) {
    row.toggleAttribute('data-selected', selected.has(row.dataset.task));
    const box = row.querySelector('input');
    if (box) box.checked = selected.has(row.dataset.task);
  }
  for (const box of document.querySelectorAll('[data-change="selectGroup"]')) {
    box.checked = rowsIn(box.closest('section')).every((row) => selected.has(row.dataset.task));
  }
  const bar = document.querySelector('.bulk');
  if (!bar) return;
  bar.hidden = !selected.size;
  bar.firstChild.firstChild.data = `${selected.size} selected`;
}

export function clear() {
  selected.clear();
  sync();
}

export function toggle(row) {
  if (!selected.delete(row.dataset.task)) selected.add(row.dataset.task);
  sync();
}

/** Call an operation for each selected task. Those that refuse it stay selected. */
async function applyToAll(operation, args = {}) {
  closeMenu();
  const tasks = [...selected];
  const errors = [];
  for (const node of tasks) {
    try {
      await call(operation, { ...args, node });
      selected.delete(node);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      errors.push(error);
    }
  }
  if (errors.length) showError({ message: `${errors.length} of ${tasks.length} were not changed`, hint: describe(errors[0]) });
  else notify(`${plural(tasks.length, 'task')} changed`);
  written();
}

export const actions = {
  select: (box) => toggle(box.closest('[data-task]')),
  selectGroup(box) {
    for (const row of rowsIn(box.closest('section'))) selected[box.checked ? 'add' : 'delete'](row.dataset.task);
    sync();
  },
  deselect: clear,
  bulk: ({ dataset }) => applyToAll(...BULK[dataset.name]),
  priorityMenu: (anchor) => openMenu(anchor, 'Set priority', PRIORITIES.map((name, priority) => button('.ghost', 'bulkPriority', name, { priority }))),
  bulkPriority: ({ dataset }) => applyToAll('update', { set: [['priority', dataset.priority]] }),
  labelMenu: (anchor) => openPrompt(anchor, 'Add a label', 'bulkLabel', 'Add'),
  bulkLabel: ({ text }) => applyToAll('update', { add: [['labels', text.value]] }),
};
