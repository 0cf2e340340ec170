// Selecting tasks on the board or in the list, and acting on all of them.

import { ApiError, write } from './api.js';
import { button, closeMenu, describe, h, notify, openConfirmation, openMenu, openPrompt, showError } from './dom.js';
import { plural } from './format.js';
import { PRIORITIES } from './parts.js';
import { written } from './router.js';

/** Each action with its operation, and what a person should know before it. */
const BULK = {
  Pause: ['pause', 'Running tasks will finish.'],
  Resume: ['resume', 'Paused tasks can start again.'],
  Retry: ['redrive', 'What failed runs have done may be done again.'],
  Cancel: ['cancel', 'Running work is stopped. Done tasks stay done.'],
};
const selected = new Set();
const selectedText = () => plural(selected.size, 'task');
const rowsIn = (container) => [...container.querySelectorAll('[data-task]')];

export const bulkBar = () => h('div.bulk', { 'data-key': 'bulk', 'data-needs': 'change', role: 'group', 'aria-label': 'Selected tasks', hidden: !selected.size },
  h('b', { role: 'status' }, `${selected.size} selected`),
  Object.keys(BULK).map((name) => button('.ghost', 'bulkMenu', name, { name })),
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
  const tasks = [...selected];
  const errors = [];
  for (const node of tasks) {
    try {
      await write(operation, { ...args, node });
      selected.delete(node);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      errors.push(error);
    }
  }
  // After a lost response the menu stays, with its text, for the next try.
  closeMenu();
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
  bulkMenu(anchor) {
    const { name } = anchor.dataset;
    openConfirmation(anchor, `${name} ${selectedText()}?`, BULK[name][1], 'bulk', `${name} ${selectedText()}`, { name });
  },
  bulk: ({ dataset }) => applyToAll(BULK[dataset.name][0]),
  priorityMenu: (anchor) => openMenu(anchor, `Set the priority of ${selectedText()}`, PRIORITIES.map((name, priority) => button('.ghost', 'bulkPriority', name, { priority }))),
  bulkPriority: ({ dataset }) => applyToAll('update', { set: [['priority', dataset.priority]] }),
  labelMenu: (anchor) => openPrompt(anchor, `Add a label to ${selectedText()}`, 'bulkLabel', 'Add'),
  bulkLabel: ({ text }) => applyToAll('update', { add: [['labels', text.value]] }),
};
