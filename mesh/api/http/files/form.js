// The form that creates or edits an item.

import { call } from './api.js';
import { button, h, notify } from './dom.js';
import { PRIORITIES, select } from './parts.js';
import { refresh, route, toTask, written } from './router.js';

const sheet = document.getElementById('sheet');
const sheetContent = document.getElementById('inside');
const LISTS = new Set(['labels', 'assignees', 'depends_on']);
const KINDS = ['task', 'project', 'folder', 'document', 'issue'];
let edited;

/** The text of each input for an existing item. */
const valuesOf = ({ title = '', priority, fields = {} } = {}) => ({
  title,
  description: fields.description ?? '',
  priority: String(priority ?? 2),
  labels: (fields.labels ?? []).join(', '),
  assignees: (fields.assignees ?? []).join(', '),
  due: localTime(fields.due),
  depends_on: (fields.depends_on ?? []).map((id) => id.slice(0, 10)).join(', '),
});

export async function openForm({ task, under }) {
  const parentId = task?.parent ?? under;
  const [items, parent] = await Promise.all([
    call('tree', { depth: 3, limit: 500 }).catch(() => []),
    parentId ? call('show', { node: parentId }) : null,
  ]);
  edited = task;
  sheet.dataset.form = 'open';
  const values = { ...valuesOf(task), under: parent?.path ?? '/' };
  const input = (text, name, attributes) => h('label', {}, text, h('input', { name, value: values[name], autocomplete: 'off', ...attributes }));
  const form = h('form.editor', { 'data-submit': 'save' },
    h('div.top', {}, h('h2', { id: 'sheet-title' }, task ? 'Edit' : 'New task'),
      button('.ghost.close', 'closeForm', '✕', {}, { 'aria-label': 'Close' })),
    input('Title', 'title', { required: true, maxlength: 1000 }),
    h('label', {}, 'Description (Markdown)', h('textarea', { name: 'description', rows: 8 }, values.description)),
    h('div.pair', {},
      !task && h('label', {}, 'Kind', select({ name: 'kind' }, KINDS.map((kind) => [kind, kind]), 'task')),
      h('label', {}, 'Priority', select({ name: 'priority' }, [...PRIORITIES.entries()], values.priority))),
    h('div.pair', {},
      input('Assignees', 'assignees', { placeholder: 'Separated by commas' }),
      input('Due', 'due', { placeholder: 'fri 17:00, in 3 days' })),
    h('div.pair', {},
      input('Parent', 'under', { list: 'places' }),
      input('Labels', 'labels', { placeholder: 'Separated by commas' })),
    h('datalist', { id: 'places' }, items.filter((item) => item.children || !item.stage).map(({ path }) => h('option', { value: path }))),
    input('Depends on', 'depends_on', { placeholder: 'Ids or paths, separated by commas' }),
    h('div.actions', {}, h('button.primary', {}, task ? 'Save' : 'Create'), button('', 'closeForm', 'Cancel')));
  sheetContent.replaceChildren(form);
  if (!sheet.open) sheet.showModal();
  form.elements.title.focus();
}

function leaveForm() {
  delete sheet.dataset.form;
  sheetContent.replaceChildren();
}

export const actions = {
  new: () => openForm({ under: route().under }),
  closeForm() {
    if (!route().task) return sheet.close();
    leaveForm();
    return refresh();
  },
  async save(form) {
    const id = await (edited ? update(edited, read(form)) : create(read(form)));
    leaveForm();
    notify(edited ? 'Saved' : 'Created');
    if (!edited) location.hash = toTask(id);
    written();
  },
};

/** A date with a time is in the browser's zone; words such as "fri" are in the node's. */
function read(form) {
  const values = Object.fromEntries(new FormData(form));
  if (!/^\d{4}-\d\d-\d\d \d\d:\d\d$/.test(values.due) || values.due === valuesOf(edited).due) return values;
  return { ...values, due: new Date(values.due.replace(' ', 'T')).toISOString() };
}

const split = (text) => text.split(',').map((part) => part.trim()).filter(Boolean);

function localTime(at) {
  if (!at) return '';
  const shifted = new Date(new Date(at) - new Date(at).getTimezoneOffset() * 60_000);
  return shifted.toISOString().slice(0, 16).replace('T', ' ');
}

async function create({ title, description, kind, priority, under, labels, assignees, due, depends_on: after }) {
  const set = [['description', description], ['labels', split(labels)], ['assignees', split(assignees)], ['due', due]]
    .filter(([, value]) => value.length);
  return (await call('create', { title, kind, priority, set, after: split(after), under })).id;
}

/** Write only the fields that were changed here, because others may have changed the rest. */
async function update(task, values) {
  const before = valuesOf(task);
  const set = Object.keys(before).filter((name) => values[name] !== before[name])
    .map((name) => [name, LISTS.has(name) ? split(values[name]) : values[name] || null]);
  if (set.length) await call('update', { node: task.id, set });
  const parentPath = task.path.split('/').slice(0, -1).join('/') || '/';
  if (task.parent && values.under !== parentPath) await call('move', { node: task.id, under: values.under });
  return task.id;
}
